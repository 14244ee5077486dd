//! The flags of `snapshot restore`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

#[derive(Debug, Default, Args)]
pub(crate) struct Restore {
    /// Backup file, pipe, or - for standard input.
    pub(super) file: PathBuf,
    /// Add the records that the cluster lacks, and leave existing ones unchanged. Running services keep their versions and
    /// keep serving, and removed routes stay removed. Use this to resume an interrupted restore.
    #[arg(long, conflicts_with = "replace")]
    pub(super) keep: bool,
    /// Make the instances, settings, routes and pauses match the file, and remove those that are not in it. Running
    /// versions, access policies, certificates and keys stay, unless --revert names them. The instances of `run` always stay.
    #[arg(long)]
    pub(super) replace: bool,
    /// Confirm that --replace may overwrite and remove records.
    #[arg(long, requires = "replace")]
    pub(super) yes: bool,
    /// Restore these kinds of records even if that changes what is running. Separate them with commas.
    #[arg(long, value_name = "KINDS", value_delimiter = ',')]
    revert: Vec<Revert>,
    /// List what would happen to each record, and change nothing.
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Do not restore the tokens in the file. A cluster without authentication needs this.
    #[arg(long)]
    pub(super) skip_tokens: bool,
    /// Whether this is a step of `init --restore`, which has none of these flags.
    #[arg(skip)]
    pub(super) rebuilds: bool,
}

/// A change to a running cluster that the user must ask for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Revert {
    Versions,
    Shares,
    Pauses,
    Routes,
    Policies,
    Certificates,
    Hosts,
    Keys,
}

impl Restore {
    /// No host has outlived the registry, so the versions are the backup's.
    pub(super) fn for_rebuild() -> Restore {
        Restore { keep: true, revert: vec![Revert::Versions], rebuilds: true, ..Restore::default() }
    }

    /// Returns whether the flags ask for this kind of change.
    pub(super) fn reverts(&self, kind: Revert) -> bool {
        self.revert.contains(&kind)
            || match kind {
                Revert::Shares | Revert::Pauses => self.replace,
                Revert::Routes => self.replace || self.revert.contains(&Revert::Policies),
                Revert::Versions | Revert::Policies | Revert::Certificates | Revert::Hosts | Revert::Keys => {
                    false
                }
            }
    }
}
