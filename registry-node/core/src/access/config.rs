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
use ipnet::{IpNet, Ipv4Net};
use registry_catalog::{GRANTS_MAX, Grant, Grants, TokenHash};
use tracing::warn;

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

/// The grants of the callers in one network that send no token.
#[derive(Debug, Clone, PartialEq)]
pub struct AnonymousRule {
    network: IpNet,
    grants: Grants,
}

impl AnonymousRule {
    /// Parses a network, which is an address or a CIDR range, and its grants. The error names the value and the remedy.
    pub fn new(network: &str, grants: &[impl AsRef<str>]) -> Result<AnonymousRule, String> {
        let network = parse_network(network.trim())?;
        if grants.is_empty() {
            return Err(format!("network {network} has no grant; add one, such as read or register:web"));
        }
        let grants = Grants::parse(grants.iter().map(|grant| grant.as_ref().trim()));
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

fn parse_network(text: &str) -> Result<IpNet, String> {
    let parsed = text.parse::<IpNet>().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
    let network = parsed.map_err(|_| {
        format!("network {text:?} is not an IP address or a CIDR range; write it like 10.0.0.0/8 or fd00::/8")
    })?;
    // The author may have meant the one host, and the range would grant much more.
    if network != network.trunc() {
        let (range, host) = (network.trunc(), network.addr());
        return Err(format!(
            "network {text} has host bits set; write {range} for the range, or {host} for the host"
        ));
    }
    Ok(match (network.addr().to_canonical(), network) {
        (IpAddr::V4(address), IpNet::V6(mapped)) => {
            let prefix = mapped.prefix_len().saturating_sub(96);
            Ipv4Net::new(address, prefix).expect("an IPv6 prefix has at most 128 bits").into()
        }
        _ => network,
    })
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
