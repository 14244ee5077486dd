//! Combines the file, the environment and the flags into a validated setup, and implements `registry-node check`.

mod file;
mod open_ports;
mod passing;
#[cfg(test)]
mod tests;
mod warnings;

use std::{
    ffi::OsString,
    io::{self, Write},
    process::ExitCode,
    sync::Arc,
};

use clap::Parser;
use flux_config::input_file::Streams;
use flux_tls::Reloading;
use registry_core::config::{Config, Tls};

use crate::{
    cli::{Args, CheckArgs},
    exit_code::{EX_CONFIG, EX_USAGE},
    renewal,
};

/// An invalid setting, or an unusable file that a setting names.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    message: String,
    /// 64 if only the command line and the environment are at fault, and otherwise 78.
    pub exit_code: u8,
    /// Whether the cause may end without an operator, so that a restart can succeed.
    pub is_passing: bool,
}

/// Everything that a node needs in order to start, except its data directory.
#[derive(Debug)]
pub struct Setup {
    /// The settings in effect.
    pub args: Args,
    /// The configuration that they describe, with its certificates loaded.
    pub config: Config,
}

impl Setup {
    /// Reads and validates the configuration file, the certificates and the root token. Changes nothing.
    pub fn load(given: &Args, streams: Streams) -> Result<Self, Error> {
        Self::read(given, streams, |_| None)
    }

    /// Like [`Setup::load`], but first renews the node's certificate if that is due.
    pub fn load_for_start(given: &Args) -> Result<Self, Error> {
        Self::read(given, Streams::Allow, renewal::at_start)
    }

    /// `prepare` runs before the certificates are read. Its result is added to their error.
    fn read(given: &Args, streams: Streams, prepare: fn(&Args) -> Option<String>) -> Result<Self, Error> {
        let (args, file) = file::apply(given, streams).map_err(|message| Error {
            message,
            exit_code: EX_CONFIG,
            is_passing: false,
        })?;
        let fail = |exit_code, error: &dyn std::error::Error| Error {
            message: file.attribute(&error.to_string()),
            exit_code,
            is_passing: false,
        };
        let usage = if given.config.is_some() { EX_CONFIG } else { EX_USAGE };
        let mut config = args.clone().check().map_err(|error| fail(usage, &error))?;
        let security = &args.security;
        if let Some((files, client_mode)) = security.tls_files(args.id).zip(security.client_mode()) {
            let advice = prepare(&args).unwrap_or_default();
            // Decide first: the condition could end just after the failure.
            let is_passing = passing::affects_tls(&files);
            let certificates = Reloading::load(files);
            let certificates = certificates.map_err(|error| Error {
                message: format!("{error}{advice}"),
                exit_code: EX_CONFIG,
                is_passing,
            })?;
            config.tls = Some(Arc::new(Tls { certificates, client_mode, peer_mode: security.peer_mode() }));
        }
        open_ports::check(&args).map_err(|error| fail(EX_CONFIG, &error))?;
        let is_passing = passing::affects_access(&security.access());
        security.access().check().map_err(|error| Error { is_passing, ..fail(EX_CONFIG, &error) })?;
        Ok(Self { args, config })
    }

    /// Describes the settings that are valid but unsafe, or probably unintended.
    pub fn warnings(&self) -> Vec<String> {
        warnings::of(&self.args, &self.config)
    }
}

/// Returns the keys whose values differ.
pub fn changed_keys(old: &Args, new: &Args) -> Vec<String> {
    let differs = |id: &str| old.sources.values(id) != new.sources.values(id);
    let changed = file::settings().into_iter().filter(|arg| differs(arg.get_id().as_str()));
    changed.map(|arg| file::key(file::flag(&arg))).collect()
}

/// Runs `registry-node check`.
pub fn check(CheckArgs { file, flags }: &CheckArgs) -> ExitCode {
    let mut config = OsString::from("--config=");
    config.push(file);
    let given = Args::parse_from(["registry-node".into(), config].into_iter().chain(flags.iter().cloned()));
    flux_runtime::log_to_stderr(given.log_format);
    match Setup::load(&given, Streams::Allow) {
        Ok(setup) => {
            for warning in setup.warnings() {
                eprintln!("warning: {warning}");
            }
            // A closed pipe does not make the file invalid.
            let _ = write!(io::stdout(), "# {} is valid\n{}", file.display(), to_yaml(&setup.args));
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("registry-node: {error}");
            ExitCode::from(error.exit_code)
        }
    }
}

/// Writes every setting that has a value, defaults included, in the syntax of the file.
fn to_yaml(args: &Args) -> String {
    let quote = |value: &OsString| {
        let text = value.to_string_lossy();
        let is_plain = text == "true" || text == "false" || text.parse::<u64>().is_ok();
        if is_plain { text.into_owned() } else { serde_json::Value::from(text).to_string() }
    };
    let line = |arg: &clap::Arg| {
        let values: Vec<String> = args.sources.values(arg.get_id().as_str()).iter().map(quote).collect();
        let value = if file::is_list(arg) { format!("[{}]", values.join(", ")) } else { values.concat() };
        (!values.is_empty()).then(|| format!("{}: {value}\n", file::key(file::flag(arg))))
    };
    file::settings().iter().filter_map(line).collect()
}
