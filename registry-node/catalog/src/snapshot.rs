//! The whole catalog outside memory: items in sealed chunks. The first is a header, which says what all must come to.

use std::{borrow::Cow, sync::Arc};

use registry_envelope::{self as envelope, Kind};
use serde::{Deserialize, Serialize};

use super::{
    Catalog,
    codec::{self, OutcomeV1, RecordV1},
    hash,
    sessions::Done,
    types::{Outcome, Record},
};

/// The version written, and the newest one read. Version 2 adds removed nodes, and its header's hash covers everything;
/// in version 1 it covers revision and records.
const VERSION: u16 = 2;

/// A chunk is closed when it reaches this size, its envelope included, unless a single item is larger: 16 of them
/// make a leaf of the store that stays in one file.
const CHUNK_BYTES: usize = 7 << 10;

/// Why chunks are not a snapshot of a catalog.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// A chunk cannot be read.
    #[error("chunk {chunk} of the snapshot")]
    Chunk {
        /// Which, from 0.
        chunk: usize,
        /// Why.
        source: envelope::Error,
    },
    /// The first chunk does not begin with the header, or a later one has another.
    #[error("snapshot has {found} headers where one at its start belongs")]
    Header {
        /// How many there are at the place in question.
        found: usize,
    },
    /// There is not as much as was written.
    #[error("snapshot says {said} {what}, {found} are there")]
    Count {
        /// Of what.
        what: &'static str,
        /// By the header.
        said: u64,
        /// By counting.
        found: u64,
    },
    /// All is there, and it is not what was written.
    #[error("snapshot says hash {said:#018x}, its records give {found:#018x}")]
    Hash {
        /// By the header.
        said: u64,
        /// By hashing.
        found: u64,
    },
}

impl Catalog {
    /// The whole catalog as sealed chunks of at most 7 KiB each (a larger item stands alone): first the header,
    /// then records by id, then what makes retries apply once, then removed nodes. Equal catalogs give equal
    /// chunks.
    pub fn to_chunks(&self) -> Vec<Vec<u8>> {
        let mut chunks = Chunks::default();
        chunks.push(&ItemV1::Header(HeaderV1::of(self)));
        for record in self.records() {
            chunks.push(&ItemV1::Record(Box::new(RecordV1::from(record.as_ref()))));
        }
        for (client, session) in self.sessions.iter() {
            let (client, used, forgotten) = (client.as_str(), session.used, session.forgotten);
            chunks.push(&ItemV1::Session { client: client.into(), used, forgotten });
            for (seq, done) in &session.outcomes {
                let (digest, outcome) = (done.digest, (&done.outcome).into());
                chunks.push(&ItemV1::Outcome { client: client.into(), seq: *seq, digest, outcome });
            }
        }
        let (floor, nodes) = self.retired.parts();
        if let Some((id, revision)) = floor {
            chunks.push(&ItemV1::RetiredFloor { id, revision });
        }
        for (id, revision) in nodes {
            chunks.push(&ItemV1::Retired { id, revision });
        }
        chunks.finish()
    }

    /// Rebuilds the catalog from the chunks of [`Catalog::to_chunks`], in their order. Nothing is believed that
    /// the header does not confirm: counts and hash. Reads every version that was ever written.
    pub fn from_chunks<B: AsRef<[u8]>>(chunks: impl IntoIterator<Item = B>) -> Result<Catalog, RestoreError> {
        let mut restoring = Restoring::default();
        for chunk in chunks {
            restoring.add(chunk.as_ref())?;
        }
        restoring.finish()
    }
}

/// A catalog that is rebuilt chunk by chunk, for whoever has other things to do in between.
#[derive(Default)]
pub struct Restoring {
    catalog: Catalog,
    /// What it must come to, and the version; none before the first chunk.
    header: Option<(u16, HeaderV1)>,
    /// How many there were so far.
    chunks: usize,
}

impl Restoring {
    /// Takes the next chunk. After an error the rest is of no use.
    pub fn add(&mut self, bytes: &[u8]) -> Result<(), RestoreError> {
        let Self { catalog, header, chunks } = self;
        let chunk = *chunks;
        *chunks += 1;
        let unreadable = |source| RestoreError::Chunk { chunk, source };
        let invalid = |error| unreadable(codec::invalid(error));
        let (version, items) = open_chunk(bytes).map_err(unreadable)?;
        for item in items {
            match item {
                ItemV1::Header(said) if header.is_none() => {
                    (catalog.revision, catalog.feature_level) = (said.revision, said.feature_level);
                    *header = Some((version, said));
                }
                ItemV1::Header(_) => return Err(RestoreError::Header { found: 2 }),
                _ if header.is_none() => return Err(RestoreError::Header { found: 0 }),
                ItemV1::Record(record) => {
                    catalog.put(Arc::new(Record::try_from(*record).map_err(invalid)?), None);
                }
                ItemV1::Session { client, used, forgotten } => {
                    catalog.sessions.insert(client.into(), used, forgotten);
                }
                ItemV1::Outcome { client, seq, digest, outcome } => {
                    let done = Done::new(digest, Outcome::try_from(outcome).map_err(invalid)?, None);
                    catalog.sessions.insert_outcome(&client, seq, done);
                }
                ItemV1::RetiredFloor { id, revision } => catalog.retired.set_floor((id, revision)),
                ItemV1::Retired { id, revision } => catalog.retired.note(id, revision),
            }
        }
        Ok(())
    }

    /// The catalog, once all chunks are there.
    pub fn finish(self) -> Result<Catalog, RestoreError> {
        let (version, header) = self.header.ok_or(RestoreError::Header { found: 0 })?;
        header.confirm(version, self.catalog)
    }
}

/// Items, packed.
#[derive(Default)]
struct Chunks {
    sealed: Vec<Vec<u8>>,
    /// Payload of the chunk under way: the items' own encodings, one after the other.
    open: Vec<u8>,
}

impl Chunks {
    fn push(&mut self, item: &ItemV1<'_>) {
        let item = envelope::encode(item);
        let capacity = CHUNK_BYTES - envelope::HEADER_BYTES;
        if !self.open.is_empty() && self.open.len() + item.len() + LENGTH_BYTES > capacity {
            self.close();
        }
        self.open.extend_from_slice(&(item.len() as u32).to_le_bytes());
        self.open.extend_from_slice(&item);
    }

    fn close(&mut self) {
        let payload = std::mem::take(&mut self.open);
        self.sealed.push(envelope::seal_bytes(Kind::RECORDS, VERSION, &payload));
    }

    fn finish(mut self) -> Vec<Vec<u8>> {
        self.close();
        self.sealed
    }
}

/// Each item of a chunk is preceded by its length.
const LENGTH_BYTES: usize = 4;

fn open_chunk(bytes: &[u8]) -> Result<(u16, Vec<ItemV1<'_>>), envelope::Error> {
    let (version, mut rest) = envelope::open(bytes, Kind::RECORDS)?;
    envelope::require_version(Kind::RECORDS, version, VERSION)?;
    let cut = || envelope::Error::Payload("an item is cut off".to_owned());
    let mut items = Vec::new();
    while !rest.is_empty() {
        let (length, after) = rest.split_first_chunk::<LENGTH_BYTES>().ok_or_else(cut)?;
        let (item, after) = after.split_at_checked(u32::from_le_bytes(*length) as usize).ok_or_else(cut)?;
        items.push(envelope::decode(item)?);
        rest = after;
    }
    Ok((version, items))
}

// ---- frozen: version 1, but for what says otherwise ----

#[derive(Serialize, Deserialize)]
enum ItemV1<'a> {
    Header(HeaderV1),
    #[serde(borrow)]
    Record(Box<RecordV1<'a>>),
    Session {
        #[serde(borrow)]
        client: Cow<'a, str>,
        used: u64,
        forgotten: u64,
    },
    Outcome {
        #[serde(borrow)]
        client: Cow<'a, str>,
        seq: u64,
        digest: u64,
        #[serde(borrow)]
        outcome: OutcomeV1<'a>,
    },
    /// Since version 2: every node id up to this one is spent.
    RetiredFloor {
        id: u64,
        revision: u64,
    },
    /// Since version 2.
    Retired {
        id: u64,
        revision: u64,
    },
}

#[derive(Serialize, Deserialize)]
struct HeaderV1 {
    revision: u64,
    feature_level: u32,
    hash: u64,
    records: u64,
    sessions: u64,
    outcomes: u64,
}

impl HeaderV1 {
    fn of(catalog: &Catalog) -> HeaderV1 {
        let outcomes = catalog.sessions.iter().map(|(_, session)| session.outcomes.len() as u64).sum();
        HeaderV1 {
            revision: catalog.revision,
            feature_level: catalog.feature_level,
            hash: catalog.hash(),
            records: catalog.len() as u64,
            sessions: catalog.sessions.iter().count() as u64,
            outcomes,
        }
    }

    /// The catalog that came of the items behind this header, if it is what was written. In version 1 the hash covers
    /// revision and records.
    fn confirm(self, version: u16, catalog: Catalog) -> Result<Catalog, RestoreError> {
        let found = HeaderV1::of(&catalog);
        check_count("records", self.records, found.records)?;
        check_count("clients", self.sessions, found.sessions)?;
        check_count("outcomes", self.outcomes, found.outcomes)?;
        let found = match version {
            1 => hash::mix(hash::mix(catalog.revision).wrapping_add(catalog.records_hash)),
            _ => found.hash,
        };
        if found != self.hash {
            return Err(RestoreError::Hash { said: self.hash, found });
        }
        Ok(catalog)
    }
}

fn check_count(what: &'static str, said: u64, found: u64) -> Result<(), RestoreError> {
    if said != found {
        return Err(RestoreError::Count { what, said, found });
    }
    Ok(())
}
