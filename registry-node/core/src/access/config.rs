//! The access settings of a node, as given by its flags or configuration file.

use std::{
    fmt,
    fs::File,
    io,
    net::IpAddr,
    path::{Path, PathBuf},
    str::FromStr,
};

use flux_input::{output, token};
use ipnet::IpNet;
use registry_catalog::{GRANTS_MAX, Grant, Grants, Invalid, Scope, TokenHash};
use tracing::warn;

use crate::config::OpenNetworks;

/// Maximum length of a root token.
const TOKEN_BYTES_MAX: usize = 4_096;
/// Maximum tokens in the root token file. A rotation needs two.
const ROOT_TOKENS_MAX: usize = 2;
/// A shorter root token causes a warning. This many hexadecimal digits hold 128 bits.
const STRONG_BYTES_MIN: usize = 32;
/// Maximum anonymous rules. A request without a token is compared with each.
const ANONYMOUS_RULES_MAX: usize = 256;

const GENERATE: &str = "write a random token to it, for example with `openssl rand -hex 32`";

/// The access settings of a node.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct AccessConfig {
    /// The file with the root tokens, one per line. It turns authentication on.
    pub root_token_file: Option<PathBuf>,
    /// The grants of callers that send no token.
    pub anonymous: Vec<AnonymousRule>,
    /// The callers that are served while authentication is off. `None` stands for all that reach the node.
    pub open_to: Option<OpenNetworks>,
    /// The file to which audit lines are appended.
    pub audit_log: Option<PathBuf>,
}

/// Invalid access settings. The message names the setting and the remedy, and never contains a token.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(String);

impl AccessConfig {
    /// Checks the settings without creating any file.
    pub fn check(&self) -> Result<(), ConfigError> {
        self.root_token_hashes()?;
        let Some(path) = &self.audit_log else { return Ok(()) };
        if path.is_dir() {
            return Err(self.audit_log_error(&"it is a directory"));
        }
        match path.parent().filter(|parent| !parent.as_os_str().is_empty() && !parent.is_dir()) {
            Some(_) => Err(self.audit_log_error(&"its directory does not exist")),
            None => Ok(()),
        }
    }

    /// Returns the hashes of the root tokens, which are none if authentication is off.
    pub(super) fn root_token_hashes(&self) -> Result<Vec<TokenHash>, ConfigError> {
        self.check_anonymous().map_err(|why| ConfigError(format!("--anonymous (anonymous) {why}")))?;
        match &self.root_token_file {
            Some(path) => read_root_tokens(path).map_err(|why| {
                ConfigError(format!("--root-token-file (rootTokenFile) {}: {why}", flux_tls::shown_path(path)))
            }),
            None if self.anonymous.is_empty() => Ok(Vec::new()),
            None => Err(ConfigError(
                "--anonymous (anonymous) has no effect while authentication is off, because every caller may do \
                 everything: add --root-token-file (rootTokenFile), or remove it"
                    .into(),
            )),
        }
    }

    fn check_anonymous(&self) -> Result<(), String> {
        let rules = self.anonymous.len();
        if rules > ANONYMOUS_RULES_MAX {
            return Err(format!(
                "has {rules} rules; at most {ANONYMOUS_RULES_MAX} are allowed: use larger networks"
            ));
        }
        for AnonymousRule { network, .. } in &self.anonymous {
            let covering = self.anonymous.iter().filter(|rule| rule.network.contains(network));
            let grants = covering.flat_map(AnonymousRule::grants).cloned().collect::<Grants>().iter().len();
            if grants > GRANTS_MAX {
                return Err(format!(
                    "gives {grants} grants to {network}; at most {GRANTS_MAX} are allowed: use a prefix such as shop-*"
                ));
            }
        }
        Ok(())
    }

    /// Opens the audit log for appending. `-` is standard output. A new file is readable only by its owner.
    pub(super) fn open_audit_log(&self) -> Result<Option<File>, ConfigError> {
        let open = |path| output::append(path, 0o600);
        self.audit_log.as_deref().map(open).transpose().map_err(|error| self.audit_log_error(&error))
    }

    pub(super) fn audit_log_error(&self, why: &dyn fmt::Display) -> ConfigError {
        let path = self.audit_log.as_deref().unwrap_or(Path::new("")).display();
        ConfigError(format!(
            "--audit-log (auditLog) {path}: cannot append to the file: {why}; name a file that this user can write"
        ))
    }
}

fn read_root_tokens(path: &Path) -> Result<Vec<TokenHash>, String> {
    let lines = token::read(path).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => format!("the file does not exist; {GENERATE}"),
        _ => format!("cannot read the file: {error}; name a file that this user can read"),
    })?;
    let mut hashes = Vec::new();
    for line in lines {
        let number = line.number;
        let token = line
            .token()
            .map_err(|flaw| format!("line {number} is not a token, because it {flaw}; {GENERATE}"))?;
        if token.len() > TOKEN_BYTES_MAX {
            return Err(format!(
                "line {number} is larger than {TOKEN_BYTES_MAX} bytes; it must hold only the token"
            ));
        }
        if token.len() < STRONG_BYTES_MIN {
            warn!(file = %path.display(), line = number, "the root token is short enough to be guessed: {GENERATE}");
        }
        hashes.push(TokenHash::of(token.as_bytes()));
    }
    match hashes.len() {
        0 => Err(format!("the file is empty, or has only # comments; {GENERATE}")),
        1..=ROOT_TOKENS_MAX => Ok(hashes),
        lines => Err(format!("the file has {lines} lines; it must hold one token, or two during a rotation")),
    }
}

/// Parses the grants that an operator gives. A prefix of keys that ends inside a name needs its final `*`.
pub fn parse_new_grants(texts: &[impl AsRef<str>]) -> Result<Grants, Invalid> {
    let grants = Grants::parse(texts)?;
    for text in texts.iter().map(AsRef::as_ref) {
        let Grant { scope, .. } = text.parse()?;
        if let Scope::Keys(prefix) = &scope
            && scope.ends_inside_name()
            && !text.ends_with('*')
        {
            let why = format!(
                "has {text:?}, which would also cover keys such as \"{prefix}2/secret\": write {text}/ for one folder, \
                 or {text}* for all keys that start with {prefix}"
            );
            return Err(Invalid::new("grants", why));
        }
    }
    Ok(grants)
}

/// The grants of the callers in one network that send no token.
#[derive(Debug, Clone, PartialEq)]
pub struct AnonymousRule {
    network: IpNet,
    grants: Grants,
}

impl AnonymousRule {
    /// Parses a network, which is an address or a CIDR range, and its grants. The error names the value and the remedy.
    pub fn new(network: &str, grants: &[impl AsRef<str>]) -> Result<AnonymousRule, String> {
        let network = flux_input::network::parse(network)?;
        if grants.is_empty() {
            return Err(format!("network {network} has no grant; add one, such as read or register:web"));
        }
        let grants = parse_new_grants(&Vec::from_iter(grants.iter().map(|grant| grant.as_ref().trim())));
        let grants = grants.map_err(|invalid| format!("the list of grants for {network} {}", invalid.why))?;
        Ok(AnonymousRule { network, grants })
    }

    /// Returns whether the network contains `address`. An IPv4-mapped IPv6 address counts as its IPv4 address.
    pub(super) fn contains(&self, address: IpAddr) -> bool {
        self.network.contains(&address.to_canonical())
    }

    /// Returns the grants.
    pub(super) fn grants(&self) -> impl Iterator<Item = &Grant> {
        self.grants.iter()
    }
}

impl FromStr for AnonymousRule {
    type Err = String;

    /// Parses `NETWORK=GRANT[,GRANT]`.
    fn from_str(text: &str) -> Result<AnonymousRule, String> {
        let Some((network, grants)) = text.split_once('=') else {
            return Err(format!(
                "{text:?} is not NETWORK=GRANT[,GRANT]; write it like 10.0.0.0/8=read,register:web"
            ));
        };
        let grants: Vec<&str> =
            if grants.trim().is_empty() { Vec::new() } else { grants.split(',').collect() };
        AnonymousRule::new(network, &grants)
    }
}

impl fmt::Display for AnonymousRule {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}={}", self.network, self.grants.to_strings().join(","))
    }
}
