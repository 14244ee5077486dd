//! A small certificate authority. Keys are ECDSA P-256, which every TLS client accepts.

mod renewal;

use std::fmt;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::{Duration, SystemTime};

use flux_input::output::{Destination, Replacement};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose,
};
use tokio_rustls::rustls::pki_types::{CertificateDer, DnsName};

pub use self::renewal::{Renewal, Renewed, TUNNEL_NAMES};
use crate::node_id::DOMAIN;
use crate::{Error, Identity, KeyFiles, node_name, pem};

/// The default lifetime of a CA.
pub const CA_LIFETIME: Duration = Duration::from_hours(3_650 * 24);

/// The default lifetime of a certificate.
pub const LIFETIME: Duration = Duration::from_hours(365 * 24);

/// The longest lifetime. It keeps dates within the range of X.509.
const LIFETIME_MAX: Duration = Duration::from_hours(36_500 * 24);

/// A certificate is valid from this long before it was issued, so that a host with a slow clock accepts it.
const BACKDATE: Duration = Duration::from_hours(1);

/// The longest common name that RFC 5280 allows.
const NAME_BYTES_MAX: usize = 64;

/// Why a CA or a certificate was not created.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum IssueError {
    /// A name, host, node id or lifetime is invalid.
    #[error("{0}")]
    Invalid(String),
    /// A file exists, and [`Overwrite::Refuse`] was given. Nothing was changed.
    #[error("{} already exists; remove it, or choose another name or directory", .0.display())]
    Exists(std::path::PathBuf),
    /// A file cannot be read or written.
    #[error(transparent)]
    File(#[from] Error),
}

/// What to do if a file exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Overwrite {
    /// Fail with [`IssueError::Exists`].
    Refuse,
    /// Replace each file atomically, keeping its owner if possible.
    Replace,
}

/// The contents of a certificate to issue. With neither hosts nor a node id, it is valid only for a client.
#[derive(Clone, Debug)]
pub struct Request {
    /// The common name, and the base of the file names.
    pub name: String,
    /// DNS names and IP addresses.
    pub hosts: Vec<String>,
    /// The registry node that may use the certificate towards its peers.
    pub node_id: Option<u64>,
    /// The lifetime. It is shortened to that of the CA.
    pub lifetime: Duration,
    /// The time from which the lifetime counts.
    pub issued_at: SystemTime,
}

impl Request {
    /// Returns the request for a client certificate that is valid for [`LIFETIME`] from now.
    pub fn new(name: impl Into<String>) -> Request {
        let issued_at = SystemTime::now();
        Request { name: name.into(), hosts: Vec::new(), node_id: None, lifetime: LIFETIME, issued_at }
    }
}

/// A new certificate and its key, in PEM.
#[derive(Clone)]
#[non_exhaustive]
pub struct Issued {
    /// The base of the file names.
    pub name: String,
    /// The certificate.
    pub cert_pem: String,
    /// The private key, in PKCS#8.
    pub key_pem: String,
    /// The end of the validity period.
    pub not_after: SystemTime,
}

/// A CA that can issue certificates.
#[derive(Debug)]
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    certificate: CertificateDer<'static>,
    not_after: SystemTime,
}

impl Authority {
    /// Creates a CA in `dir`, as `ca.pem` and `ca-key.pem`. It never replaces a file.
    pub fn create(dir: &Path, lifetime: Duration) -> Result<Authority, IssueError> {
        Authority::generate(lifetime)?.write(dir, Overwrite::Refuse)?;
        Authority::open(dir)
    }

    /// Returns the certificate and the key of a new CA.
    pub fn generate(lifetime: Duration) -> Result<Issued, IssueError> {
        let (now, key) = (SystemTime::now(), generate_key()?);
        let not_after = end(now, lifetime)?;
        let mut params = CertificateParams::default();
        // Some clients cannot tell two CAs with one name apart, and a rotation trusts two at once.
        let id = hex::encode(&params.key_identifier(&key)[..4]);
        describe(&mut params, &format!("Registry CA {id}"), now, not_after);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let cert_pem = params.self_signed(&key).map_err(cannot_sign)?.pem();
        Ok(Issued { name: "ca".into(), cert_pem, key_pem: key.serialize_pem(), not_after })
    }

    /// Loads the CA in `dir`. `ca.pem` may also hold other CAs, as it does during a rotation.
    pub fn open(dir: &Path) -> Result<Authority, IssueError> {
        let files = files(dir, "ca");
        if matches!(files.key.try_exists(), Ok(false)) {
            let why = "there is no CA key here; name the CA's directory, or create a CA with `registryctl tls init`";
            return Err(Error::new(&files.key, why).into());
        }
        Authority::load(&files)
    }

    /// Like [`Authority::open`], for files with any names.
    pub fn load(files: &KeyFiles) -> Result<Authority, IssueError> {
        let identity = Identity::load_valid(files)?;
        let own = &identity.key.cert[0];
        if !x509_parser::parse_x509_certificate(own).is_ok_and(|(_, parsed)| parsed.is_ca()) {
            return Err(Error::new(&files.cert, "is not a CA certificate, so it cannot issue others").into());
        }
        let issuer = Issuer::from_ca_cert_der(own, load_key(&files.key)?)
            .map_err(|error| Error::new(&files.cert, format!("cannot issue from this CA ({error})")))?;
        Ok(Authority { issuer, certificate: own.clone(), not_after: identity.info.not_after })
    }

    /// Returns when the CA expires.
    pub fn not_after(&self) -> SystemTime {
        self.not_after
    }

    /// Creates a key and a certificate for it.
    pub fn issue(&self, request: &Request) -> Result<Issued, IssueError> {
        self.certify(request, &generate_key()?)
    }

    fn certify(&self, request: &Request, key: &KeyPair) -> Result<Issued, IssueError> {
        check_name(&request.name)?;
        if request.node_id == Some(0) {
            return Err(IssueError::Invalid("invalid node id 0: ids start at 1".into()));
        }
        let mut names = request.hosts.iter().map(|host| check_host(host)).collect::<Result<Vec<_>, _>>()?;
        names.extend(request.node_id.map(node_name));
        let is_server = !names.is_empty();
        let not_after = end(request.issued_at, request.lifetime)?.min(self.not_after);
        let mut params = CertificateParams::new(names).map_err(cannot_sign)?;
        describe(&mut params, &request.name, request.issued_at, not_after);
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages.extend(is_server.then_some(ExtendedKeyUsagePurpose::ServerAuth));
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
        let cert_pem = params.signed_by(key, &self.issuer).map_err(cannot_sign)?.pem();
        Ok(Issued { name: request.name.clone(), cert_pem, key_pem: key.serialize_pem(), not_after })
    }
}

impl Issued {
    /// Writes `NAME.pem`, and `NAME-key.pem` with mode 0600. Creates `dir` if necessary.
    pub fn write(&self, dir: &Path, overwrite: Overwrite) -> Result<KeyFiles, IssueError> {
        let files = files(dir, &self.name);
        let existing = [&files.cert, &files.key].into_iter().find(|path| path.symlink_metadata().is_ok());
        if let (Some(path), Overwrite::Refuse) = (existing, overwrite) {
            return Err(IssueError::Exists(path.clone()));
        }
        let failed = |path: &Path, error: io::Error| Error::new(path, format!("cannot write: {error}"));
        fs::create_dir_all(dir).map_err(|error| failed(dir, error))?;
        let parts = [(&files.key, &self.key_pem, 0o600), (&files.cert, &self.cert_pem, 0o644)];
        if matches!(overwrite, Overwrite::Refuse) {
            for (path, text, mode) in parts {
                create(path, text, mode).map_err(|error| failed(path, error))?;
            }
            return Ok(files);
        }
        // Both are prepared first, so that a refusal cannot leave a new key beside the old certificate.
        let [key, cert] =
            parts.map(|(path, _, mode)| prepare(path, mode).map_err(|error| failed(path, error)));
        for (file, (path, text, _)) in [key?, cert?].into_iter().zip(parts) {
            file.commit(text.as_bytes()).map_err(|error| failed(path, error))?;
        }
        Ok(files)
    }
}

impl fmt::Debug for Issued {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Issued").field("name", &self.name).finish_non_exhaustive()
    }
}

/// Returns the paths that [`Issued::write`] uses for `name`. The CA's name is `ca`.
pub fn files(dir: &Path, name: &str) -> KeyFiles {
    KeyFiles { cert: dir.join(format!("{name}.pem")), key: dir.join(format!("{name}-key.pem")) }
}

fn create(path: &Path, text: &str, mode: u32) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(path)?;
    file.write_all(text.as_bytes())
        .and_then(|()| file.sync_all())
        .inspect_err(|_| drop(fs::remove_file(path)))
}

fn prepare(path: &Path, mode: u32) -> io::Result<Replacement> {
    match Destination::of(path)? {
        Destination::File(file) => Replacement::prepare(&file, mode),
        _ => Err(io::Error::other("it is a pipe or device; remove it, or use another name")),
    }
}

fn describe(params: &mut CertificateParams, name: &str, issued_at: SystemTime, not_after: SystemTime) {
    let date = |time: SystemTime| {
        rcgen::date_time_ymd(1970, 1, 1) + time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
    };
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    (params.not_before, params.not_after) = (date(issued_at - BACKDATE), date(not_after));
}

/// Returns the end of a lifetime in whole seconds, as a certificate stores it.
fn end(start: SystemTime, lifetime: Duration) -> Result<SystemTime, IssueError> {
    if !(Duration::from_secs(1)..=LIFETIME_MAX).contains(&lifetime) {
        let lifetime = humantime::format_duration(lifetime);
        return Err(IssueError::Invalid(format!("invalid lifetime {lifetime}: use 1s to 36500d")));
    }
    let seconds = (start + lifetime).duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
    Ok(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds))
}

fn check_name(name: &str) -> Result<(), IssueError> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-@".contains(c);
    let why = if name.len() > NAME_BYTES_MAX
        || !name.starts_with(|c: char| c.is_ascii_alphanumeric())
        || !name.chars().all(is_allowed)
    {
        "use up to 64 letters, digits and . _ - @, starting with a letter or digit"
    } else if name.eq_ignore_ascii_case("ca") || name.to_ascii_lowercase().ends_with("-key") {
        "its files could replace the CA or another key; choose another name"
    } else {
        return Ok(());
    };
    Err(IssueError::Invalid(format!("invalid certificate name {name:?}: {why}")))
}

/// Returns a DNS name or an IP address in the form that a certificate has.
pub fn check_host(host: &str) -> Result<String, IssueError> {
    let name = host.trim().trim_end_matches('.').to_ascii_lowercase();
    let why = match name.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(ip) if ip.is_unspecified() => "give the address that clients connect to, not the wildcard address",
        Ok(ip) => return Ok(ip.to_string()),
        Err(_) if name.ends_with(DOMAIN) => "this domain is reserved for node ids; give the node id instead",
        Err(_) if DnsName::try_from(name.strip_prefix("*.").unwrap_or(&name)).is_ok() => return Ok(name),
        Err(_) => "give one DNS name or IP address, without a scheme or port",
    };
    Err(IssueError::Invalid(format!("invalid host {host:?}: {why}")))
}

/// Returns a new private key, in PEM.
pub fn new_key() -> Result<String, IssueError> {
    Ok(generate_key()?.serialize_pem())
}

fn load_key(path: &Path) -> Result<KeyPair, Error> {
    KeyPair::try_from(&pem::private_key(path)?).map_err(|_| {
        Error::new(path, "is not a PKCS#8 key; convert it with: openssl pkey -in FILE -out NEW_FILE")
    })
}

fn generate_key() -> Result<KeyPair, IssueError> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(cannot_sign)
}

fn cannot_sign(error: rcgen::Error) -> IssueError {
    IssueError::Invalid(format!("cannot create the certificate: {error}"))
}
