//! Stores log frames in a sled tree, split into parts that keep its pages small.
//!
//! sled writes a page above 128 KiB to a blob file. A blob costs further fsyncs, and sled never deletes some of the
//! obsolete ones. The first part of a frame is stored under the frame's key, and part `n` under that key followed by the
//! byte `n`. sled keeps a prefix of its writes after a crash, with these results:
//!
//! | interrupted operation | result |
//! |---|---|
//! | a new frame | a short frame beyond the durable end of the log, which recovery drops |
//! | a removal | parts without a first part, which are ignored |
//! | a replacement | the old or the new frame |

use sled::{Batch, IVec, Result, Tree};

use super::{pair::Pair, sled_reads};

/// The size of a part. A page holds up to 17 values, or 20 just after a merge.
const PART_BYTES: usize = 6_000;
/// The length of a frame's key.
const KEY_BYTES: usize = 8;

/// Inserts or replaces the frame under `key`.
pub(super) fn put(tree: &Tree, key: &[u8], frame: &[u8]) -> Result<()> {
    let (first, rest) = frame.split_at(frame.len().min(PART_BYTES));
    let rest = (1..=u8::MAX).zip(rest.chunks(PART_BYTES)).map(|(n, part)| ([key, &[n]].concat(), part));
    let mut parts = std::iter::once((key.to_vec(), first)).chain(rest);
    let old: Vec<IVec> = tree.scan_prefix(key).keys().collect::<Result<_>>()?;
    if old.is_empty() {
        return parts.try_for_each(|(key, part)| tree.insert(key, part).map(drop));
    }
    // A batch is atomic but slow. Only a truncation replaces a frame.
    let mut batch = Batch::default();
    old.into_iter().for_each(|key| batch.remove(key));
    parts.for_each(|(key, part)| batch.insert(key, part));
    tree.apply_batch(batch)
}

/// Removes the frame under `key`, and returns its size.
pub(super) fn remove(tree: &Tree, key: &[u8]) -> Result<usize> {
    let keys: Vec<IVec> = tree.scan_prefix(key).keys().collect::<Result<_>>()?;
    keys.into_iter().map(|key| Ok(tree.remove(key)?.map_or(0, |part| part.len()))).sum()
}

/// The frames whose keys start with `prefix`, in key order.
pub(super) fn scan(tree: &Tree, prefix: &[u8]) -> impl Iterator<Item = Result<Pair>> + use<> {
    let mut parts = sled_reads::scan(tree, prefix).peekable();
    std::iter::from_fn(move || {
        let is_first =
            |part: &Result<(IVec, IVec)>| !matches!(part, Ok((key, _)) if key.len() == KEY_BYTES + 1);
        Some(parts.find(is_first)?.map(|(key, first)| {
            let mut frame = first.to_vec();
            while let Some(Ok((_, part))) =
                parts.next_if(|part| matches!(part, Ok((next, _)) if next.starts_with(&key)))
            {
                frame.extend_from_slice(&part);
            }
            (key.to_vec(), frame)
        }))
    })
}

#[cfg(test)]
mod tests;
