//! The replicated list of the participants in deploy barriers: balancers, and clients that balance for themselves.
//!
//! An entry is a process. A balancer's entry also has a place, so that a later process can take over from it.

use std::collections::BTreeMap;

use compact_str::CompactString;

use super::{
    hash::{chain, item_hash, tag, with_identity},
    types::{
        ServiceName,
        presence::{Moment, Phase, Place, Presence},
    },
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
    /// `None` for a client, and for a balancer that joined below feature level 9.
    pub presence: Option<Presence>,
}

impl Participant {
    /// Returns whether `identity` may act for the participant. One that joined without authentication has no owner.
    pub fn belongs_to(&self, identity: &str) -> bool {
        self.owner.is_empty() || self.owner == identity
    }

    /// Returns the recorded phase. Without a record, it is [`Phase::Serving`].
    pub fn phase(&self) -> Phase {
        self.presence.as_ref().map_or(Phase::Serving, |presence| presence.phase)
    }

    /// Returns whether it is the balancer of the host with its name.
    pub fn is_of_host(&self) -> bool {
        self.presence.as_ref().is_some_and(|presence| presence.place == Place::Host)
    }

    /// Returns whether `other` is a balancer at the place of this one.
    pub fn has_place_of(&self, other: &Participant) -> bool {
        if self.name != other.name || other.service.is_some() {
            return false;
        }
        match (&self.presence, &other.presence) {
            (Some(own), Some(theirs)) => own.place == theirs.place,
            (_, None) => self.is_of_host(),
            (None, _) => false,
        }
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

    /// Adds or replaces a participant, which has the next version. Returns false if the roster is full.
    pub(crate) fn join(&mut self, id: &str, participant: Participant) -> bool {
        if self.participants.len() >= PARTICIPANTS_MAX && self.get(id).is_none() {
            return false;
        }
        self.version += 1;
        let is_replaced =
            |other: &Participant| other.phase() == Phase::Stopped && participant.has_place_of(other);
        let replaced =
            Vec::from_iter(self.iter().filter(|(_, other)| is_replaced(other)).map(|it| it.0.clone()));
        for id in replaced {
            self.remove(&id);
        }
        self.insert(id, participant);
        true
    }

    /// Records the phase of a balancer. Returns false if it has left, or has joined again since `version`.
    pub(crate) fn set_phase(&mut self, id: &str, version: u64, phase: Phase, since: Moment) -> bool {
        let Some(mut participant) = self.get(id).filter(|it| it.version == version).cloned() else {
            return false;
        };
        // A stop is final, although the leader may not have seen it yet.
        if participant.phase() == phase || participant.phase() == Phase::Stopped {
            return true;
        }
        let Some(presence) = &mut participant.presence else { return false };
        presence.phase = phase;
        presence.since = since;
        self.version += 1;
        self.remove(id);
        // After an upgrade in place, the other process stands for the place.
        if phase != Phase::Stopped || !self.participants.values().any(|other| participant.has_place_of(other))
        {
            self.insert(id, participant);
        }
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
    let Participant { name, service, revision, version, owner, presence } = participant;
    let fields = (id, name, service.as_ref().map(ServiceName::as_str), revision, version);
    let presence = presence.as_ref().map_or(0, |presence| item_hash(tag::PRESENCE, &(id, presence)));
    with_identity(item_hash(tag::PARTICIPANT, &fields), owner).wrapping_add(presence)
}
