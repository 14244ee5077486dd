//! The TLS settings for `https` instances: `upstreamTls`.
//!
//! An endpoint gets its [`TlsTarget`] when it is created, and keeps it. When a certificate file changes, the control task
//! replaces the endpoints that use the file. Connections are pooled by endpoint, so they never cross settings, and workers
//! never read a file.

use std::collections::BTreeMap;
use std::sync::Arc;

use flux_tls::rustls::ClientConfig;
use flux_tls::rustls::client::Resumption;
use flux_tls::rustls::pki_types::ServerName;
use flux_tls::{Client, ClientSettings, KeyFiles};

/// The placeholder for the instance's service in a server name.
const SERVICE: &str = "{service}";

/// The settings for some instances.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsProfile {
    /// The CA certificates that verify instances, or `None` for those of the system.
    pub ca: Option<std::path::PathBuf>,
    /// The client certificate.
    pub identity: Option<KeyFiles>,
    /// The name to request and verify instead of the URL's host. It may contain `{service}`.
    pub server_name: Option<String>,
}

impl TlsProfile {
    /// Returns the name that the certificate of an instance of `service` at `host` must have.
    pub fn name_for(&self, service: &str, host: &str) -> Result<ServerName<'static>, String> {
        let name =
            self.server_name.as_ref().map_or_else(|| host.to_owned(), |name| name.replace(SERVICE, service));
        flux_tls::server_name(&name).map_err(|error| error.to_string())
    }

    fn has_files(&self) -> bool {
        self.ca.is_some() || self.identity.is_some()
    }
}

/// The settings for all instances.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsSettings {
    /// For services without their own.
    pub default: TlsProfile,
    /// By service name. Each is complete: it includes what it inherits.
    pub services: BTreeMap<String, TlsProfile>,
}

/// How to make TLS connections to one endpoint.
#[derive(Clone, Debug)]
pub struct TlsTarget {
    /// The name to send in SNI and to verify.
    pub name: ServerName<'static>,
    configs: Arc<Configs>,
}

impl TlsTarget {
    /// Returns the configuration that offers only HTTP/2, or only HTTP/1.1.
    pub fn config(&self, is_http2: bool) -> Arc<ClientConfig> {
        if is_http2 { self.configs.http2.clone() } else { self.configs.http1.clone() }
    }
}

/// One version of a profile's files.
#[derive(Debug)]
struct Configs {
    source: Arc<ClientConfig>,
    http1: Arc<ClientConfig>,
    http2: Arc<ClientConfig>,
}

impl Configs {
    fn new(source: Arc<ClientConfig>) -> Arc<Configs> {
        let offering = |protocol: &[u8]| {
            let mut config = ClientConfig::clone(&source);
            config.alpn_protocols = vec![protocol.to_vec()];
            // A resumed session skips verification, so health checks would miss an expired certificate.
            config.resumption = Resumption::disabled();
            Arc::new(config)
        };
        Arc::new(Configs { http1: offering(flux_tls::HTTP1), http2: offering(flux_tls::H2), source })
    }
}

/// The files of a profile, and the version of them that new endpoints get.
type Loaded = (Arc<Client>, Arc<Configs>);

/// A profile with the contents of its files.
#[derive(Default)]
struct Source {
    profile: TlsProfile,
    /// `None` until it is needed, if the profile has no files. The system's bundle is large, and may be missing.
    loaded: Option<Result<Loaded, flux_tls::Error>>,
}

impl Source {
    fn new(profile: &TlsProfile) -> Result<Source, flux_tls::Error> {
        let loaded = profile.has_files().then(|| load(profile)).transpose()?;
        Ok(Source { profile: profile.clone(), loaded: loaded.map(Ok) })
    }

    /// Returns whether the configuration has changed.
    fn reload(&mut self) -> bool {
        match &mut self.loaded {
            None => false,
            Some(Ok((client, configs))) => {
                let current = client.config();
                let has_changed = !Arc::ptr_eq(&current, &configs.source);
                if has_changed {
                    *configs = Configs::new(current);
                }
                has_changed
            }
            Some(failed) => {
                *failed = load(&self.profile);
                failed.is_ok()
            }
        }
    }
}

fn load(profile: &TlsProfile) -> Result<Loaded, flux_tls::Error> {
    let TlsProfile { ca, identity, .. } = profile.clone();
    let client = Client::load(ClientSettings { ca, identity, alpn: Vec::new() })?;
    let configs = Configs::new(client.config());
    Ok((Arc::new(client), configs))
}

/// The loaded [`TlsSettings`]. The default verifies instances with the system's CA certificates.
#[derive(Default)]
pub struct UpstreamTls {
    default: Source,
    services: BTreeMap<String, Source>,
}

impl UpstreamTls {
    /// Reads the files that `settings` names.
    pub fn load(settings: &TlsSettings) -> Result<UpstreamTls, flux_tls::Error> {
        let mut tls = UpstreamTls { default: Source::new(&settings.default)?, services: BTreeMap::new() };
        for (service, profile) in &settings.services {
            tls.services.insert(service.clone(), Source::new(profile)?);
        }
        Ok(tls)
    }

    /// Returns the clients of the configured files, which report their expiry.
    pub fn clients(&self) -> impl Iterator<Item = Arc<Client>> {
        let sources = self.services.values().chain([&self.default]);
        sources.filter_map(|source| Some(source.loaded.as_ref()?.as_ref().ok()?.0.clone()))
    }

    /// Returns the target for an instance of `service` at `host`, or the reason why it cannot be verified.
    pub fn target(&mut self, service: &str, host: &str) -> Result<TlsTarget, String> {
        let Source { profile, loaded } = self.services.get_mut(service).unwrap_or(&mut self.default);
        let name = profile.name_for(service, host)?;
        match loaded.get_or_insert_with(|| load(profile)) {
            Ok((_, configs)) => Ok(TlsTarget { name, configs: configs.clone() }),
            Err(error) => Err(format!("cannot verify https instances without upstreamTls.caFile: {error}")),
        }
    }

    /// Reads the files that have changed. Returns whether any target is now [outdated](UpstreamTls::is_outdated).
    pub fn reload(&mut self) -> bool {
        let sources = self.services.values_mut().chain([&mut self.default]);
        sources.map(|source| usize::from(source.reload())).sum::<usize>() > 0
    }

    /// Whether an endpoint of `service` that has `target` would now get another one.
    pub fn is_outdated(&self, service: &str, target: Option<&TlsTarget>) -> bool {
        match &self.services.get(service).unwrap_or(&self.default).loaded {
            Some(Ok((_, configs))) => target.is_none_or(|target| !Arc::ptr_eq(&target.configs, configs)),
            _ => false,
        }
    }
}
