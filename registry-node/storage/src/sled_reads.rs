//! Reads from sled in a way that keeps its cache small.
//!
//! Each of the cache's 256 shards evicts pages only at every 64th access, and a scan accesses a page once. Reading a large
//! log or snapshot would therefore leave up to 16,384 pages in memory. These reads add accesses in proportion to their size.

use sled::{IVec, Result, Tree};

/// With one access for this many bytes, at most 8 MiB wait for eviction.
const BYTES_PER_ACCESS: usize = 512;

pub(super) fn get(tree: &Tree, key: &[u8]) -> Result<Option<IVec>> {
    let value = tree.get(key)?;
    access(tree, key, value.as_ref().map_or(0, |value| value.len()))?;
    Ok(value)
}

/// The pairs whose keys start with `prefix`, in key order.
pub(super) fn scan(tree: &Tree, prefix: &[u8]) -> impl Iterator<Item = Result<(IVec, IVec)>> + use<> {
    let (pairs, tree) = (tree.scan_prefix(prefix), tree.clone());
    pairs.map(move |pair| {
        let (key, value) = pair?;
        access(&tree, &key, value.len())?;
        Ok((key, value))
    })
}

fn access(tree: &Tree, key: &[u8], bytes: usize) -> Result<()> {
    (0..bytes / BYTES_PER_ACCESS).try_for_each(|_| tree.get(key).map(drop))
}
