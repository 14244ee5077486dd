//! Fetches output through the registry, and remembers how far each supervisor has been read.

use std::collections::{BTreeMap, BTreeSet};

use flux_client::Error;
use flux_session::Session;
use futures_util::{StreamExt, TryStreamExt, stream};
use proto::registry::v1::{self as wire, LogEntry, LogSource};

/// The number of supervisors that are read at once.
const CALLS_MAX: usize = 16;
/// The most that one round takes from a supervisor. An intact one has less.
const ROUND_BYTES_MAX: usize = 128 << 20;
/// The number of positions above which those of absent supervisors are forgotten.
const POSITIONS_MAX: usize = 10_000;

pub(super) struct Reader {
    service: String,
    /// By the id of the source.
    positions: BTreeMap<String, u64>,
}

#[derive(Default)]
pub(super) struct Round {
    /// The new output, with its host.
    pub entries: Vec<(String, LogEntry)>,
    pub responded: BTreeSet<String>,
}

impl Reader {
    pub fn new(service: &str) -> Reader {
        Reader { service: service.to_owned(), positions: BTreeMap::new() }
    }

    /// Returns the hosts that run the service, or should.
    pub async fn hosts(&self, session: &Session<'_>) -> Result<BTreeSet<String>, Error> {
        let sources = self.sources(session).await?;
        let placements = Box::pin(session.client.placements(Some(&self.service))).await?.value;
        Ok(sources.into_iter().map(|it| it.host).chain(placements.into_iter().map(|it| it.host)).collect())
    }

    /// Reads what is new on the selected hosts. After an error, the next call reads the same again.
    pub async fn read(
        &mut self,
        session: &Session<'_>,
        selects: impl Fn(&str) -> bool,
    ) -> Result<Round, Error> {
        let mut sources = self.sources(session).await?;
        sources.retain(|source| selects(&source.host));
        let reads = stream::iter(&sources).map(|source| self.read_source(session, &source.id));
        let results: Vec<_> = reads.buffered(CALLS_MAX).try_collect().await?;
        if self.positions.len() > POSITIONS_MAX {
            self.positions.retain(|id, _| sources.iter().any(|source| source.id == *id));
        }
        let mut round = Round::default();
        for (source, result) in sources.into_iter().zip(results) {
            let Some((entries, next)) = result else { continue };
            self.positions.insert(source.id, next);
            round.entries.extend(entries.into_iter().map(|entry| (source.host.clone(), entry)));
            round.responded.insert(source.host);
        }
        Ok(round)
    }

    async fn sources(&self, session: &Session<'_>) -> Result<Vec<LogSource>, Error> {
        let mut request = wire::ListLogSourcesRequest::default();
        request.service.clone_from(&self.service);
        Ok(session.call(request).await?.value.sources)
    }

    /// Returns the output that a source had at its first page, and the position after it, unless it does not respond.
    async fn read_source(
        &self,
        session: &Session<'_>,
        id: &str,
    ) -> Result<Option<(Vec<LogEntry>, u64)>, Error> {
        let (known, mut request) = (self.positions.get(id).copied(), wire::ReadLogsRequest::default());
        (request.service, request.id, request.position) =
            (self.service.clone(), id.to_owned(), known.unwrap_or(0));
        let (mut entries, mut first_end, mut bytes) = (Vec::<LogEntry>::new(), None, 0);
        loop {
            let Some(page) = session.call(request.clone()).await?.value.page else { return Ok(None) };
            let (end, is_empty) = (*first_end.get_or_insert(page.end), page.entries.is_empty());
            for mut entry in page.entries {
                // What was dropped before the command began is not this reader's loss.
                if known.is_none() && entry.position <= end {
                    entry.lost_bytes = 0;
                }
                // Sorting by time must not reorder a host's lines, even if its clock was set back.
                entry.at_ms = entry.at_ms.max(entries.last().map_or(0, |last| last.at_ms));
                bytes += size_of::<LogEntry>() + entry.text.len();
                entries.push(entry);
            }
            if page.next >= end || is_empty || bytes >= ROUND_BYTES_MAX {
                return Ok(Some((entries, page.next)));
            }
            request.position = page.next;
        }
    }
}

/// Returns the address of the host that joined as `name`. Only an administrator can look it up.
pub(super) async fn address_of(session: &Session<'_>, name: &str) -> Option<String> {
    let hosts = session.call(wire::ListHostsRequest::default()).await.ok()?.value.hosts;
    hosts.into_iter().find(|host| host.name == name).map(|host| host.address)
}
