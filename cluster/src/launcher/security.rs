//! The certificates and tokens of a secure cluster. Processes receive only the paths of these files.
//!
//! ```text
//! DIR/security/ca.pem, ca-key.pem          the CA
//!              node-1.pem, node-1-key.pem  a node's certificate, named by node id
//!              root.token                  the root token, which the launcher's commands use
//!              balancer.token, ...         tokens that the registry has issued
//!              balancer-admin.token        the token of the balancers' admin API
//!              env                         shell variables for registryctl
//! ```

use std::{
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use flux::Code;
use flux_input::output::Replacement;
use flux_input::shell;
use flux_tls::issue::{Authority, CA_LIFETIME, IssueError, Overwrite, Request};
use hyper::Uri;

use crate::launcher::{access::Access, error::at, files::create_private_dir, spec::node_urls};
use crate::{Error, Kind, ProcessSpec};

/// The names of tokens. Each is stored in `NAME.token`.
pub(crate) const ROOT: &str = "root";
pub(crate) const BALANCER_ADMIN: &str = "balancer-admin";
pub(crate) const MONITORING: &str = "monitoring";
const BALANCER: &str = "balancer";
const BACKEND: &str = "backend";

/// The SDK's credentials. A process does not inherit them, because the user's shell may have those of any cluster.
pub const CLIENT_VARIABLES: [&str; 5] =
    ["REGISTRY_TOKEN", TOKEN_FILE_ENV, CA_FILE_ENV, "REGISTRY_CERT_FILE", "REGISTRY_KEY_FILE"];
const TOKEN_FILE_ENV: &str = "REGISTRY_TOKEN_FILE";
const CA_FILE_ENV: &str = "REGISTRY_CA_FILE";

/// Timeout of a call that creates a token. It allows for an election on a busy machine.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The directory of a cluster's credentials. It does not exist in an open cluster.
#[derive(Clone, Debug)]
pub struct Security {
    dir: PathBuf,
}

impl Security {
    /// Returns the credentials of the cluster in `dir`.
    pub fn of(dir: &Path) -> Security {
        Security { dir: dir.join("security") }
    }

    /// Returns the directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the path of the CA certificate.
    pub fn ca_file(&self) -> PathBuf {
        self.dir.join("ca.pem")
    }

    /// Returns the path of the token `name`.
    pub fn token_file(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.token"))
    }

    pub(crate) fn env_file(&self) -> PathBuf {
        self.dir.join("env")
    }

    /// Returns whether these processes were set up by [`Security::secure`].
    pub fn covers(&self, specs: &[ProcessSpec]) -> bool {
        let root = self.token_file(ROOT);
        specs.iter().flat_map(|spec| &spec.argv).any(|arg| Path::new(arg) == root)
    }

    /// Returns the CA and the token `name`. A file that does not exist is left out.
    pub fn access(&self, name: &str) -> Result<Access, Error> {
        let (mut access, ca, token) = (Access::default(), self.ca_file(), self.token_file(name));
        if ca.exists() {
            access.trust(&ca).map_err(at(&ca))?;
        }
        if token.exists() {
            access.present(&token).map_err(at(&token))?;
        }
        Ok(access)
    }

    /// Returns the CA and the root token.
    pub fn root(&self) -> Result<Access, Error> {
        self.access(ROOT)
    }

    /// Creates the CA and the local tokens if they are missing, and applies them to every process.
    pub fn secure(&self, specs: &mut [ProcessSpec]) -> Result<(), Error> {
        create_private_dir(&self.dir).map_err(at(&self.dir))?;
        if !self.ca_file().exists() {
            Authority::create(&self.dir, CA_LIFETIME).map_err(|error| self.cannot_issue(error))?;
        }
        for file in [ROOT, BALANCER_ADMIN].map(|name| self.token_file(name)) {
            if !file.exists() {
                random_token().and_then(|token| write_private(&file, &token)).map_err(at(&file))?;
            }
        }
        specs.iter_mut().try_for_each(|spec| self.apply(spec))?;
        let variables = [
            ("REGISTRY_ENDPOINTS", node_urls(specs).join(",")),
            (CA_FILE_ENV, text(&self.ca_file())),
            (TOKEN_FILE_ENV, text(&self.token_file(ROOT))),
        ];
        let exports = variables.map(|(name, value)| format!("export {name}={}", shell::word(&value)));
        let script = format!("unset REGISTRY_TOKEN\n{}", exports.join("\n"));
        write_private(&self.env_file(), &script).map_err(at(self.env_file()))
    }

    /// Makes one process use TLS and its token. A node gets a new certificate, so a stored cluster never has an expired
    /// one.
    pub fn apply(&self, spec: &mut ProcessSpec) -> Result<(), Error> {
        let token = match &mut spec.kind {
            Kind::Node { id, rest, grpc, peer } => {
                let uri = rest.parse::<Uri>().unwrap_or_default();
                let mut hosts = ["localhost", "127.0.0.1"].map(String::from).to_vec();
                hosts.extend(uri.host().filter(|host| *host != "127.0.0.1").map(String::from));
                let request = Request { hosts, node_id: Some(*id), ..Request::new(format!("node-{id}")) };
                let issued = Authority::open(&self.dir)
                    .and_then(|authority| authority.issue(&request)?.write(&self.dir, Overwrite::Replace));
                let files = issued.map_err(|error| self.cannot_issue(error))?;
                for url in [rest, grpc, peer] {
                    *url = to_https(url);
                }
                spec.set_flag("--tls-cert", &text(&files.cert));
                spec.set_flag("--tls-key", &text(&files.key));
                spec.set_flag("--tls-ca", &text(&self.ca_file()));
                spec.set_flag("--root-token-file", &text(&self.token_file(ROOT)));
                return Ok(());
            }
            Kind::Balancer { .. } => {
                spec.set_flag("--admin-token-file", &text(&self.token_file(BALANCER_ADMIN)));
                BALANCER
            }
            Kind::Backend { .. } => BACKEND,
        };
        if let Some(urls) = spec.flag("--registry").map(to_https) {
            spec.set_flag("--registry", &urls);
        }
        spec.env.insert(CA_FILE_ENV.into(), text(&self.ca_file()));
        spec.env.insert(TOKEN_FILE_ENV.into(), text(&self.token_file(token)));
        Ok(())
    }

    /// Creates the tokens of the balancers, of the backends of `service`, and of Prometheus.
    pub(crate) async fn create_tokens(&self, nodes: &[String], service: &str) -> Result<(), Error> {
        for (name, grant) in
            [(BALANCER, "balance"), (BACKEND, &format!("register:{service}")), (MONITORING, "read")]
        {
            self.create_token(nodes, name, &[grant]).await?;
        }
        Ok(())
    }

    /// Creates the token `name` in the registry at `nodes` and stores it, unless its file already has a valid token.
    pub async fn create_token(&self, nodes: &[String], name: &str, grants: &[&str]) -> Result<(), Error> {
        let file = self.token_file(name);
        let client = |access: Access| access.client(nodes).name("cluster").call_timeout(CALL_TIMEOUT).build();
        let (root, stored) = (self.root()?, self.access(name)?);
        let created = async {
            if file.exists() {
                match client(stored)?.whoami().await {
                    Err(error) if error.code() == Code::Unauthenticated => (),
                    valid => return valid.map(|_| None),
                }
            }
            let root = client(root)?;
            let deadline = tokio::time::Instant::now() + CALL_TIMEOUT;
            loop {
                // The name may be taken by a token whose secret is lost, also after an attempt with an unknown outcome.
                let attempt = async {
                    root.revoke_token(name).await?;
                    root.create_token(name, grants.iter().copied(), None).await
                };
                match attempt.await {
                    Err(error) if error.is_retryable() && tokio::time::Instant::now() < deadline => {
                        tokio::time::sleep(Duration::from_millis(100)).await;
                    }
                    created => return created.map(|answer| Some(answer.value.secret)),
                }
            }
        };
        let secret: Result<Option<String>, flux::Error> = Box::pin(created).await;
        let failed =
            |error| io::Error::other(format!("the registry did not create the token {name}: {error}"));
        let written = secret.map_err(failed).and_then(|secret| match secret {
            Some(secret) => write_private(&file, &secret),
            None => Ok(()),
        });
        written.map_err(at(&file))
    }

    fn cannot_issue(&self, error: IssueError) -> Error {
        at(&self.dir)(io::Error::other(error))
    }
}

fn to_https(urls: &str) -> String {
    urls.replace("http://", "https://")
}

fn text(path: &Path) -> String {
    path.display().to_string()
}

/// Returns 256 random bits in hexadecimal.
fn random_token() -> io::Result<String> {
    let mut bytes = [0_u8; 32];
    getrandom::fill(&mut bytes).map_err(|error| io::Error::other(error.to_string()))?;
    Ok(hex::encode(bytes))
}

/// Atomically replaces `file` with `line`, readable only by its owner.
fn write_private(file: &Path, line: &str) -> io::Result<()> {
    Replacement::prepare(file, 0o600)?.commit(format!("{line}\n").as_bytes())
}
