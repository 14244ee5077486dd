//! The recent output of each copy, in bounded memory. It is masked when it is read, so that recording is cheap.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use base64::prelude::{BASE64_STANDARD, Engine};
use flux_session::output::unix_ms;
use memchr::{memchr, memrchr};
use proto::registry::v1::{LogEntry, LogPage};

use super::excerpt::{SEARCHED_LINES, excerpt};
use super::secrets::Secrets;
use crate::state::inheritance;

/// The output that is kept of each copy. The second limit matters only if its writes average less than 32 bytes.
pub(super) const KEPT_BYTES: usize = 256 << 10;
const KEPT_CHUNKS_MAX: usize = 8_192;
/// The limits for all copies that have ended. The copy that ended first is forgotten first.
pub(super) const ENDED_MAX: usize = 32;
const ENDED_BYTES_MAX: usize = 1 << 20;
/// The rest of a longer line is not kept.
pub(super) const LINE_BYTES_MAX: usize = 16 << 10;
/// `PIPE_BUF`: the largest write that the kernel does not mix with those of other processes.
const PIECE_BYTES: usize = 4_096;
/// The size of an entry as JSON, without its texts.
const ENTRY_BYTES: usize = 128;
/// The maximum length of each line that shows why a copy has failed.
const LAST_LINE_BYTES_MAX: usize = 1_000;
/// Ends a line whose rest is missing.
const CUT: &str = " [cut]";

/// The copy that output comes from.
pub(crate) struct Origin {
    pub name: String,
    pub version: String,
    pub secrets: Secrets,
}

#[derive(Clone, Copy)]
pub(super) enum Stream {
    Output,
    Error,
}

/// Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Store(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    copies: BTreeMap<u64, Tail>,
    source: Option<u64>,
    last_id: u64,
    ended: VecDeque<u64>,
    /// The number of bytes that all copies have recorded.
    end: u64,
}

struct Tail {
    origin: Arc<Origin>,
    chunks: VecDeque<Chunk>,
    bytes: usize,
    /// The unfinished line of each stream.
    open: [Vec<u8>; 2],
    written_ms: u64,
}

/// Whole lines, or the start of one. No secret spans two chunks.
#[derive(Clone)]
struct Chunk {
    position: u64,
    at_ms: u64,
    data: Arc<[u8]>,
}

impl Store {
    /// Returns the id under which readers remember their position.
    pub fn source(&self) -> u64 {
        *self.lock().source.get_or_insert_with(|| fastrand::u64(..))
    }

    pub fn save(&self) -> inheritance::Output {
        let (source, state) = (self.source(), self.lock());
        let tails = state.copies.iter().map(|(id, tail)| (*id, tail.save())).collect();
        inheritance::Output { source, end: state.end, tails }
    }

    /// The copies that are not `running` count as ended.
    pub fn restore(saved: &inheritance::Output, running: &[u64]) -> Store {
        let store = Store(Arc::new(Mutex::new(State {
            copies: saved.tails.iter().map(|(id, tail)| (*id, Tail::restore(tail))).collect(),
            source: Some(saved.source),
            last_id: saved.tails.keys().copied().max().unwrap_or(0),
            ended: VecDeque::new(),
            end: saved.end,
        })));
        saved.tails.keys().filter(|id| !running.contains(id)).for_each(|id| store.close(*id));
        store
    }

    /// Adds a copy, and returns its id.
    pub fn open(&self, origin: Origin) -> u64 {
        let state = &mut *self.lock();
        state.last_id += 1;
        let tail = Tail {
            origin: Arc::new(origin),
            chunks: VecDeque::new(),
            bytes: 0,
            open: Default::default(),
            written_ms: 0,
        };
        state.copies.insert(state.last_id, tail);
        state.last_id
    }

    /// Marks a copy as ended.
    pub fn close(&self, id: u64) {
        let State { copies, ended, .. } = &mut *self.lock();
        ended.push_back(id);
        while (ended.len() > ENDED_MAX
            || ended.iter().map(|id| copies[id].bytes).sum::<usize>() > ENDED_BYTES_MAX)
            && let Some(oldest) = ended.pop_front()
        {
            copies.remove(&oldest);
        }
    }

    pub fn has(&self, id: u64) -> bool {
        self.lock().copies.contains_key(&id)
    }

    pub fn record(&self, id: u64, stream: Stream, mut data: &[u8]) {
        let State { copies, end, .. } = &mut *self.lock();
        let Some(tail) = copies.get_mut(&id) else { return };
        tail.written_ms = unix_ms(SystemTime::now());
        if !tail.open[stream as usize].is_empty()
            && let Some(at) = memchr(b'\n', data)
        {
            tail.add(stream, &data[..=at], end);
            data = &data[at + 1..];
        }
        pieces(data).for_each(|piece| tail.add(stream, piece, end));
    }

    /// Ends the unfinished line of a stream that has been closed.
    pub fn finish(&self, id: u64, stream: Stream) {
        let State { copies, end, .. } = &mut *self.lock();
        if let Some(tail) = copies.get_mut(&id).filter(|tail| !tail.open[stream as usize].is_empty()) {
            tail.end_chunk(stream, end);
        }
    }

    /// Returns the last lines of a copy.
    pub fn last_lines(&self, id: u64) -> String {
        let state = self.lock();
        let Some(tail) = state.copies.get(&id) else { return String::new() };
        let newest = tail.chunks.range(tail.chunks.len().saturating_sub(SEARCHED_LINES)..).cloned();
        let texts: Vec<String> =
            newest.chain(tail.unfinished(state.end)).map(|it| it.text(&tail.origin)).collect();
        let lines: Vec<&str> = texts.iter().flat_map(|text| text.split('\n')).collect();
        excerpt(&lines).iter().map(|line| clip(line, LAST_LINE_BYTES_MAX) + "\n").collect()
    }

    /// Returns the output of all copies from `position` on, in order, up to about `bytes_max`.
    pub fn page(&self, position: u64, bytes_max: usize) -> LogPage {
        let (mut page, mut found) = (LogPage::default(), Vec::new());
        {
            let state = self.lock();
            (page.next, page.end) = (position, state.end);
            for tail in state.copies.values() {
                let newer = tail.chunks.range(tail.chunks.partition_point(|it| it.position < position)..);
                // One more than can fit, so that the page is full before any of these lists ends.
                let chunks =
                    newer.take(bytes_max / ENTRY_BYTES + 2).cloned().chain(tail.unfinished(state.end));
                found.extend(chunks.map(|chunk| (chunk, tail.origin.clone())));
            }
        }
        found.sort_by_key(|(chunk, _)| chunk.position);
        let mut bytes = 0;
        for (chunk, origin) in found {
            let mut entry = LogEntry::default();
            (entry.position, entry.at_ms, entry.unfinished) =
                (chunk.position, chunk.at_ms, chunk.position == page.end);
            (entry.copy, entry.version) = (origin.name.clone(), origin.version.clone());
            (entry.text, entry.lost_bytes) =
                (clip(&chunk.text(&origin), bytes_max), chunk.position.saturating_sub(page.next));
            bytes += ENTRY_BYTES + entry.copy.len() + entry.version.len() + entry.text.len();
            if bytes > bytes_max && !page.entries.is_empty() {
                return page;
            }
            page.next = page.end.min(chunk.position + chunk.data.len() as u64);
            page.entries.push(entry);
        }
        page.next = page.end;
        page
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Tail {
    fn save(&self) -> inheritance::Tail {
        let chunks = self.chunks.iter().map(|it| (it.position, it.at_ms, BASE64_STANDARD.encode(&it.data)));
        inheritance::Tail {
            name: self.origin.name.clone(),
            version: self.origin.version.clone(),
            secrets: self.origin.secrets.0.clone(),
            chunks: chunks.collect(),
            open: self.open.clone(),
            written_ms: self.written_ms,
        }
    }

    fn restore(saved: &inheritance::Tail) -> Tail {
        let chunks = saved.chunks.iter().filter_map(|(position, at_ms, data)| {
            Some(Chunk {
                position: *position,
                at_ms: *at_ms,
                data: BASE64_STANDARD.decode(data).ok()?.into(),
            })
        });
        let (chunks, secrets) = (chunks.collect::<VecDeque<_>>(), Secrets(saved.secrets.clone()));
        Tail {
            origin: Arc::new(Origin { name: saved.name.clone(), version: saved.version.clone(), secrets }),
            bytes: chunks.iter().map(|it| it.data.len()).sum(),
            chunks,
            open: saved.open.clone(),
            written_ms: saved.written_ms,
        }
    }

    fn add(&mut self, stream: Stream, piece: &[u8], end: &mut u64) {
        let open = &mut self.open[stream as usize];
        open.extend_from_slice(&piece[..piece.len().min(LINE_BYTES_MAX - open.len())]);
        if piece.ends_with(b"\n") {
            self.end_chunk(stream, end);
        }
    }

    fn end_chunk(&mut self, stream: Stream, end: &mut u64) {
        let open = &mut self.open[stream as usize];
        self.chunks.push_back(Chunk { position: *end, at_ms: self.written_ms, data: open.as_slice().into() });
        *end += open.len() as u64;
        self.bytes += open.len();
        open.clear();
        while let Some(rest) = self.chunks.front().map(|oldest| self.bytes - oldest.data.len())
            && (rest >= KEPT_BYTES || self.chunks.len() > KEPT_CHUNKS_MAX)
        {
            self.chunks.pop_front();
            self.bytes = rest;
        }
    }

    fn unfinished(&self, position: u64) -> impl Iterator<Item = Chunk> {
        let lines = self.open.iter().filter(|line| !line.is_empty());
        lines.map(move |line| Chunk { position, at_ms: self.written_ms, data: line.as_slice().into() })
    }
}

impl Chunk {
    /// Returns the masked lines, without the last line feed.
    fn text(&self, origin: &Origin) -> String {
        match self.data.strip_suffix(b"\n") {
            Some(lines) => origin.secrets.mask(lines, false),
            None => {
                origin.secrets.mask(&self.data, true)
                    + if self.data.len() == LINE_BYTES_MAX { CUT } else { "" }
            }
        }
    }
}

fn clip(text: &str, bytes_max: usize) -> String {
    match text.len() > bytes_max {
        true => format!("{}{CUT}", &text[..text.floor_char_boundary(bytes_max)]),
        false => text.to_owned(),
    }
}

/// Divides `data` after line feeds. A piece has whole lines of up to [`PIECE_BYTES`] together, one longer line, or the
/// unfinished line at the end.
pub(super) fn pieces(mut data: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let feed = memrchr(b'\n', &data[..data.len().min(PIECE_BYTES)]).or_else(|| memchr(b'\n', data));
        let (piece, rest) = data.split_at(feed.map_or(data.len(), |at| at + 1));
        data = rest;
        (!piece.is_empty()).then_some(piece)
    })
}
