//! The replay rules: each way in which a feature level has changed the effect of a command.
//!
//! No node serves below [`FEATURE_LEVEL_MIN`](crate::FEATURE_LEVEL_MIN), but a stored log can have entries from any level. A
//! node that replays them must reach the same state and hash as the node that first applied them.

use crate::{
    Catalog,
    tables::{JOBS_LEVEL, Table},
};

/// A rule that the catalog follows from a feature level on.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Rule {
    /// A maintenance outlasts a registration and an expiry.
    LastingMaintenance,
    /// Each service has its own revision.
    ServiceRevisions,
    /// A guarded registration is refused if it conflicts with another service.
    Conflicts,
    /// A check's new output is stored without a change of health.
    CheckOutput,
    /// A change of the shares remembers the previous ones.
    PreviousShares,
    /// `min_ready` counts only the versions that have a share.
    BudgetByShares,
    /// A row of the table `deploys` can be JSON.
    JsonDeployRows,
    /// A row of the table `deploys` that cannot be decoded is refused.
    CheckedDeployRows,
    /// The catalog counts its proposals and leaderships.
    Lineage,
    /// The catalog applies the drains of hosts.
    HostDrains,
    /// An operator's orders belong to the slots of supervisors, in the table `orders`.
    Slots,
    /// An instance can be retiring.
    Retirement,
    /// The table `jobs` exists.
    Jobs,
}

impl Rule {
    /// Returns the feature level that has introduced the rule.
    pub(super) fn level(self) -> u32 {
        match self {
            Rule::LastingMaintenance => 1,
            Rule::ServiceRevisions => 3,
            Rule::Conflicts | Rule::CheckOutput | Rule::PreviousShares | Rule::BudgetByShares => 4,
            Rule::JsonDeployRows => 5,
            Rule::CheckedDeployRows | Rule::Lineage => 8,
            Rule::HostDrains => 9,
            Rule::Slots | Rule::Retirement => 10,
            Rule::Jobs => JOBS_LEVEL,
        }
    }
}

impl Catalog {
    /// Returns whether `rule` applies. It always does, except while the entries of a lower level are replayed.
    pub(crate) fn follows(&self, rule: Rule) -> bool {
        self.feature_level >= rule.level()
    }

    /// Returns whether every member knows `table`, so that it may appear in a snapshot and in the hash.
    pub(crate) fn has_table(&self, table: Table) -> bool {
        match table {
            Table::Orders => self.follows(Rule::Slots),
            Table::Jobs => self.follows(Rule::Jobs),
            _ => true,
        }
    }
}
