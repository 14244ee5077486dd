//! The history positions that clients hold: issuing them, checking them, and raising the alarm about a lost one.
//!
//! A client gets a position as the opaque text `CLUSTER.POSITION`. It is read after the data that it comes with, so if
//! the history includes the position, it includes that data.

use std::time::Duration;

use failpoints::Bug;
use registry_catalog::{
    Catalog, Command, Invalid, Outcome,
    lineage::{LineageCommand, Position, REVISION_GAP, Relation},
    tables::Table,
};
use registry_deploys::barriers::{Acknowledgement, Extension};
use tokio::time::Instant;

use crate::{
    access::Need,
    consensus,
    leader::{log_rollback, rollback_command},
    registry::{Answer, Caller, Consistency, Core, Error, Registry},
};

/// How long a call waits for this node to catch up with its client.
pub(in crate::registry) const WATCH_CATCH_UP: Duration = Duration::from_secs(2);

/// Says where a client's revision is from.
#[derive(Clone, Copy, Debug, Default)]
pub struct Source<'a> {
    /// The cluster's id.
    pub cluster_id: &'a str,
    /// The history position that came with the revision. `None` if the client knows no positions, and empty if it has
    /// none yet.
    pub history: Option<&'a str>,
}

/// The history positions that came with the revisions of an acknowledgement. Each may be empty.
#[derive(Clone, Debug, Default)]
pub struct Histories {
    /// That of the feed, or of the catalog revision.
    pub feed: String,
    /// Those of the tables that have a feed of their own.
    pub tables: Vec<(Table, String)>,
    /// Positions that the participant has held before.
    pub earlier: Vec<String>,
}

/// What the cluster's history says about a client's position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::registry) enum Standing {
    /// It is part of the history, or the client has no position of this cluster.
    Valid,
    /// It is too old to be checked.
    Forgotten,
    /// A rollback has lost it.
    Lost(Position),
}

/// Reads a client's position. Returns `None` if `text` is empty or belongs to another cluster than `cluster_id`.
pub(in crate::registry) fn parse_history(text: &str, cluster_id: &str) -> Result<Option<Position>, Invalid> {
    if text.is_empty() {
        return Ok(None);
    }
    let parsed = text.rsplit_once('.').and_then(|(of, position)| Some((of, Position::parse(position)?)));
    let invalid =
        || Invalid::new("history", "is not a history position; send it as a response gave it, or omit it");
    parsed.map(|(of, position)| (of == cluster_id).then_some(position)).ok_or_else(invalid)
}

impl Core {
    /// Returns the current position as a client gets it.
    pub(in crate::registry) fn history(&self) -> String {
        self.history_text(self.watchable.read(|catalog| catalog.lineage().position()))
    }

    pub(in crate::registry) fn history_text(&self, position: Option<Position>) -> String {
        position.map(|position| format!("{}.{position}", self.consensus.cluster_id())).unwrap_or_default()
    }

    pub(in crate::registry) fn position_in(&self, text: &str) -> Result<Option<Position>, Error> {
        Ok(parse_history(text, &self.consensus.cluster_id())?)
    }

    /// Checks a client's position. This needs a leader with a quorum only if the position is ahead of this node.
    pub(in crate::registry) async fn standing(&self, position: Option<Position>) -> Result<Standing, Error> {
        let Some(position) = position else { return Ok(Standing::Valid) };
        let relation = |catalog: &Catalog| catalog.lineage().relation(position);
        if self.is_ahead(|catalog| relation(catalog) == Relation::Ahead).await? {
            return Ok(Standing::Lost(position));
        }
        Ok(match self.watchable.read(relation) {
            Relation::Included => Standing::Valid,
            Relation::Forgotten => Standing::Forgotten,
            Relation::Ahead | Relation::Lost => Standing::Lost(position),
        })
    }

    /// Returns whether the cluster cannot vouch for the client's position `text`, so that the client needs a reset.
    pub(in crate::registry) async fn lacks_history(&self, text: &str) -> Result<bool, Error> {
        Ok(self.standing(self.position_in(text)?).await? != Standing::Valid)
    }

    /// Returns whether a client `is_ahead` even after this node has applied everything that is committed.
    pub(in crate::registry) async fn is_ahead(
        &self,
        is_ahead: impl Fn(&Catalog) -> bool,
    ) -> Result<bool, Error> {
        if !self.watchable.read(&is_ahead) {
            return Ok(false);
        }
        match self.consensus.wait_for_read_index(Instant::now() + WATCH_CATCH_UP).await {
            Ok(()) => Ok(self.watchable.read(&is_ahead)),
            Err(_) if !self.watchable.read(&is_ahead) => Ok(false),
            Err(error) => {
                let why = format!("the client is ahead of this node, which cannot catch up: {error}");
                Err(consensus::Error::NotReady { why }.into())
            }
        }
    }
}

impl Registry {
    /// Ends the rollback alarm, and returns whether it was raised.
    pub async fn clear_alarm(&self, caller: Caller) -> Result<Answer<bool>, Error> {
        let core = self.authorize("clear_alarm", Need::Admin)?;
        let effect = self.propose(core, Command::Lineage(LineageCommand::ClearAlarm), caller).await?;
        Ok(core.answer_at(effect.revision, effect.outcome == Outcome::Lineage { changed: true }))
    }

    /// Sets each acknowledged revision of a lost history to 0, which confirms nothing, and records the rollback. The caller
    /// must own the participant.
    pub(in crate::registry) async fn discount_lost(
        &self,
        core: &Core,
        ack: &mut Acknowledgement,
        extension: Option<&mut Extension>,
        histories: &Histories,
    ) -> Result<(), Error> {
        // A participant that sends no position has only its revision to show. A far later one can only be a mistake.
        let is_later =
            |catalog: &Catalog| (1..REVISION_GAP).contains(&ack.revision.saturating_sub(catalog.revision()));
        if extension.is_some() && histories.feed.is_empty() && core.is_ahead(is_later).await? {
            self.record_rollback(core, &ack.id, None).await?;
        }
        let mut revisions =
            vec![(&mut ack.revision, &*histories.feed), (&mut ack.settings_revision, &*histories.feed)];
        for (table, revision) in extension.into_iter().flat_map(|extension| &mut extension.tables) {
            let own = histories.tables.iter().find(|(of, history)| of == table && !history.is_empty());
            revisions.push((revision, own.map_or(&histories.feed, |(_, history)| history)));
        }
        for history in &histories.earlier {
            self.check_witness(core, &ack.id, history).await?;
        }
        for (revision, history) in revisions {
            let is_lost = self.check_witness(core, &ack.id, history).await?;
            // Every feed has a reset at the revision that follows a recorded rollback.
            let floor =
                core.watchable.read(|catalog| catalog.lineage().rollback().map_or(0, |it| it.revision));
            if (is_lost || *revision < floor) && !failpoints::is(Bug::LostAckCounts) {
                *revision = 0;
            }
        }
        Ok(())
    }

    /// Returns whether the position `history` of participant `id` is lost, and if so records the rollback.
    async fn check_witness(&self, core: &Core, id: &str, history: &str) -> Result<bool, Error> {
        let Standing::Lost(position) = core.standing(core.position_in(history)?).await? else {
            return Ok(false);
        };
        self.record_rollback(core, id, Some(position.leadership)).await.map(|()| true)
    }

    /// Does nothing unless participant `id` is on the roster and its evidence is new.
    async fn record_rollback(&self, core: &Core, id: &str, leadership: Option<u64>) -> Result<(), Error> {
        if !core.watchable.read(|catalog| catalog.lineage().is_new_evidence(leadership)) {
            return Ok(());
        }
        let name = core.read_fresh(|catalog| Some(catalog.roster().get(id)?.name.clone())).await?.value;
        let Some(witness) = name.map(|name| format!("the balancer {name}")) else { return Ok(()) };
        let why = "a participant has seen writes that the registry lacks".to_owned();
        let caller = Caller { by: "registry".to_owned(), why, origin: None, repeats: true };
        let effect = self.propose(core, rollback_command(leadership, &witness), caller).await?;
        log_rollback(&effect.outcome, &witness);
        core.fresh(Consistency::Stale, effect.revision).await
    }
}
