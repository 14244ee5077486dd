//! The flags of `snapshot restore`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

use super::selection::{Kind, Selector};

#[derive(Clone, Debug, Default, Args)]
pub struct Restore {
    /// Backup file, pipe, or - for standard input.
    pub(super) file: PathBuf,
    /// Add the records that the cluster lacks, and leave existing ones unchanged. Running services keep their versions and
    /// keep serving, and removed routes stay removed. Use this to resume an interrupted restore.
    #[arg(long, conflicts_with = "replace")]
    pub(super) keep: bool,
    /// Make the instances, settings, routes and pauses match the file, and remove those that are not in it. Running
    /// versions, access policies, stops, certificates and keys stay, and removed routes stay removed, unless --revert names
    /// them. The instances of `run` always stay.
    #[arg(long)]
    pub(super) replace: bool,
    /// Confirm that --replace may overwrite and remove records.
    #[arg(long, requires = "replace")]
    pub(super) yes: bool,
    /// Restore only these records, such as keys:app/ or routes:web. May be repeated. KIND is instances, settings, shares,
    /// routes, versions, pauses, placements, certificates, hosts, tokens or keys. A name that ends with * or / is a prefix.
    /// The selected keys come back even if they were deleted. Without --replace, this implies --keep.
    #[arg(long, value_name = "KIND[:NAME_OR_PREFIX]")]
    pub(super) only: Vec<Selector>,
    /// Restore these kinds of records even if that changes what is running, and overwrite the cluster's. Separate them with
    /// commas. `removed-routes` only brings back the routes that were removed.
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
    RemovedRoutes,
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

    /// Returns whether `--only` is absent, or selects the record.
    pub(super) fn selects(&self, kind: Kind, name: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|selector| selector.matches(kind, name))
    }

    /// Returns whether `--only` is absent, or selects some records of this kind.
    pub(super) fn selects_some(&self, kind: Kind) -> bool {
        self.only.is_empty() || self.only.iter().any(|selector| selector.kind == kind)
    }

    /// Returns whether `--revert` names this kind of change, or one that includes it. Nothing else may widen access.
    pub(super) fn names(&self, kind: Revert) -> bool {
        self.revert.contains(&kind)
            || (kind == Revert::Routes && self.names(Revert::Policies))
            || (kind == Revert::RemovedRoutes && self.names(Revert::Routes))
    }

    /// Returns whether `--revert` or `--replace` asks for this kind of change.
    pub(super) fn reverts(&self, kind: Revert) -> bool {
        self.names(kind) || (self.replace && matches!(kind, Revert::Shares | Revert::Pauses | Revert::Routes))
    }
}
