//! Downstream TLS certificates: loading from files, selection by SNI, and reloading.
//!
//! At startup, an unusable certificate is an error that names the file. On a reload, the previous certificates stay in
//! use, and a valid certificate is never replaced by one that is expired or not yet valid.
//! Host names are read from each certificate and need no configuration.

use std::collections::HashMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use arc_swap::ArcSwap;
use tokio_rustls::rustls;
use tracing::warn;

use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use crate::config::listeners::{Certificate, Tls};

mod chain;

#[cfg(test)]
mod tests;

use chain::Chain;
pub use flux_tls::Error as CertificateError;

/// ALPN protocols, in order of preference.
const PROTOCOLS: [&[u8]; 3] = [b"h2", b"http/1.1", b"http/1.0"];

/// The ctime (seconds and nanoseconds) and size of each file, used to detect changes. The ctime also covers ownership
/// and permissions, which tools often set last.
type FileStamps = Vec<Option<(i64, i64, u64)>>;

/// The certificates of one listener. They can be reloaded while it is serving.
pub struct Certificates {
    settings: Tls,
    resolver: Arc<Resolver>,
    /// The file metadata at the last check.
    stamp: Mutex<FileStamps>,
    /// When to load the files again, because a certificate in them was held back for its dates.
    retry_at: Mutex<Option<SystemTime>>,
}

#[derive(Debug)]
struct Resolver(ArcSwap<Names>);

/// Certificates indexed by server name.
#[derive(Debug)]
struct Names {
    /// Never empty. The first is the default.
    chains: Vec<Chain>,
    /// Keyed by lowercase name. The wildcard in `*.example.com` matches one label.
    by_name: HashMap<String, Arc<CertifiedKey>>,
}

impl Certificates {
    /// Loads and validates all certificates.
    pub fn load(settings: &Tls) -> Result<Certificates, CertificateError> {
        // Read the metadata first, so that a file that changes during loading is loaded again.
        let stamp = Mutex::new(stamp(settings));
        let names = Names::load(&settings.certificates)?;
        let resolver = Arc::new(Resolver(ArcSwap::from_pointee(names)));
        Ok(Certificates { settings: settings.clone(), resolver, stamp, retry_at: Mutex::default() })
    }

    /// Calls [`Certificates::reload`] if a file has changed since the last check, or a certificate that was held back is due.
    pub fn reload_if_changed(&self) -> Option<Result<(), CertificateError>> {
        let now = stamp(&self.settings);
        let mut seen = self.stamp.lock().unwrap_or_else(PoisonError::into_inner);
        let mut retry_at = self.retry_at.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due = retry_at.take_if(|at| *at <= SystemTime::now()).is_some();
        drop(retry_at);
        if *seen == now && !is_due {
            return None;
        }
        *seen = now;
        Some(self.reload())
    }

    /// Reloads all certificates. If any is unusable, the previous set stays in use.
    pub fn reload(&self) -> Result<(), CertificateError> {
        self.install(Names::load(&self.settings.certificates)?.chains, &self.resolver.0.load_full())
    }

    /// Takes over the valid certificates of `previous` in place of any of its own that are not valid.
    pub fn keep_valid_from(&self, previous: &Certificates) {
        if let Err(error) =
            self.install(self.resolver.0.load().chains.clone(), &previous.resolver.0.load_full())
        {
            warn!(%error, "keeping the previous certificate");
        }
    }

    /// Starts to serve `chains`. One that is outside its validity period yields to its valid predecessor, and is
    /// reported as the error.
    fn install(&self, mut chains: Vec<Chain>, previous: &Names) -> Result<(), CertificateError> {
        let (now, mut result, mut retries) = (SystemTime::now(), Ok(()), Vec::new());
        let is_only = chains.len() == 1 && previous.chains.len() == 1;
        for new in chains.iter_mut().filter(|new| !new.is_valid(now)) {
            let replaces = |old: &&Chain| {
                is_only
                    || old.path == new.path
                    || old.info.hosts.iter().any(|name| new.info.hosts.contains(name))
            };
            let Some(old) = previous.chains.iter().filter(replaces).find(|old| old.is_valid(now)) else {
                continue;
            };
            retries.push(old.info.not_after + Duration::from_secs(1));
            retries.extend(Some(new.info.not_before).filter(|&start| start > now));
            result = Err(CertificateError::new(&new.path, new.problem(now).unwrap_or_default()));
            *new = old.clone();
        }
        *self.retry_at.lock().unwrap_or_else(PoisonError::into_inner) = retries.into_iter().min();
        self.resolver.0.store(Arc::new(Names::new(chains)));
        result
    }

    /// Returns a warning for each certificate in use that is expired or not yet valid.
    pub fn warnings(&self) -> Vec<String> {
        let warning =
            |chain: &Chain| Some(format!("{}: {}", chain.path.display(), chain.problem(SystemTime::now())?));
        self.resolver.0.load().chains.iter().filter_map(warning).collect()
    }

    /// Returns the file and the expiry time of each certificate in use.
    pub fn expiries(&self) -> Vec<(PathBuf, SystemTime)> {
        self.resolver.0.load().chains.iter().map(|chain| (chain.path.clone(), chain.info.not_after)).collect()
    }

    /// Builds a TLS acceptor that uses these certificates.
    pub fn acceptor(&self) -> tokio_rustls::TlsAcceptor {
        let versions: &[&rustls::SupportedProtocolVersion] = match self.settings.allow_tls12 {
            true => &[&rustls::version::TLS13, &rustls::version::TLS12],
            false => &[&rustls::version::TLS13],
        };
        let mut config = rustls::ServerConfig::builder_with_provider(Arc::new(flux_tls::provider()))
            .with_protocol_versions(versions)
            .expect("ring supports TLS 1.2 and 1.3")
            .with_no_client_auth()
            .with_cert_resolver(self.resolver.clone());
        config.alpn_protocols = PROTOCOLS.iter().map(|p| p.to_vec()).collect();
        tokio_rustls::TlsAcceptor::from(Arc::new(config))
    }
}

fn stamp(settings: &Tls) -> FileStamps {
    let files = settings.certificates.iter().flat_map(|c| [&c.cert, &c.key]);
    files.map(|file| std::fs::metadata(file).ok().map(|m| (m.ctime(), m.ctime_nsec(), m.len()))).collect()
}

impl ResolvesServerCert for Resolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.load().find(hello.server_name()))
    }
}

impl Names {
    fn load(certificates: &[Certificate]) -> Result<Names, CertificateError> {
        if certificates.is_empty() {
            return Err(CertificateError::new(Path::new("tls"), "no certificate is configured"));
        }
        certificates.iter().map(Chain::load).collect::<Result<_, _>>().map(Names::new)
    }

    fn new(chains: Vec<Chain>) -> Names {
        // If two certificates cover the same name, the first valid one is used.
        let now = SystemTime::now();
        let (valid, invalid): (Vec<_>, Vec<_>) = chains.iter().partition(|chain| chain.is_valid(now));
        let mut by_name = HashMap::new();
        for chain in valid.into_iter().chain(invalid) {
            for name in &chain.info.hosts {
                by_name.entry(name.clone()).or_insert_with(|| chain.key.clone());
            }
        }
        Names { chains, by_name }
    }

    fn find(&self, name: Option<&str>) -> Arc<CertifiedKey> {
        let exact = |name: &str| self.by_name.get(name);
        let found = name.and_then(|name| {
            let name = name.to_ascii_lowercase();
            exact(&name).or_else(|| exact(&format!("*.{}", name.split_once('.')?.1)))
        });
        found.unwrap_or(&self.chains[0].key).clone()
    }
}
