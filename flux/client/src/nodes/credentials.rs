//! The token and the TLS files that a client uses to reach the registry.

mod token_file;

#[cfg(test)]
mod tests;

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use flux_input::token;
use flux_tls::{ClientSettings, KeyFiles};
use http::{HeaderMap, HeaderValue, header};

pub use self::token_file::TokenFile;
use crate::nodes::home::Visit;
use crate::nodes::network::Tunnel;
use crate::{Code, Error};

/// The maximum length of a token. The registry's own tokens are far shorter.
const TOKEN_BYTES_MAX: usize = 1_024;

/// The credentials as they were configured, before any file is read.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    /// The token, if any.
    pub token: Option<TokenSource>,
    /// The registry's CA, in place of the system's.
    pub ca_file: Option<PathBuf>,
    /// The certificate file and the key file.
    pub certificate: Option<(PathBuf, PathBuf)>,
    /// The way to the nodes that this machine cannot reach directly.
    pub tunnel: Option<Arc<dyn Tunnel>>,
}

/// Where a token comes from.
#[derive(Clone, Debug)]
pub enum TokenSource {
    /// A flag or a variable.
    Value(Secret),
    /// A file, which may be replaced while the client runs.
    File(PathBuf),
}

/// A token, which `Debug` does not show.
#[derive(Clone)]
pub struct Secret(pub String);

/// The loaded credentials of a client.
#[derive(Debug, Default)]
pub(crate) struct Credentials {
    token: Token,
    /// Whether the token was given as a value, but looks like the path of a file.
    token_is_like_file: bool,
    pub(crate) tls: Option<Tls>,
    /// Whether the user has named a CA, instead of those of the system.
    pub(crate) has_ca: bool,
    pub(crate) tunnel: Option<Arc<dyn Tunnel>>,
}

/// A client's CA certificates and own certificate, which follow their files. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct Tls(pub(crate) Arc<flux_tls::Client>);

#[derive(Debug)]
enum Token {
    Fixed(Bearer),
    File(TokenFile),
}

/// The `Authorization` header of one request, if it has one.
/// For a request to one node, it also names the client's cluster. Two bearers are equal if their tokens are.
#[derive(Clone, Debug, Default)]
pub(crate) struct Bearer(Option<HeaderValue>, Option<Visit>);

impl Sources {
    /// Returns whether endpoints without a scheme use TLS.
    pub fn has_tls_files(&self) -> bool {
        self.ca_file.is_some() || self.certificate.is_some()
    }

    /// Reads and checks the files. `needs_tls` means that an endpoint has the scheme `https`.
    pub(crate) fn load(&self, needs_tls: bool) -> Result<Credentials, Error> {
        let token = match &self.token {
            None => Token::default(),
            Some(TokenSource::File(path)) => Token::File(TokenFile::open_for_calls(path)?),
            Some(TokenSource::Value(Secret(token))) => {
                let invalid = |flaw| {
                    Error::invalid(format!(
                        "the token {flaw}; use the secret from `registryctl token create`"
                    ))
                };
                Token::Fixed(Bearer::new(checked(token::check(token)).map_err(invalid)?))
            }
        };
        let tls = (needs_tls || self.has_tls_files()).then(|| Tls::load(self)).transpose()?;
        let token_is_like_file =
            matches!(&self.token, Some(TokenSource::Value(Secret(text))) if token::looks_like_file(text));
        Ok(Credentials {
            token,
            token_is_like_file,
            tls,
            has_ca: self.ca_file.is_some(),
            tunnel: self.tunnel.clone(),
        })
    }
}

impl Tls {
    fn load(sources: &Sources) -> Result<Tls, Error> {
        let identity = sources.certificate.clone().map(|(cert, key)| KeyFiles { cert, key });
        let settings = ClientSettings { ca: sources.ca_file.clone(), identity, alpn: Vec::new() };
        let client = flux_tls::Client::load_for_handshakes(settings)
            .map_err(|error| Error::invalid(error.to_string()))?;
        Ok(Tls(Arc::new(client)))
    }
}

impl Credentials {
    pub(crate) fn has_token(&self) -> bool {
        !matches!(self.token, Token::Fixed(Bearer(None, _)))
    }

    /// Returns the header for the next request.
    pub(crate) fn bearer(&self) -> Bearer {
        match &self.token {
            Token::Fixed(bearer) => bearer.clone(),
            Token::File(file) => file.bearer(),
        }
    }

    /// Returns whether the token file now holds another token than `used`.
    pub(crate) fn has_rotated(&self, used: &Bearer) -> bool {
        matches!(&self.token, Token::File(file) if file.bearer() != *used)
    }

    /// Waits until the token file, if there is one, has been checked for a change.
    pub(crate) async fn check_token_file(&self) {
        if let Token::File(file) = &self.token {
            Box::pin(file.check()).await;
        }
    }

    /// Handles the registry's denial of a request that carried `used`, after [`Credentials::check_token_file`]. Returns the
    /// file's token if that is another one, and otherwise the error to report.
    pub(crate) fn after_denial(&self, used: &Bearer, error: Error) -> Result<Bearer, Error> {
        match &self.token {
            Token::Fixed(Bearer(None, _)) if error.code() == Code::Unauthenticated => {
                Err(error.annotate("this client has no token"))
            }
            Token::Fixed(_) if self.token_is_like_file && error.code() == Code::Unauthenticated => Err(error.annotate(
                "the token looks like a file name; give a file with --token-file, registryTokenFile or REGISTRY_TOKEN_FILE",
            )),
            Token::Fixed(_) => Err(error),
            Token::File(file) => Some(file.bearer()).filter(|bearer| bearer != used).ok_or_else(|| error.annotate(&file.origin())),
        }
    }
}

impl Default for Token {
    fn default() -> Token {
        Token::Fixed(Bearer::default())
    }
}

impl Bearer {
    /// `token` must have passed [`checked`].
    fn new(token: &str) -> Bearer {
        let mut value =
            HeaderValue::try_from(format!("Bearer {token}")).expect("a checked token is visible ASCII");
        value.set_sensitive(true);
        Bearer(Some(value), None)
    }

    pub(crate) fn add_to(&self, headers: &mut HeaderMap) {
        if let Some(value) = &self.0 {
            headers.insert(header::AUTHORIZATION, value.clone());
        }
        self.1.iter().for_each(|visit| visit.add_to(headers));
    }

    pub(crate) fn visiting(&self, visit: Visit) -> Bearer {
        Bearer(self.0.clone(), Some(visit))
    }

    /// Takes note of the headers of the response to a request with this bearer.
    pub(crate) fn observe(&self, response: &HeaderMap) {
        self.1.iter().for_each(|visit| visit.observe(response));
    }
}

impl PartialEq for Bearer {
    fn eq(&self, other: &Bearer) -> bool {
        self.0 == other.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

/// Adds the limit on a token's length to the result of its other checks. The error does not quote the token.
fn checked(token: Result<&str, token::Flaw>) -> Result<&str, String> {
    match token.map_err(|flaw| flaw.to_string())? {
        token if token.len() > TOKEN_BYTES_MAX => Err(format!("is longer than {TOKEN_BYTES_MAX} bytes")),
        token => Ok(token),
    }
}
