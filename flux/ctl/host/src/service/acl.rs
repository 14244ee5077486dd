//! Lets a user or a group write to a tree of files, by access control lists; see acl(5). Owners keep their files, so several
//! services and the user who copies releases can share a directory.
//!
//! A new file's mode still limits the other services: they can only read a file with 0644, and cannot open one with 0600.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

use nix::libc;
use rustix::fs::{XattrFlags, getxattr, setxattr};
use rustix::io::Errno;

/// The attributes with a file's own list, and with the list that a directory's new files get.
const ACCESS: &str = "system.posix_acl_access";
const DEFAULT: &str = "system.posix_acl_default";

/// The format of those attributes, from `linux/posix_acl_xattr.h`: this version, and for each entry a tag, permissions and an id.
const VERSION: u32 = 2;
const LIST_BYTES_MAX: usize = 8 << 10;

/// The deepest directory that is entered. Each level holds two descriptors.
const DEPTH_MAX: usize = 128;

/// An entry's tag and id. The kernel requires their order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Subject(u16, u32);

impl Subject {
    const OWNER: Subject = Subject(0x01, u32::MAX);
    const OWNING_GROUP: Subject = Subject(0x04, u32::MAX);
    const MASK: Subject = Subject(0x10, u32::MAX);
    const OTHERS: Subject = Subject(0x20, u32::MAX);

    pub fn user(id: u32) -> Subject {
        Subject(0x02, id)
    }

    pub fn group(id: u32) -> Subject {
        Subject(0x08, id)
    }
}

/// Opens `path` only to refer to it. A link is not followed.
pub(super) fn pin(path: &Path) -> io::Result<File> {
    File::options().read(true).custom_flags(libc::O_PATH | libc::O_NOFOLLOW).open(path)
}

/// Returns a name of `file` that a service cannot redirect by replacing a directory with a link.
pub(super) fn pinned_name(file: &File) -> String {
    format!("/proc/self/fd/{}", file.as_raw_fd())
}

/// Gives `subject` access to `file` and all below it, present and future, except through links.
pub(super) fn grant(file: &File, subject: Subject, depth: usize) -> io::Result<()> {
    let (name, found) = (pinned_name(file), file.metadata()?);
    let mode = found.mode() as u16;
    if found.is_file() {
        add(&name, ACCESS, mode, &[subject], 0o6 | ((mode >> 6) & 0o1))?;
    } else if found.is_dir() && depth <= DEPTH_MAX {
        add(&name, ACCESS, mode, &[subject], 0o7)?;
        add(&name, DEFAULT, mode, &[subject, Subject::user(found.uid())], 0o7)?;
        for entry in fs::read_dir(&name)? {
            match pin(&entry?.path()).and_then(|file| grant(&file, subject, depth + 1)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                result => result?,
            }
        }
    }
    Ok(())
}

fn add(name: &str, attribute: &str, mode: u16, subjects: &[Subject], wanted: u16) -> io::Result<()> {
    let mut old = [0u8; LIST_BYTES_MAX];
    let length = getxattr(name, attribute, &mut old[..])
        .or_else(|error| if error == Errno::NODATA { Ok(0) } else { Err(error) })?;
    let classes = [(Subject::OWNER, 6), (Subject::OWNING_GROUP, 3), (Subject::OTHERS, 0)];
    let mut list = BTreeMap::from(classes.map(|(subject, shift): (_, u16)| (subject, (mode >> shift) & 0o7)));
    list.extend(old.get(4..length).unwrap_or_default().as_chunks::<8>().0.iter().map(
        |&[t0, t1, p0, p1, id @ ..]| {
            (Subject(u16::from_le_bytes([t0, t1]), u32::from_le_bytes(id)), u16::from_le_bytes([p0, p1]))
        },
    ));
    // The wider mask must not give anyone else what the old one has withheld.
    let mask = list.get(&Subject::MASK).copied().unwrap_or(list[&Subject::OWNING_GROUP]);
    list.range_mut(Subject::user(0)..Subject::MASK).for_each(|(_, permissions)| *permissions &= mask);
    list.extend(subjects.iter().map(|subject| (*subject, wanted)).chain([(Subject::MASK, mask | wanted)]));
    let mut new = VERSION.to_le_bytes().to_vec();
    for (Subject(tag, id), permissions) in list {
        new.extend(tag.to_le_bytes().into_iter().chain(permissions.to_le_bytes()).chain(id.to_le_bytes()));
    }
    if new != old[..length] {
        setxattr(name, attribute, &new, XattrFlags::empty())?;
    }
    Ok(())
}
