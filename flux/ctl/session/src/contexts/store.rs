//! The files of the contexts.
//!
//! A context is a directory with the files `endpoints`, `members`, `ssh`, `token`, `ca.pem`, `cert.pem` and `key.pem`. All but the
//! first are optional. The file `current` beside the contexts names the one in use.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use flux_client::internal::{Sources, TokenSource};
use flux_input::command;

use crate::CliError;
use crate::files::user_files::{self, write_file};
use crate::flags::credentials::have_same_ca;
use crate::flags::values::is_name;
use crate::ssh::{self, Destinations};

/// The name of the first context that is given none.
pub(super) const DEFAULT_NAME: &str = "default";

/// What a context has.
pub struct Context {
    /// Its name.
    pub name: String,
    /// The URLs of the nodes.
    pub endpoints: Vec<String>,
    /// The token and the TLS files.
    pub credentials: Sources,
    /// It is empty unless `init --on` or `login --ssh` has made the context.
    pub destinations: Destinations,
}

impl Context {
    /// The CAs decide, because clusters on different private networks may have the same addresses.
    pub(super) fn has_cluster_of(&self, other: &Context) -> bool {
        match (&self.credentials.ca_file, &other.credentials.ca_file) {
            (Some(own), Some(theirs)) if theirs.is_file() => have_same_ca(own, theirs),
            _ => self.endpoints.iter().any(|own| other.endpoints.iter().any(|url| is_same(own, url))),
        }
    }
}

/// The user's directory of contexts.
pub(super) struct Store(pub(super) PathBuf);

impl Store {
    pub(super) fn find() -> Result<Store, CliError> {
        user_files::directory().map(Store).ok_or_else(|| CliError::Usage {
            what: "there is no directory for contexts".to_owned(),
            hint: "set HOME or XDG_CONFIG_HOME to an absolute path".to_owned(),
        })
    }

    pub(super) fn directory(&self, name: &str) -> PathBuf {
        self.0.join("contexts").join(name)
    }

    pub(super) fn current(&self) -> Option<String> {
        name(flux_input::file::text_lossy(&fs::read(self.0.join("current")).ok()?).trim()).ok()
    }

    /// Returns the contexts that can be read, in the order of their names.
    pub(super) fn all(&self) -> Vec<Context> {
        let entries = fs::read_dir(self.0.join("contexts")).into_iter().flatten().flatten();
        let mut all = Vec::from_iter(entries.filter_map(|entry| self.read(entry.file_name().to_str()?).ok()));
        all.sort_by(|one, other| one.name.cmp(&other.name));
        all
    }

    /// Returns the first of `default`, `default-2` and so on that no context has.
    pub(super) fn free_name(&self) -> String {
        let mut names = [DEFAULT_NAME.to_owned()]
            .into_iter()
            .chain((2..).map(|number| format!("{DEFAULT_NAME}-{number}")));
        names.find(|name| !self.directory(name).join("endpoints").exists()).expect("the names do not end")
    }

    pub(super) fn read(&self, name: &str) -> Result<Context, CliError> {
        let directory = self.directory(name);
        let text = match fs::read(directory.join("endpoints")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(no_context(name)),
            read => flux_input::file::text_lossy(&read.map_err(|error| self.failed(&error))?),
        };
        let urls = text.lines().map(|line| line.split('#').next().unwrap_or_default());
        let endpoints: Vec<String> = urls
            .flat_map(|line| line.split([',', ' ', '\t']))
            .filter(|url| !url.is_empty())
            .map(str::to_owned)
            .collect();
        if endpoints.is_empty() {
            return Err(no_context(name));
        }
        let file = |name: &str| Some(directory.join(name)).filter(|path| path.exists());
        let certificate = file("cert.pem").zip(file("key.pem"));
        let token = file("token").map(TokenSource::File);
        Ok(Context {
            name: name.to_owned(),
            endpoints,
            credentials: Sources { token, ca_file: file("ca.pem"), certificate, tunnel: None },
            destinations: file("ssh")
                .map(|path| self.read_destinations(&path))
                .transpose()?
                .unwrap_or_default(),
        })
    }

    fn read_destinations(&self, path: &Path) -> Result<Destinations, CliError> {
        let text = flux_input::file::text_lossy(&fs::read(path).map_err(|error| self.failed(&error))?);
        let mut destinations = Destinations::new();
        for (line, number) in text.lines().zip(1..) {
            let words = Vec::from_iter(line.split('#').next().unwrap_or_default().split_whitespace());
            let entry = match words[..] {
                [] => continue,
                [address, destination] => address.parse().ok().zip(ssh::destination(destination).ok()),
                _ => None,
            };
            let (address, destination) = entry.ok_or_else(|| CliError::Usage {
                what: format!("{}, line {number}, is invalid", path.display()),
                hint: "write a host's address and its SSH destination, as in `10.0.0.1 root@203.0.113.1`"
                    .to_owned(),
            })?;
            destinations.insert(address, destination);
        }
        Ok(destinations)
    }

    /// Stores copies of the credentials, and makes the context the current one.
    pub(super) fn write(&self, context: &Context) -> Result<(), CliError> {
        let Context { name, endpoints, credentials: sources, destinations } = context;
        let copy = |path: &Path| {
            let bytes = flux_input::file::read(path, 4, flux_input::file::Streams::Allow);
            bytes.map_err(|error| {
                CliError::Other(format!("cannot read {}: {error}", flux_tls::shown_path(path)))
            })
        };
        let token = match &sources.token {
            Some(TokenSource::Value(secret)) => Some(format!("{}\n", secret.0.trim()).into_bytes()),
            Some(TokenSource::File(path)) => Some(copy(path)?),
            None => None,
        };
        let (cert, key) = sources.certificate.clone().unzip();
        let [ca, cert, key] =
            [&sources.ca_file, &cert, &key].map(|path| path.as_deref().map(copy).transpose());
        // The endpoints go first and return last, so that an interruption cannot pair them with another cluster's token.
        let endpoints = Some(format!("{}\n", endpoints.join("\n")).into_bytes());
        let ssh: String =
            destinations.iter().map(|(address, destination)| format!("{address} {destination}\n")).collect();
        let files = [
            ("endpoints", None),
            ("members", None),
            ("ssh", (!ssh.is_empty()).then(|| ssh.into_bytes())),
            ("token", token),
            ("ca.pem", ca?),
            ("cert.pem", cert?),
            ("key.pem", key?),
            ("endpoints", endpoints),
        ];
        let directory = self.directory(name);
        let write = || {
            DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
            for (file, contents) in files {
                match contents {
                    Some(contents) => write_file(&directory.join(file), &contents)?,
                    None if directory.join(file).exists() => fs::remove_file(directory.join(file))?,
                    None => {}
                }
            }
            write_file(&self.0.join("current"), format!("{name}\n").as_bytes())
        };
        write().map_err(|error| self.failed(&error))
    }

    pub(super) fn remove(&self, name: &str) -> io::Result<()> {
        if self.current().as_deref() == Some(name) {
            fs::remove_file(self.0.join("current"))?;
        }
        fs::remove_dir_all(self.directory(name))
    }

    pub(super) fn failed(&self, error: &io::Error) -> CliError {
        CliError::Other(format!("cannot use the contexts in {}: {error}", self.0.display()))
    }
}

pub(super) fn is_same(one: &str, other: &str) -> bool {
    one.trim().trim_end_matches('/').eq_ignore_ascii_case(other.trim().trim_end_matches('/'))
}

pub(super) fn no_context(name: &str) -> CliError {
    CliError::NotFound {
        what: format!("there is no context {name:?}"),
        hint: format!(
            "create it with `{login}`; `registryctl contexts` lists the others",
            login = command!("registryctl login {} --endpoints URL --ca-file FILE --token-file FILE", name),
        ),
    }
}

pub(super) fn name(text: &str) -> Result<String, &'static str> {
    match text {
        _ if text.contains(':') => Err("this is the context's name; give the registry's URL in --endpoints"),
        _ if is_name(text) && text.len() <= 64 => Ok(text.to_owned()),
        _ => Err("use up to 64 letters, digits, '.', '_' and '-', and start with a letter or digit"),
    }
}
