//! The state that the steps of a restore share, and its messages.

use std::collections::BTreeSet;

use flux_client::Error;
use flux_records::wording::some_of;
use flux_session::{CliError, Session};
use serde_json::json;

use super::flags::Restore;
use super::listing::Listing;
use super::record::Record;
use super::rules::{Action, Rules};
use super::tally::Tally;

/// The size from which a request is sent, well below the registry's limit.
pub(super) const BATCH_BYTES: usize = 128 << 10;

/// The number of added and removed instances, and of changed keys, that a restore into a live cluster names.
const NAMED_MAX: u32 = 50;

pub(super) struct Job<'a, 's> {
    pub session: &'a mut Session<'s>,
    pub flags: &'a Restore,
    pub rules: Rules<'a>,
    pub revision: u64,
    /// Numbers of instances, as the registry reports them.
    pub restored: u32,
    pub kept: u32,
    pub removed: u32,
    pub tally: Tally,
    /// The policies of the restored routes.
    pub policies: BTreeSet<String>,
    /// The number of instances that were to be named.
    named: u32,
    /// The same for keys.
    named_keys: u32,
    /// The output of `--dry-run`.
    listing: Option<Listing>,
}

impl<'a, 's> Job<'a, 's> {
    pub fn begin(session: &'a mut Session<'s>, rules: Rules<'a>, revision: u64) -> Result<Self, CliError> {
        let (flags, columns) =
            (rules.flags, &[("action", 9), ("kind", 11), ("name", 24), ("detail", 24), ("reason", 0)]);
        let listing = flags.dry_run.then(|| Listing::begin(session, "records", columns)).transpose()?;
        Ok(Job {
            session,
            flags,
            rules,
            revision,
            restored: 0,
            kept: 0,
            removed: 0,
            tally: Tally::default(),
            policies: BTreeSet::new(),
            named: 0,
            named_keys: 0,
            listing,
        })
    }

    /// Tells the user what happens to a record. A dry run lists all of them.
    pub fn report(&mut self, record: &Record, action: &Action) -> Result<(), CliError> {
        let Record { kind, name, detail } = record;
        let (word, verb, reason) = match action {
            Action::Keep => ("keep", "keeping", ""),
            Action::Add => ("add", "restoring", ""),
            Action::Overwrite => ("overwrite", "reverting", ""),
            Action::Remove => ("remove", "removing", ""),
            Action::Skip(why) => ("skip", "skipped", why.as_str()),
            Action::Ignore => return Ok(()),
        };
        self.tally.add(kind, action);
        if let Some(listing) = &mut self.listing {
            let item =
                json!({"action": word, "kind": kind, "name": name, "detail": detail, "reason": reason});
            return listing.add(self.session, &item);
        }
        let is_routine = match (*kind, action) {
            ("instance", _) | ("host" | "placement" | "token", Action::Skip(_)) if self.flags.rebuilds => {
                true
            }
            ("version", Action::Add) if self.flags.rebuilds => detail.is_empty(),
            ("instance", Action::Add | Action::Remove) if self.flags.keep || self.flags.replace => {
                self.named += 1;
                self.named > NAMED_MAX
            }
            ("key", Action::Add | Action::Keep) => true,
            ("key", _) => {
                self.named_keys += 1;
                self.named_keys > NAMED_MAX
            }
            _ => reason.is_empty() && matches!(*kind, "instance" | "certificate" | "settings"),
        };
        // The message about a service's version covers its deploys, and the other two are bookkeeping.
        if *action != Action::Keep && !is_routine && !matches!(*kind, "deploy" | "cluster" | "removal") {
            let of = if matches!(*kind, "instance" | "certificate" | "host" | "token" | "key") {
                ""
            } else {
                " of"
            };
            let detail = if detail.is_empty() { String::new() } else { format!(" ({detail})") };
            let colon = if reason.is_empty() { "" } else { ": " };
            self.session.log(&format!("{verb} the {kind}{of} {name}{detail}{colon}{reason}"));
        }
        Ok(())
    }

    /// Logs the result of a step, except in a dry run.
    pub fn log(&self, text: &str) {
        if !self.flags.dry_run {
            self.session.log(text);
        }
    }

    /// Describes a failure to restore `part`.
    pub fn failed(&self, part: &str, error: Error) -> CliError {
        CliError::Call { what: format!("restore failed at the {part}"), error, hint: self.resume_hint() }
    }

    pub fn resume_hint(&self) -> String {
        format!(
            "run the command again{}",
            if self.flags.replace || self.flags.rebuilds { "" } else { " with --keep" }
        )
    }

    pub fn finish(self) -> Result<(), CliError> {
        if self.flags.rebuilds {
            return Ok(());
        }
        if self.named_keys > NAMED_MAX {
            let more = self.named_keys - NAMED_MAX;
            self.log(&format!("{more} more keys were skipped, reverted or removed"));
        }
        if self.tally.skipped() > 0 && self.flags.only.is_empty() {
            self.log(
                "--revert applies to all records of its kind, unless --only KIND:NAME limits the restore",
            );
        }
        let Job { session, revision, restored, kept, removed, mut tally, policies, named, listing, .. } =
            self;
        if named > NAMED_MAX {
            session.log(&format!("{} more instances were added or removed", named - NAMED_MAX));
        }
        if !policies.is_empty() {
            session.log(&format!(
                "a backup has no policies: each balancer needs {} under `policies` in its balancer.yaml, or those routes \
                 give 503; `registryctl doctor` checks that",
                some_of(policies.iter())
            ));
        }
        if tally.has_restored("certificate") {
            session.log(
                "a backup has no sealing key: each balancer needs the acme.sealKeyFile that sealed these certificates; \
                 if it is lost, run `registryctl certs renew --all`",
            );
        }
        let instances = tally.of("instance");
        (instances.restored, instances.kept, instances.removed) = (restored, kept, removed);
        let summary = tally.format(revision, session.output.json);
        let Some(listing) = listing else { return session.print(&summary) };
        if session.output.json {
            listing.end_json(session, &summary)?;
        }
        session.log("this was a dry run, and nothing was changed");
        Ok(())
    }
}
