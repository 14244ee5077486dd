//! The files of the contexts.
//!
//! A context is a directory with the files `endpoints`, `members`, `token`, `ca.pem`, `cert.pem` and `key.pem`. All but the first are
//! optional. The file `current` beside the contexts names the one in use.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use flux_client::internal::{Sources, TokenSource};

use crate::CliError;
use crate::files::user_files::{self, write_file};
use crate::flags::values::is_name;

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

    pub(super) fn read(&self, name: &str) -> Result<(Vec<String>, Sources), CliError> {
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
        Ok((
            endpoints,
            Sources { token: file("token").map(TokenSource::File), ca_file: file("ca.pem"), certificate },
        ))
    }

    /// Stores copies of the credentials, and makes the context the current one.
    pub(super) fn write(&self, name: &str, endpoints: &[String], sources: &Sources) -> Result<(), CliError> {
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
        let files = [
            ("endpoints", None),
            ("members", None),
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

pub(super) fn no_context(name: &str) -> CliError {
    CliError::NotFound {
        what: format!("there is no context {name:?}"),
        hint: format!(
            "create it with `registryctl login {name} --endpoints URL --ca-file FILE --token-file FILE`; `registryctl contexts` lists the others"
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
