//! Finds the records that share an address, and decides which of them are superseded.
//!
//! A process that crashes leaves its record behind until the lease expires. If another process takes the address, the
//! old record passes its health check again. Two rules keep such a record out of rotation:
//!
//! - Of the records of one service with the same URL, only the newest counts.
//! - Any other record that was refusing connections when a newer one took its host and port is out for one TTL.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::endpoint_state::{AgeRank, EndpointState, Superseded, Verdict};

/// A new process may pass the old record's health check before it registers. So a refusal still counts for this long.
const REFUSAL_MEMORY: Duration = Duration::from_secs(5);

/// A process may register several services before it listens. So the refusals of a record that has never been up do not
/// count for this long after it registers.
const STARTUP_GRACE: Duration = Duration::from_secs(2);

/// A host, in its canonical spelling, and a port.
type Socket = (String, u16);

type RankedId = (AgeRank, Arc<str>);

/// A service at one URL. At most one record per place gets traffic.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    socket: Socket,
    service: Arc<str>,
    base_path: String,
}

impl Place {
    /// Returns the place of `member`, or `None` if its URL is invalid.
    pub fn of(member: &EndpointState) -> Option<Place> {
        let address = &member.endpoint.address;
        member.unusable.is_none().then(|| Place {
            socket: (canonical(&address.host), address.port),
            service: member.endpoint.service.clone(),
            base_path: address.base_path.clone(),
        })
    }
}

fn canonical(host: &str) -> String {
    match host.parse::<IpAddr>() {
        Ok(ip) => ip.to_canonical().to_string(),
        Err(_) => host.trim_end_matches('.').to_ascii_lowercase(),
    }
}

/// The ids of all records, by address.
#[derive(Default)]
pub struct Occupancy {
    /// The records of each place, oldest first. See [`EndpointState::age_rank`]. Most places have one record, for which
    /// a set would take ten times the memory.
    places: BTreeMap<Place, Vec<RankedId>>,
    /// The records that have refused a connection.
    refusing: BTreeMap<Socket, BTreeSet<String>>,
}

impl Occupancy {
    pub fn insert(&mut self, member: &EndpointState) {
        let Some(place) = Place::of(member) else { return };
        let records = self.places.entry(place).or_insert_with(|| Vec::with_capacity(1));
        let record = (member.age_rank(), member.endpoint.id.clone());
        if let Err(index) = records.binary_search(&record) {
            records.insert(index, record);
        }
        self.note_refusal(member);
    }

    pub fn remove(&mut self, member: &EndpointState) {
        let Some(place) = Place::of(member) else { return };
        let id = &member.record.id;
        if self.refusing.get_mut(&place.socket).is_some_and(|ids| ids.remove(id) && ids.is_empty()) {
            self.refusing.remove(&place.socket);
        }
        let Some(records) = self.places.get_mut(&place) else { return };
        if let Ok(index) = records.binary_search(&(member.age_rank(), member.endpoint.id.clone())) {
            records.remove(index);
        }
        if records.is_empty() {
            self.places.remove(&place);
        }
    }

    /// Remembers `member` if it has refused a connection.
    pub fn note_refusal(&mut self, member: &EndpointState) {
        if let Some(place) = member.refused_at.and_then(|_| Place::of(member)) {
            self.refusing.entry(place.socket).or_default().insert(member.record.id.clone());
        }
    }

    /// Returns and forgets the records that have refused a connection at the host and port of `place`.
    pub fn take_refusing(&mut self, place: &Place) -> BTreeSet<String> {
        self.refusing.remove(&place.socket).unwrap_or_default()
    }

    /// Returns the id of the newest record at `place`.
    pub fn newest(&self, place: &Place) -> Option<&Arc<str>> {
        self.places.get(place)?.last().map(|(_, id)| id)
    }

    /// Iterates over the ids of the records at `host` and `port`.
    pub fn at(&self, host: &str, port: u16) -> impl Iterator<Item = &Arc<str>> {
        let socket = (canonical(host), port);
        let first = Place { socket: socket.clone(), ..Place::default() };
        let places = self.places.range(first..).take_while(move |(place, _)| place.socket == socket);
        places.flat_map(|(_, records)| records).map(|(_, id)| id)
    }

    /// Iterates over the ids of the records on `host`.
    pub fn on_host(&self, host: &str) -> impl Iterator<Item = &Arc<str>> {
        let host = canonical(host);
        let first = Place { socket: (host.clone(), 0), ..Place::default() };
        let places = self.places.range(first..).take_while(move |(place, _)| place.socket.0 == host);
        places.flat_map(|(_, records)| records).map(|(_, id)| id)
    }
}

/// Applies the first rule. `newest` is the newest record at the place of `member`, and `is_here` tells whether an id
/// still has a record there.
///
/// After the newer record has left, the older one stays out until one TTL after it was superseded. Otherwise it would
/// send requests to a process that has just deregistered in order to stop.
pub fn within_service(
    member: &EndpointState,
    newest: &str,
    is_here: impl Fn(&str) -> bool,
    now: Instant,
) -> Option<Superseded> {
    let before = member.superseded.as_deref().cloned();
    if newest != member.record.id {
        let until = before.map_or(now + member.record.ttl(), |before| before.until);
        return Some(Superseded { by: newest.to_owned(), until, is_duplicate: true });
    }
    let is_over = |before: &Superseded| before.until <= now || (before.is_duplicate && is_here(&before.by));
    before.filter(|before| !is_over(before)).map(|before| Superseded { is_duplicate: false, ..before })
}

/// Applies the second rule to `member` when `newer` registers. `is_new_here` is false if the id of `newer` already had
/// this address.
pub fn across_services(
    member: &EndpointState,
    newer: &EndpointState,
    is_new_here: bool,
    now: Instant,
) -> Option<Superseded> {
    let refused_at = member.refused_at?;
    let was_refusing = member.verdict != Verdict::Up || (is_new_here && now < refused_at + REFUSAL_MEMORY);
    let is_starting = member.starting_since.is_some_and(|since| now < since + STARTUP_GRACE);
    let applies = was_refusing && !is_starting && member.superseded.is_none();
    (applies && member.age_rank() < newer.age_rank() && Place::of(member) != Place::of(newer)).then(|| {
        Superseded { by: newer.record.id.clone(), until: now + member.record.ttl(), is_duplicate: false }
    })
}
