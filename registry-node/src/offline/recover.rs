//! Creates a new cluster from the data of one node, after a majority of the old cluster is permanently lost.
//!
//! The new store is built beside the old one, and the two are swapped atomically (renameat2(2) with RENAME_EXCHANGE).
//! After an interruption at any point, the directory holds either the complete old store or the complete new one:
//!
//! ```text
//! DIR                       the store                     old  old  NEW  NEW
//! DIR.recovering            with `unfinished` in it: new  -    new  -    -
//!                           without it: the old one       -    -    old  -
//! DIR.before-recover-N      the old one, kept             -    -    -    old
//! ```
//!
//! The new cluster has a new id, so no old node can join it and every watcher restarts from a snapshot. It
//! remembers the old id, so that the old cluster's clients may follow it. Revisions continue above any that the old cluster can have issued. They are the fencing tokens of registrations, and a reused
//! one would let a client deregister another client's instance.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::{DirBuilderExt, MetadataExt, fchown},
    path::{Path, PathBuf},
    process::ExitCode,
};

use flux_input::shell;
use flux_records::history::DataSource;
use registry_catalog::{FEATURE_LEVEL_MIN, Provenance, lineage::REVISION_GAP};
use registry_core::consensus::{Address, EntryId, Identity, NewCluster, StoreReport, force_new_cluster};
use registry_storage::{StoreKind, hold};
use rustix::fs::{CWD, Mode, OFlags, RenameFlags, renameat_with};
use uuid::Uuid;

use super::found;
use crate::{
    cli::RecoverArgs,
    exit_code::{EX_CONFIG, EX_IOERR, EX_USAGE},
};

/// A marker file in the new directory, removed after the swap.
const UNFINISHED: &str = "unfinished";

/// The recovery plan, computed before anything is changed.
#[derive(Debug)]
pub(super) struct Plan {
    /// The identity of the surviving node, read from its directory.
    survivor: Identity,
    id: u64,
    address: Address,
    last: EntryId,
    term: u64,
    revision: u64,
    instances: usize,
    beginning: registry_catalog::Catalog,
    lost: Vec<String>,
}

/// The steps of [`execute`], in order; a crash may come after any of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Marked,
    Built,
    Swapped,
    Finished,
    Kept,
}

pub(super) fn command(args: &RecoverArgs) -> ExitCode {
    let fail = |code: u8, what: String| {
        eprintln!("registry-node: {what}");
        ExitCode::from(code)
    };
    let dir = match args.dir.canonicalize() {
        Ok(dir) => dir,
        Err(error) => return fail(EX_USAGE, format!("cannot find {}: {error}", args.dir.display())),
    };
    match was_interrupted(&dir) {
        Ok(true) if !args.yes => {
            println!("An earlier recovery of {} was interrupted after it swapped the stores.", dir.display());
            println!("Nothing was changed. Pass --yes to finish it, which only renames the old store.");
            return ExitCode::from(EX_USAGE);
        }
        Ok(true) => {
            return match finish(&dir, &mut |_| Ok(())) {
                Ok(kept) => {
                    println!("Finished an earlier recovery. The old store is kept in {}.", kept.display());
                    ExitCode::SUCCESS
                }
                Err(error) => fail(EX_IOERR, format!("cannot finish an earlier recovery: {error}")),
            };
        }
        Ok(false) => {}
        Err(error) => return fail(EX_IOERR, format!("cannot read {}.recovering: {error}", dir.display())),
    }
    let found = match found(&dir) {
        Ok(found) => found,
        Err(code) => return code,
    };
    let plan = match Plan::of(&found.report, args.id) {
        Ok(plan) => plan,
        Err(why) => return fail(EX_CONFIG, format!("nothing was changed: {why}")),
    };
    println!("{}", plan.told(&dir));
    if !args.yes {
        println!("\nNothing was changed. Pass --yes to proceed.");
        return ExitCode::from(EX_USAGE);
    }
    let cluster_id = Uuid::new_v4().simple().to_string();
    match execute(&dir, &plan, found.log_store.unwrap_or_default(), &cluster_id, &mut |_| Ok(())) {
        Ok(kept) => {
            let id = plan.id;
            println!("\nDone: {} is node {id}, the only member of cluster {cluster_id}.", dir.display());
            println!("The old store is kept in {}.", kept.display());
            println!(
                "Start the node: registry-node --id {id} --dir {} ... (with its previous addresses)\n\
                 Then add nodes with empty directories: registry-node --id NEW --dir NEW_DIR --join HOST:PEER_PORT",
                shell::word(&dir.to_string_lossy())
            );
            ExitCode::SUCCESS
        }
        Err(error) => fail(EX_IOERR, format!("recovery was interrupted: {error}. Run the command again")),
    }
}

impl Plan {
    /// Builds the plan, or returns why recovery is impossible.
    pub(super) fn of(report: &StoreReport, id: Option<u64>) -> Result<Self, String> {
        let survivor = report.identity.clone().ok_or(
            "the directory has no node identity: it never belonged to a cluster, or the identity is damaged",
        )?;
        let (last, catalog) = match &report.catalog {
            Some((Some(last), catalog)) => (*last, catalog),
            Some((None, _)) => {
                return Err("the directory contains no log entries: there is nothing to recover".into());
            }
            None => {
                return Err(
                    "the snapshot is damaged or missing, and the log before it was purged. Run `registry-node inspect` for \
                     details, or with --log for the remaining entries"
                        .into(),
                );
            }
        };
        let address =
            report.members.iter().find(|peer| peer.id == survivor.node_id).map(|peer| peer.address.clone());
        let address = address.ok_or_else(|| {
            format!(
                "the log has no address for node {}: it was never a member of its cluster",
                survivor.node_id
            )
        })?;
        let id = id.unwrap_or(survivor.node_id);
        let term = report.vote.map_or(0, |vote| vote.term).max(report.last().map_or(0, |last| last.term));
        let revision = catalog.revision().saturating_add(REVISION_GAP);
        let mut beginning = catalog.clone();
        // The lost nodes may have reached this level, so its revisions and fencing tokens must skip ahead too.
        beginning
            .raise_level(FEATURE_LEVEL_MIN, &Provenance { by: "registry".into(), ..Provenance::default() });
        beginning.set_source(&DataSource { cluster_id: survivor.cluster_id.clone(), index: last.index + 1 });
        beginning.skip_to(revision);
        beginning.descend_from(&survivor.cluster_id);
        beginning.recover_keys((registry_core::sim_context::wall_ms() + 1) * 1_000);
        Ok(Self {
            lost: lost(report, last),
            survivor,
            id,
            address,
            last,
            term,
            revision,
            instances: catalog.len(),
            beginning,
        })
    }

    /// Describes the plan and the possible data loss for the operator.
    pub(super) fn told(&self, dir: &Path) -> String {
        let Self { survivor, id, last, revision, instances, .. } = self;
        let mut told = format!(
            "recover {}: node {} of cluster {}\n\nThis creates a cluster with a new id and node {id} as its only member, with all \
             {instances} instances\nas they are after entry {} (term {}) of the log. Revisions continue from {revision}.\n\nConsequences:\n",
            dir.display(),
            survivor.node_id,
            survivor.cluster_id,
            last.index,
            last.term,
        );
        for line in &self.lost {
            told.push_str(&format!("- {line}\n"));
        }
        if let Some(wait) = self.beginning.keys().recovery_wait() {
            told.push_str(&format!(
                "- Lost: all sessions and their locks. No lock is granted for {} s after the start, because clients may\n  \
                 still hold theirs. If they have all stopped, run `registryctl kv end-wait`.\n",
                wait.as_millis().div_ceil(1_000)
            ));
        }
        told.push_str(&format!(
            "- The other nodes can never join with their old directories. Proceed only if a majority of the nodes is\n  \
             permanently lost. Otherwise the old cluster keeps running beside the new one.\n- The old store is kept as {}.",
            beside(dir, "before-recover-N").display()
        ));
        told
    }
}

/// Lists the writes that may be lost, and the kept writes that may never have been acknowledged.
fn lost(report: &StoreReport, last: EntryId) -> Vec<String> {
    let mut lost = Vec::new();
    let known = report.certain().map(|certain| certain.index);
    match known {
        Some(known) if known >= last.index => {
            lost.push(format!("Kept: all entries up to {}, which are known to be committed.", last.index));
        }
        known => {
            let from = known.map_or(0, |known| known + 1);
            lost.push(format!(
                "Kept: entries {from} to {}, which are not known to be committed. Some may never have been\n  \
                 acknowledged, or their clients may have received an unknown outcome.",
                last.index
            ));
        }
    }
    let others: Vec<String> = report
        .members
        .iter()
        .filter(|peer| Some(peer.id) != report.identity.as_ref().map(|it| it.node_id))
        .map(|peer| peer.id.to_string())
        .collect();
    if !others.is_empty() {
        lost.push(format!(
            "Lost: any writes acknowledged by nodes {} without this node, after entry {}. Their number cannot be\n  \
             determined here. If other directories survive, run `registry-node inspect` on each, and recover the\n  \
             one whose last entry has the highest term, then the highest index.",
            others.join(", "),
            last.index
        ));
    }
    if report.catalog.as_ref().is_some_and(|(_, catalog)| !catalog.tokens().is_empty()) {
        lost.push(
            "Kept: the tokens. If a revocation was among the lost writes, that token is valid again. Check\n  \
             `registryctl token list` after the start."
                .to_owned(),
        );
    }
    if report.log.last().is_some_and(|logged| logged.entry_id.index > last.index) {
        lost.push(format!("Lost: the log after entry {}, because earlier data is damaged.", last.index));
    }
    for corruption in &report.corruptions {
        lost.push(format!("Damaged: {}: {}", corruption.location, corruption.what));
    }
    lost
}

/// Builds the new store, swaps it in and renames the old one. Calls `after` after each step. Returns the old store's
/// path.
pub(super) fn execute(
    dir: &Path,
    plan: &Plan,
    log_store: StoreKind,
    cluster_id: &str,
    after: &mut dyn FnMut(Step) -> io::Result<()>,
) -> io::Result<PathBuf> {
    let new = beside(dir, "recovering");
    discard(&new)?;
    fs::DirBuilder::new().mode(0o700).create(&new)?;
    File::create(new.join(UNFINISHED))?.sync_all()?;
    sync_dir(&new)?;
    sync_parent(&new)?;
    after(Step::Marked)?;

    let beginning = NewCluster {
        identity: Identity { cluster_id: cluster_id.into(), node_id: plan.id },
        address: plan.address.clone(),
        last: plan.last,
        term: plan.term,
        catalog: plan.beginning.clone(),
        log_store,
    };
    if let Err(error) = force_new_cluster(&new, &beginning) {
        let is_full = rustix::fs::statvfs(&new).is_ok_and(|disk| disk.f_bavail == 0);
        let _ = discard(&new); // the next run tries again
        return Err(match is_full {
            true => io::Error::other(format!(
                "{error}: the disk is full. Free space for a second copy of the data"
            )),
            false => error,
        });
    }
    hand_over(&new, dir, &fs::metadata(dir)?)?;
    after(Step::Built)?;

    // Lock the old store. A node started in the meantime would keep writing to it after the swap.
    let _held = hold(dir).map_err(|error| io::Error::other(error.to_string()))?;
    renameat_with(CWD, dir, CWD, &new, RenameFlags::EXCHANGE).map_err(|error| {
        io::Error::other(format!(
            "cannot swap {} and {}: {error}. If the directory is a mount point, or its file system has no atomic \
             exchange, copy it elsewhere, recover the copy, and move the result back",
            dir.display(),
            new.display()
        ))
    })?;
    sync_parent(dir)?;
    after(Step::Swapped)?;
    finish(dir, after)
}

/// Removes the marker file and renames the swapped-out old store to `DIR.before-recover-N`.
fn finish(dir: &Path, after: &mut dyn FnMut(Step) -> io::Result<()>) -> io::Result<PathBuf> {
    match fs::remove_file(dir.join(UNFINISHED)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => sync_dir(dir)?,
    }
    after(Step::Finished)?;
    let names = (1..).map(|number: u32| beside(dir, &format!("before-recover-{number}")));
    let kept = names.into_iter().find(|name| !name.exists()).ok_or(io::ErrorKind::AlreadyExists)?;
    fs::rename(beside(dir, "recovering"), &kept)?;
    sync_parent(dir)?;
    after(Step::Kept)?;
    Ok(kept)
}

/// Whether an earlier run was interrupted after it swapped the stores.
pub(super) fn was_interrupted(dir: &Path) -> io::Result<bool> {
    let beside = beside(dir, "recovering");
    match fs::read_dir(&beside) {
        // `discard` removes the marker last, so a non-empty directory without it is the old store.
        Ok(mut entries) => {
            Ok(entries.next().transpose()?.is_some() && !beside.join(UNFINISHED).try_exists()?)
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

/// Removes the unfinished directory of an earlier run. The marker file is removed last.
fn discard(new: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(new) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let path = entry?.path();
        if path.is_dir() {
            fs::remove_dir_all(&path)?;
        } else if !path.ends_with(UNFINISHED) {
            fs::remove_file(&path)?;
        }
    }
    fs::remove_dir_all(new)
}

/// Returns the sibling path `DIR.WHAT`.
pub(super) fn beside(dir: &Path, what: &str) -> PathBuf {
    let mut name = dir.file_name().unwrap_or_default().to_os_string();
    name.push(format!(".{what}"));
    dir.with_file_name(name)
}

/// Gives `new` and all below it the owner and permissions of the same path below `old`, and syncs them. A path that `old`
/// lacks gets the owner of its directory, which is `parent`. The node can then open a store that root has recovered.
fn hand_over(new: &Path, old: &Path, parent: &fs::Metadata) -> io::Result<()> {
    let file = File::from(rustix::fs::open(
        new,
        OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC,
        Mode::empty(),
    )?);
    let kind = file.metadata()?.file_type();
    let before = fs::symlink_metadata(old).ok().filter(|before| before.file_type() == kind);
    let owner = before.as_ref().unwrap_or(parent);
    if kind.is_dir() {
        for entry in fs::read_dir(new)? {
            let name = entry?.file_name();
            hand_over(&new.join(&name), &old.join(&name), owner)?;
        }
    }
    match fchown(&file, Some(owner.uid()), Some(owner.gid())) {
        // Only root can give a file away.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {}
        result => result?,
    }
    if let Some(before) = before {
        file.set_permissions(before.permissions())?;
    }
    file.sync_all()
}

fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

fn sync_parent(dir: &Path) -> io::Result<()> {
    dir.parent().map_or(Ok(()), sync_dir)
}
