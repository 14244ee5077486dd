//! Corrupts a stopped node's data. Files are found by scanning the directory, so no storage layout is assumed.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use crate::plan::faults::Action;

/// The unit in which a disk loses data.
const PAGE: u64 = 4_096;

/// Corrupts one file below `dir` and returns a description of the damage.
pub(super) fn damage(action: Action, dir: &Path, rng: &mut fastrand::Rng) -> io::Result<String> {
    let mut files = Vec::new();
    find(dir, &mut files)?;
    // Prefer recently modified files, because older ones may be unused.
    files.sort_by(|one, other| other.cmp(one));
    let newer = rng.usize(..files.len().max(1)).min(rng.usize(..files.len().max(1)));
    let Some((_, path)) = files.get(newer) else { return Err(io::ErrorKind::NotFound.into()) };
    let file = OpenOptions::new().read(true).write(true).open(path)?;
    let len = file.metadata()?.len();
    let at = rng.u64(..len);
    let how = match action {
        Action::Flip => {
            let bit = rng.u32(..8);
            flip(&file, at, bit)?;
            format!("bit {bit} of byte {at} flipped")
        }
        Action::Zero => {
            let page = at / PAGE * PAGE;
            file.write_all_at(&vec![0; PAGE.min(len - page) as usize], page)?;
            format!("page at {page} zeroed")
        }
        Action::Shorten => {
            file.set_len(at)?;
            format!("cut to {at} bytes")
        }
        _ => {
            std::fs::remove_file(path)?;
            "deleted".into()
        }
    };
    let name = path.strip_prefix(dir).unwrap_or(path).display();
    Ok(format!("{name} of {len} bytes: {how}"))
}

fn flip(file: &File, at: u64, bit: u32) -> io::Result<()> {
    let mut byte = [0];
    file.read_exact_at(&mut byte, at)?;
    file.write_all_at(&[byte[0] ^ (1 << bit)], at)
}

/// Collects every non-empty file below `dir`, with its modification time.
fn find(dir: &Path, files: &mut Vec<(SystemTime, PathBuf)>) -> io::Result<()> {
    for entry in dir.read_dir()? {
        let (entry, path) = entry.map(|entry| (entry.metadata(), entry.path()))?;
        match entry? {
            about if about.is_dir() => find(&path, files)?,
            about if about.len() > 0 => files.push((about.modified()?, path)),
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
