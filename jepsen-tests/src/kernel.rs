//! Direct system calls. This is the only module in the crate that uses `unsafe`.
#![expect(
    unsafe_code,
    reason = "ioctls, prlimit, pre_exec and overriding C library functions have no safe interface"
)]

use std::ffi::{c_int, c_short};
use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use std::ptr::{null, null_mut};

use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::libc;
use nix::sched::{CloneFlags, setns};
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::Signal;

pub mod machine;

// The same number on ext4 (EXT4_IOC_SHUTDOWN, fs/ext4/ext4.h) and xfs (XFS_IOC_GOINGDOWN, fs/xfs/libxfs/xfs_fs.h):
// `_IOR('X', 125, __u32)`, although the kernel reads the argument rather than writing it.
nix::ioctl_read!(shut_down, b'X', 125, u32);

/// `EXT4_GOING_FLAGS_NOLOGFLUSH`, `XFS_FSOP_GOING_FLAGS_NOLOGFLUSH`: flush neither data nor the journal.
const WITHOUT_FLUSHING: u32 = 2;

/// Simulates power loss on the ext4 or xfs file system at `mount`. Unsynced data is lost, and all I/O fails until it is
/// mounted again. Requires root.
pub(crate) fn cut_power(mount: &Path) -> io::Result<()> {
    let directory = File::open(mount)?;
    let mut how = WITHOUT_FLUSHING;
    // SAFETY: the descriptor is open for the whole call, and the kernel reads exactly one `u32` through the pointer,
    // which points at one that lives on this stack frame.
    unsafe { shut_down(directory.as_raw_fd(), &mut how) }?;
    Ok(())
}

// TUNSETIFF (linux/if_tun.h): declared with an int, though it is an interface request that the kernel reads and fills in.
nix::ioctl_write_ptr_bad!(set_interface, nix::request_code_write!(b'T', 202, size_of::<c_int>()), Interface);

/// `struct ifreq` (linux/if.h) with flags: 40 bytes.
#[repr(C)]
pub struct Interface {
    name: [u8; 16],
    flags: c_short,
    unused: [u8; 22],
}

/// `IFF_TUN | IFF_NO_PI`: raw IP packets without a packet information header.
const PACKETS_ALONE: c_short = 0x0001 | 0x1000;

/// Creates the TUN device `name` in the calling thread's network namespace, using the clone device at `tun`. Each
/// non-blocking read or write transfers one IP packet. Closing the file removes the device. Requires root.
pub(crate) fn open_tun(tun: &Path, name: &str) -> io::Result<File> {
    let file = OpenOptions::new().read(true).write(true).custom_flags(OFlag::O_NONBLOCK.bits()).open(tun)?;
    let mut interface = Interface { name: [0; 16], flags: PACKETS_ALONE, unused: [0; 22] };
    // The last byte stays 0 to terminate the name.
    let space = interface.name.get_mut(..name.len().min(15)).ok_or(io::ErrorKind::InvalidInput)?;
    space.copy_from_slice(name.as_bytes().get(..space.len()).ok_or(io::ErrorKind::InvalidInput)?);
    // SAFETY: the descriptor is open for the whole call, and the kernel reads and writes no more than the 40 bytes of
    // `struct ifreq` through the pointer, which points at one that lives on this stack frame.
    unsafe { set_interface(file.as_raw_fd(), &interface) }?;
    Ok(file)
}

/// Makes `command` run in the network namespace whose file is `namespace`. The kernel kills the process when the thread
/// that has spawned it ends, so that even a killed run leaves no process behind.
pub(crate) fn confine(command: &mut Command, namespace: File) {
    let confine = move || {
        setns(&namespace, CloneFlags::CLONE_NEWNET)?;
        Ok(set_pdeathsig(Signal::SIGKILL)?)
    };
    // SAFETY: the closure makes two system calls, and neither allocates nor takes a lock.
    unsafe { command.pre_exec(confine) };
}

/// Limits the address space of process `pid` to `bytes`, or resets it to the hard limit. Existing mappings remain, and
/// new ones beyond the limit fail. Requires root for another user's process.
pub(crate) fn limit_size(pid: i32, bytes: Option<u64>) -> io::Result<()> {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: nothing is read through the null pointer, and the other is to a value on this stack frame.
    Errno::result(unsafe { libc::prlimit(pid, libc::RLIMIT_AS, null(), &mut limit) })?;
    limit.rlim_cur = bytes.map_or(limit.rlim_max, |bytes| limit.rlim_max.min(bytes));
    // SAFETY: the kernel reads `limit` from this stack frame and writes nothing through the null pointer.
    Errno::result(unsafe { libc::prlimit(pid, libc::RLIMIT_AS, &limit, null_mut()) })?;
    Ok(())
}
