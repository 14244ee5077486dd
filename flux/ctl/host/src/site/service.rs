//! One service of `flux.yaml`, whose keys become the flags of `install` and `service set`.

use std::path::PathBuf;

use clap::error::{ContextKind, ContextValue};
use flux_commands::service::declared::{Declared, ROUTE_FLAGS, SETTING_FLAGS};
use flux_config::yaml::{self, Entry, Node, Value};
use flux_routes::{RoutesFile, StoredRoute};
use flux_session::CliError;
use flux_session::files::dotenv::{self, Variable};

use super::keys::{self, Form};
use super::source::{self, Source, block, text, texts};
use crate::Parser;
use crate::installed::{Flag, flag_words, values};
use crate::remote::protocol::{Sent, VARIABLES_SOURCE};

/// The flags that `install` and `service set` both have, apart from those of routes.
pub(super) const CALL_FLAGS: [&str; 3] = ["internal", "tcp-port", "tcp-tag"];

/// The characters with which a command would need a shell to be split.
const SHELL_SYNTAX: [char; 13] = ['\'', '"', '\\', '`', '|', '&', ';', '<', '>', '(', ')', '*', '\n'];

/// It does not implement `Debug`, because it holds secrets.
pub(super) struct Service {
    pub name: String,
    /// The names of its hosts, or `all`.
    pub on: Vec<String>,
    pub upload: Option<PathBuf>,
    pub release_of: Option<String>,
    pub version: Option<String>,
    /// Those for `install`.
    pub flags: Vec<Flag>,
    pub route_flags: Vec<Flag>,
    pub declared: Declared,
    pub env_files: Vec<PathBuf>,
    /// The entries of `env`, if the service has that key or `env-file`. One without a value takes that of this process.
    env: Option<Vec<(String, Option<String>)>>,
    command: Vec<String>,
    engine_flags: Vec<String>,
}

impl Service {
    pub fn read(source: &Source, Entry { key: name, value, .. }: &Entry) -> Result<Service, CliError> {
        let entries = block(source, &["services", name], value)?;
        let mut service = Service {
            name: name.to_string(),
            on: Vec::new(),
            upload: None,
            release_of: None,
            version: None,
            flags: Vec::new(),
            route_flags: Vec::new(),
            declared: Declared::parse(name, Vec::new()).map_err(|error| refused(source, name, &error))?,
            env_files: Vec::new(),
            env: None,
            command: Vec::new(),
            engine_flags: Vec::new(),
        };
        let (mut settings, mut routes, mut shares_host) = (Vec::new(), Vec::new(), false);
        for Entry { key, value, .. } in entries {
            let path = &["services", name, key];
            let (one, several) = (|| text(source, path, value), || texts(source, path, value));
            match &**key {
                "on" => service.on = several()?.into_iter().flat_map(names).map(str::to_owned).collect(),
                "upload" => service.upload = Some(source.directory().join(one()?)),
                "release-of" => service.release_of = Some(one()?.to_owned()),
                "version" => service.version = Some(one()?.to_owned()),
                "command" => service.command = words(source, path, value)?,
                "engine-flags" => service.engine_flags = words(source, path, value)?,
                "env" => service.env = Some(pairs(source, path, value)?),
                "env-file" => {
                    service.env_files =
                        several()?.into_iter().map(|file| source.directory().join(file)).collect();
                    service.env.get_or_insert_default();
                }
                "routes" => {
                    routes.extend(routes_in(RoutesFile::of_node(name, value), |it| source.problem(path, it))?)
                }
                "routes-file" => {
                    let file = source.directory().join(one()?);
                    let text =
                        source::read_text(&file).map_err(|error| source.error(path, error.explain(&[]).1))?;
                    routes
                        .extend(routes_in(RoutesFile::parse(name, &text), |it| source::located(&file, it))?);
                }
                "share-host" => shares_host = switch(source, path, value)?,
                "internal" => {
                    let is_internal = switch(source, path, value)?;
                    settings.push(format!("--internal={is_internal}"));
                    service.flags.extend(is_internal.then(|| (key.to_string(), None)));
                }
                key => {
                    let flags = flags_of(source, path, value)?;
                    if ROUTE_FLAGS.contains(&key) {
                        service.route_flags.extend(flags);
                        continue;
                    }
                    if SETTING_FLAGS.contains(&key) {
                        settings.push(format!("--{key}={}", one()?));
                    }
                    if !SETTING_FLAGS.contains(&key) || CALL_FLAGS.contains(&key) {
                        service.flags.extend(flags);
                    }
                }
            }
        }
        if service.on.is_empty() {
            // A further host would otherwise get an empty database.
            if service.has("tcp-port") || entries.iter().any(|entry| &*entry.key == "on") {
                return Err(service.error(
                    source,
                    "on",
                    "name the hosts of this service in `on`, or write `on: all`",
                ));
            }
            service.on.push("all".to_owned());
        }
        settings.extend(service.route_flags.iter().flat_map(flag_words));
        service.declared = Declared::parse(name, settings).map_err(|error| refused(source, name, &error))?;
        let short = service.declared.short_routes();
        routes.extend(short.map_err(|error| service.error(source, "route", error.explain(&[]).1))?);
        (service.declared.routes, service.declared.shares_host) = (routes, shares_host);
        Ok(service)
    }

    /// Checks the flags of `install`, as far as this machine knows them.
    pub fn check(&self, source: &Source, parser: Parser) -> Result<(), CliError> {
        if !self.has("image") && self.command.is_empty() {
            return Err(self.error(source, "command", "a service needs a command or an image"));
        }
        if !self.has("image") && !self.engine_flags.is_empty() {
            return Err(self.error(source, "engine-flags", "only a service with an image has engine-flags"));
        }
        if let Some(flaw) =
            self.version.as_deref().and_then(|version| flux_client::check_version(version).err())
        {
            return Err(self.error(source, "version", format!("invalid version: {flaw}")));
        }
        parser(&install_words(&self.name, &self.flags, &self.command()))
            .map_err(|it| refused(source, &self.name, &it))?;
        Ok(())
    }

    /// Creates an error about one of its keys.
    pub fn error(&self, source: &Source, key: &str, message: impl std::fmt::Display) -> CliError {
        source.error(&["services", &self.name, key], format!("{}: {message}", self.name))
    }

    pub fn has(&self, flag: &str) -> bool {
        self.flags.iter().any(|(own, _)| own == flag)
    }

    pub fn uses(&self) -> impl Iterator<Item = &str> {
        values(&self.flags, "uses").flat_map(names)
    }

    /// Returns the words that follow `--` in its `install`.
    pub fn command(&self) -> Vec<String> {
        let separator = (self.has("image") && !self.command.is_empty()).then(|| "--".to_owned());
        self.engine_flags.iter().cloned().chain(separator).chain(self.command.iter().cloned()).collect()
    }

    /// Returns whether it cannot start without a version.
    pub fn needs_version(&self) -> bool {
        let texts = self.flags.iter().filter_map(|(_, value)| value.as_ref()).chain(&self.command);
        self.upload.is_some() || texts.into_iter().any(|text| text.contains("{version}"))
    }

    /// Reads its variables. Returns `None` if the file leaves them as they are.
    pub fn variables(&self, source: &Source) -> Result<Option<Sent>, CliError> {
        let Some(env) = &self.env else { return Ok(None) };
        let (mut sent, mut all) = (Sent::default(), dotenv::ByName::new());
        for path in &self.env_files {
            let found = dotenv::read(path, &all).map_err(|error| {
                self.error(source, "env-file", format!("cannot use {}: {error}", path.display()))
            })?;
            if found.is_empty() {
                sent.empty_file = Some(path.display().to_string());
            }
            all.extend(found);
        }
        for (name, value) in env {
            // A mistyped entry may contain its secret.
            if !dotenv::is_name(name) {
                return Err(self.error(source, "env", "an entry has an invalid name; write NAME: VALUE"));
            }
            let invalid = |flaw: &str| {
                source.error(&["services", &self.name, "env", name], format!("the variable {name} {flaw}"))
            };
            let variable = match value {
                Some(value) => Variable::of_text(name, value, &all).map_err(invalid)?,
                None => {
                    let value =
                        std::env::var(name).map_err(|_| invalid("has no value, and is not exported here"))?;
                    Variable { name: name.clone(), value, ..Variable::default() }
                }
            };
            all.insert(name.clone(), variable);
        }
        let sourced = |variable| Variable { comment: VARIABLES_SOURCE.to_owned(), ..variable };
        sent.variables = all.into_values().map(sourced).collect();
        Ok(Some(sent))
    }
}

pub(super) fn install_words<'a>(
    service: &str,
    flags: impl IntoIterator<Item = &'a Flag>,
    command: &[String],
) -> Vec<String> {
    let start = ["install".to_owned(), service.to_owned()];
    start
        .into_iter()
        .chain(flags.into_iter().flat_map(flag_words))
        .chain(["--".to_owned()])
        .chain(command.to_vec())
        .collect()
}

fn names(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|name| !name.is_empty())
}

fn switch(source: &Source, path: &[&str; 3], node: &Node) -> Result<bool, CliError> {
    yaml::boolean(text(source, path, node)?)
        .map_err(|flaw| source.error(path, format!("{}: {flaw}", path[2])))
}

/// Converts a key that is a flag.
fn flags_of(source: &Source, path: &[&str; 3], node: &Node) -> Result<Vec<Flag>, CliError> {
    let [_, service, key] = *path;
    let with_value = |value: &str| (key.to_owned(), Some(value.to_owned()));
    Ok(match keys::form(key) {
        Some(Form::Switch) => Vec::from_iter(switch(source, path, node)?.then(|| (key.to_owned(), None))),
        Some(Form::One) => vec![with_value(text(source, path, node)?)],
        Some(Form::Several) if key == "meta" && matches!(*node.value, Value::Map(_)) => {
            let entries = pairs(source, path, node)?.into_iter();
            entries
                .map(|(name, value)| with_value(&format!("{name}={}", value.unwrap_or_default())))
                .collect()
        }
        Some(Form::Several) => texts(source, path, node)?.into_iter().map(with_value).collect(),
        None => {
            let remedy = match keys::likely(key) {
                Some(likely) => format!("did you mean {likely}?"),
                None => "the keys are the flags of `registryctl install` and `service set`".to_owned(),
            };
            return Err(source.error(path, format!("{service}: unknown key {key:?}; {remedy}")));
        }
    })
}

/// Reads a command. One text may stand for its words, unless it would need a shell.
fn words(source: &Source, path: &[&str; 3], node: &Node) -> Result<Vec<String>, CliError> {
    match &*node.value {
        Value::Scalar { text, .. } if text.trim_end().contains(SHELL_SYNTAX) => {
            let message =
                format!("{} has shell syntax; write a list of words, such as [sh, -c, 'a && b']", path[2]);
            Err(source.error(path, message))
        }
        Value::Scalar { text, .. } => Ok(text.split_whitespace().map(str::to_owned).collect()),
        _ => Ok(texts(source, path, node)?.into_iter().map(str::to_owned).collect()),
    }
}

/// Reads a block of names and values, or a list of `NAME=VALUE` and `NAME`.
fn pairs(source: &Source, path: &[&str; 3], node: &Node) -> Result<Vec<(String, Option<String>)>, CliError> {
    let Value::Map(entries) = &*node.value else {
        let pair = |word: &str| match word.split_once('=') {
            Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
            None => (word.to_owned(), None),
        };
        return Ok(texts(source, path, node)?.into_iter().map(pair).collect());
    };
    let pair = |Entry { key, value, .. }: &Entry| {
        Ok((key.to_string(), Some(text(source, &[&path[..], &[key]].concat(), value)?.to_owned())))
    };
    entries.iter().map(pair).collect()
}

fn routes_in(
    file: Result<RoutesFile, yaml::Problem>,
    locate: impl Fn(&yaml::Problem) -> CliError,
) -> Result<impl Iterator<Item = StoredRoute>, CliError> {
    Ok(file.map_err(|problem| locate(&problem))?.routes.into_iter().map(|(_, given)| given.route))
}

/// Puts the parser's error at the line of the flag that it is about.
fn refused(source: &Source, service: &str, error: &clap::Error) -> CliError {
    let flag = match error.get(ContextKind::InvalidArg) {
        Some(ContextValue::String(flag)) => flag.trim_start_matches('-').split([' ', '=', '[']).next(),
        _ => None,
    };
    let text = error.to_string();
    let first = Vec::from_iter(text.split("\n\n").next().unwrap_or_default().split_whitespace().skip(1));
    source.error(&["services", service, flag.unwrap_or_default()], format!("{service}: {}", first.join(" ")))
}
