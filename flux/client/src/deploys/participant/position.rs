//! What a participant acknowledges.

/// A point in the registry's log, with the revisions that it had there.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// The cluster. Revisions of different clusters are not comparable.
    pub cluster_id: String,
    /// The history position, which tells this point from one that a rollback has lost.
    pub history: String,
    /// The catalog revision.
    pub revision: u64,
    /// The revision of the settings.
    pub settings_revision: u64,
    /// The revision of the table `routes`, or 0 in the feed of one service.
    pub routes_revision: u64,
    /// The revision of the table `pauses`.
    pub pauses_revision: u64,
}
