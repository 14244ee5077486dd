//! Everything that the catalog needs only for the data that earlier releases have stored.
//!
//! This module reads the earlier layouts and converts the state when the feature level rises. `replay` names the rules
//! by which the entries of a lower level are applied. The frozen structs are in `codec` and `snapshot`, because the current
//! layouts and the catalog hash are made of them too.

mod holds;
mod host_drains;
mod replay;

use registry_envelope::{self as envelope, Kind};
use serde::de::DeserializeOwned;

pub use self::holds::is_leftover_hold;
pub(crate) use self::replay::Rule;
use crate::{
    Catalog, Event, Outcome, Proposal, Provenance,
    codec::{self, ForeignV4, OutcomeV3, OutcomeV4, ProposalV3, ProposalV4},
    fold_name, hash,
};

/// The first byte of a row of the table `deploys` in bincode.
const DEPLOYS_BINCODE: u8 = 1;

/// Decodes a proposal of any version. Version 3 appends the identity and the guard, and version 4 the foreign part of the
/// spec. Later versions only add variants.
pub fn decode_proposal(bytes: &[u8]) -> Result<Proposal, envelope::Error> {
    let proposal = match codec::open(bytes, Kind::COMMAND)? {
        (..3, payload) => {
            let base = ProposalV3 { base: envelope::decode(payload)?, identity: "", guard: None };
            ProposalV4 { base, foreign: None }
        }
        (3, payload) => ProposalV4 { base: envelope::decode(payload)?, foreign: None },
        (_, payload) => envelope::decode(payload)?,
    };
    proposal.try_into().map_err(codec::invalid)
}

/// Like [`decode_proposal`], for an outcome.
pub fn decode_outcome(bytes: &[u8]) -> Result<Outcome, envelope::Error> {
    let OutcomeV4 { base: OutcomeV3 { base, identity }, foreign } = match codec::open(bytes, Kind::OUTCOME)? {
        (..3, payload) => {
            OutcomeV4 { base: OutcomeV3 { base: envelope::decode(payload)?, identity: "" }, foreign: None }
        }
        (3, payload) => OutcomeV4 { base: envelope::decode(payload)?, foreign: None },
        (_, payload) => envelope::decode(payload)?,
    };
    base.into_outcome(identity, foreign.map(ForeignV4::into_foreign)).map_err(codec::invalid)
}

/// Reads a row of the table `deploys` in bincode, which lacks the fields that [`flux_records::json_only`] marks.
pub(crate) fn deploy_row<T: DeserializeOwned>(row: &[u8]) -> Option<T> {
    envelope::decode(row.strip_prefix(&[DEPLOYS_BINCODE])?).ok()
}

impl Catalog {
    /// Returns the hash that the header of a snapshot of `version` has. In version 1, it covers only the revision and the
    /// records.
    pub(crate) fn hash_in_snapshot(&self, version: u16) -> u64 {
        match version {
            1 => hash::mix(hash::mix(self.revision).wrapping_add(self.records_hash)),
            _ => self.hash(),
        }
    }

    /// Raises the feature level to at least `level`, and converts the state for the rules that begin.
    pub fn raise_level(&mut self, level: u32, cause: &Provenance) -> Vec<Event> {
        let before = self.feature_level;
        self.feature_level = before.max(level);
        let begins = |rule: Rule| before < rule.level() && rule.level() <= level;
        if begins(Rule::ServiceRevisions) {
            self.start_service_revisions();
        }
        if begins(Rule::HostDrains) { self.convert_host_drains(cause) } else { Vec::new() }
    }

    /// Gives every name the catalog's revision.
    fn start_service_revisions(&mut self) {
        for service in self.services.keys() {
            self.revisions.set(&fold_name(service.as_str()), self.revision);
        }
        self.revisions.set_absent(self.revision);
    }
}
