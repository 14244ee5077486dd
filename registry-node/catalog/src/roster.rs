//! The replicated list of the participants in deploy barriers: balancers, and clients that balance for themselves.

use std::collections::BTreeMap;

use compact_str::CompactString;

use super::{
    hash::{chain, item_hash, tag, with_identity},
    types::ServiceName,
};

/// Maximum number of participants. The leader looks at each of them to evaluate a barrier.
pub const PARTICIPANTS_MAX: usize = 4_096;

/// A member of the roster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Participant {
    /// The name shown to operators.
    pub name: String,
    /// The only service that the participant sends requests to. `None` means any service.
    pub service: Option<ServiceName>,
    /// The catalog revision at its latest join.
    pub revision: u64,
    /// The roster version that its latest join created.
    pub version: u64,
    /// The authenticated identity of its latest join. Empty if there was none.
    pub owner: CompactString,
}

impl Participant {
    /// Returns whether `identity` may act for the participant. One that joined without authentication has no owner.
    pub fn belongs_to(&self, identity: &str) -> bool {
        self.owner.is_empty() || self.owner == identity
    }
}

/// The participants by id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Roster {
    participants: BTreeMap<String, Participant>,
    version: u64,
    /// Wrapping sum of the hashes of `participants`, maintained incrementally.
    hash: u64,
}

impl Roster {
    /// Returns the number of changes so far. A change of the roster does not create a catalog revision.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Returns the participant with this id.
    pub fn get(&self, id: &str) -> Option<&Participant> {
        self.participants.get(id)
    }

    /// Iterates over the participants in id order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&String, &Participant)> {
        self.participants.iter()
    }

    /// Adds or replaces a participant at catalog revision `revision`. Returns false if the roster is full.
    pub(crate) fn join(
        &mut self,
        id: &str,
        name: &str,
        service: Option<ServiceName>,
        owner: &str,
        revision: u64,
    ) -> bool {
        if self.participants.len() >= PARTICIPANTS_MAX && self.get(id).is_none() {
            return false;
        }
        self.version += 1;
        let (name, owner) = (name.to_owned(), owner.into());
        self.insert(id, Participant { name, service, revision, version: self.version, owner });
        true
    }

    /// Removes a participant and returns whether it was on the roster.
    pub(crate) fn leave(&mut self, id: &str) -> bool {
        let found = self.remove(id);
        self.version += u64::from(found);
        found
    }

    /// Stores a participant without changing the version.
    pub(crate) fn insert(&mut self, id: &str, participant: Participant) {
        self.remove(id);
        self.hash = self.hash.wrapping_add(participant_hash(id, &participant));
        self.participants.insert(id.to_owned(), participant);
    }

    /// Restores the version from a snapshot.
    pub(crate) fn set_version(&mut self, version: u64) {
        self.version = version;
    }

    /// Returns this part of the catalog hash, which is 0 until the first join.
    pub(crate) fn hash(&self) -> u64 {
        match self.version {
            0 => self.hash,
            version => self.hash.wrapping_add(chain(&[tag::ROSTER_VERSION, version])),
        }
    }

    fn remove(&mut self, id: &str) -> bool {
        let Some(participant) = self.participants.remove(id) else { return false };
        self.hash = self.hash.wrapping_sub(participant_hash(id, &participant));
        true
    }
}

fn participant_hash(id: &str, participant: &Participant) -> u64 {
    let Participant { name, service, revision, version, owner } = participant;
    let fields = (id, name, service.as_ref().map(ServiceName::as_str), revision, version);
    with_identity(item_hash(tag::PARTICIPANT, &fields), owner)
}
