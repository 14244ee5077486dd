//! The flags that every command takes.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

use crate::flags::credentials::CredentialFlags;
use crate::flags::{GLOBAL_FLAGS, values};

pub(crate) const CONTEXT: &str = "REGISTRY_CONTEXT";

#[derive(Debug, Args)]
#[allow(missing_docs, reason = "clap would put doc comments in the help")]
pub struct GlobalFlags {
    /// The URLs of the registry's nodes, separated by commas. One is enough, and more provide failover [default: the
    /// nodes that `login`, `init` or `join` has stored, otherwise http://127.0.0.1:8081].
    #[arg(long, global = true, env = "REGISTRY_ENDPOINTS", value_delimiter = ',')]
    #[arg(value_name = "URLS", help_heading = GLOBAL_FLAGS)]
    pub endpoints: Vec<String>,
    /// The output format. `json` prints one JSON value per line.
    #[arg(short, long, global = true, value_enum, ignore_case = true, default_value = "table")]
    #[arg(value_name = "FORMAT", help_heading = GLOBAL_FLAGS)]
    pub output: Format,
    /// How long each call to the registry may take, from 1s to 1h. The default grows up to 30s if a node is slow. A change
    /// of the cluster's members is allowed at least 35s.
    #[arg(long = "timeout", alias = "timeout-s", global = true, default_value = "5s")]
    #[arg(value_name = "DURATION", value_parser = values::seconds::<3_600>, help_heading = GLOBAL_FLAGS)]
    pub timeout_s: u64,
    #[command(flatten)]
    pub credentials: CredentialFlags,
    #[command(flatten)]
    pub place: Place,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
#[allow(missing_docs, reason = "clap would put doc comments in the help")]
pub enum Format {
    Table,
    Json,
}

/// The global flags that choose stored settings.
#[derive(Debug, Args)]
pub struct Place {
    /// Use this context, which `registryctl login` has stored [default: the current one].
    #[arg(long, global = true, env = CONTEXT, help_heading = GLOBAL_FLAGS, value_name = "NAME")]
    pub(crate) context: Option<String>,
    /// Read and write the host's files below this directory instead of /. Nothing is started or stopped there.
    #[arg(long, global = true, help_heading = GLOBAL_FLAGS, value_name = "DIR")]
    pub root: Option<PathBuf>,
}
