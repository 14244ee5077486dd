//! A loop-mounted file system image that can lose power or be filled.
//!
//! Requires root, `mount`, and `mkfs.ext4` or `mkfs.xfs`. Dropping the value unmounts it. The image's name identifies
//! its owner, so the next run can clean up after a killed one.
//!
//! # What survives a power cut
//! Data that the file system has written to its device survives, as if the device had no cache. In-place overwrites
//! that were written back without an fsync therefore survive here, but might not on a real disk. Sizes, names and new
//! extents depend on the journal and do not survive.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use cluster::Pid;
use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::statvfs::statvfs;
use tokio::process::Command;

use crate::kernel;
use crate::plan::power_loss::Fs;

/// The prefix of image names, followed by the owner's pid, its start time and a name.
const PREFIX: &str = "flux-power-";
/// A node stores a few MiB per run. The images are sparse, and xfs requires at least 300 MiB.
const EXT4_BYTES: u64 = 256 << 20;
const XFS_BYTES: u64 = 320 << 20;
/// A killed process's files may stay open briefly after its pid disappears.
const BUSY_WITHIN: Duration = Duration::from_secs(10);
const BUSY_POLL: Duration = Duration::from_millis(5);

/// A mounted file system.
#[derive(Debug)]
pub(super) struct Disk {
    fs: Fs,
    image: PathBuf,
    at: PathBuf,
}

impl Disk {
    /// Creates a file system image in `dir`, creates the directory `at`, and mounts the image there.
    pub(super) async fn make(fs: Fs, dir: &Path, name: &str, at: PathBuf) -> anyhow::Result<Self> {
        let me = Pid::me();
        let image = dir.join(format!("{PREFIX}{}-{}-{name}.img", me.pid, me.started));
        std::fs::create_dir_all(&at).with_context(|| format!("cannot create {}", at.display()))?;
        let file =
            std::fs::File::create(&image).with_context(|| format!("cannot create {}", image.display()))?;
        let (bytes, mkfs, flags): (_, _, &[&str]) = match fs {
            Fs::Ext4 => (EXT4_BYTES, "mkfs.ext4", &["-q", "-F", "-m", "0"]),
            Fs::Xfs => (XFS_BYTES, "mkfs.xfs", &["-q", "-f"]),
        };
        file.set_len(bytes)?;
        tool(Command::new(mkfs).args(flags).arg(&image)).await?;
        let disk = Self { fs, image, at };
        disk.mount().await?;
        Ok(disk)
    }

    /// Cuts the power: see [`kernel::cut_power`].
    pub(super) fn cut(&self) -> anyhow::Result<()> {
        let what = || format!("cannot cut the power of {} at {}", self.fs, self.at.display());
        kernel::cut_power(&self.at).with_context(what)
    }

    /// Remounts the file system, which replays its journal. All its files must be closed.
    pub(super) async fn restore(&self) -> anyhow::Result<()> {
        let deadline = Instant::now() + BUSY_WITHIN;
        while let Err(error) = tool(Command::new("umount").arg(&self.at)).await {
            anyhow::ensure!(Instant::now() < deadline, "after {BUSY_WITHIN:?}: {error:#}");
            tokio::time::sleep(BUSY_POLL).await;
        }
        // A mount namespace that was created meanwhile has a copy of the mount, and `mount` would reuse that file system
        // as it is. Removing the directory unmounts the copies.
        std::fs::remove_dir(&self.at)?;
        std::fs::create_dir(&self.at)?;
        self.mount().await
    }

    /// Verifies that a power cut keeps a synced file and loses an unsynced one.
    pub(super) async fn self_test(&self) -> anyhow::Result<()> {
        let (kept, lost) = (self.at.join("synced"), self.at.join("not-synced"));
        let write = |path: &Path| -> std::io::Result<std::fs::File> {
            let mut file = std::fs::File::create(path)?;
            file.write_all(PROOF).map(|()| file)
        };
        write(&kept)?.sync_all()?;
        self.sync()?;
        write(&lost)?;
        self.cut()?;
        self.restore().await?;
        let holds = |path: &Path| std::fs::read(path).is_ok_and(|bytes| bytes == PROOF);
        anyhow::ensure!(holds(&kept), "power cut self-test failed on {}: a synced file was lost", self.fs);
        anyhow::ensure!(
            !holds(&lost),
            "power cut self-test failed on {}: an unsynced file survived, so data loss cannot be simulated",
            self.fs
        );
        for path in [kept, lost] {
            match std::fs::remove_file(path) {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error.into()),
                _ => {}
            }
        }
        Ok(())
    }

    /// Allocates all free space except `spare_bytes`.
    pub(super) fn fill(&self, spare_bytes: u64) -> anyhow::Result<()> {
        let file = std::fs::File::create(self.at.join(FILLER)).context("cannot create the filler file")?;
        let free = statvfs(&self.at)?;
        let mut left = (free.blocks_free() * free.fragment_size()).saturating_sub(spare_bytes);
        // The filler's own metadata takes space too, so reduce the step on ENOSPC.
        let (mut taken, mut step) = (0, FILL_STEP_BYTES);
        while step >= free.fragment_size() && left >= free.fragment_size() {
            let more = step.min(left);
            match fallocate(&file, FallocateFlags::empty(), taken as i64, more as i64) {
                Ok(()) => (taken, left) = (taken + more, left - more),
                Err(Errno::ENOSPC) => step /= 2,
                Err(error) => return Err(error).context("cannot fill a disk"),
            }
        }
        Ok(())
    }

    /// Frees the space taken by [`Self::fill`] durably, so that a power cut does not restore the filler.
    pub(super) fn empty(&self) -> std::io::Result<()> {
        std::fs::remove_file(self.at.join(FILLER))?;
        self.sync()
    }

    /// Syncs the root directory, so that its entries survive a power cut.
    fn sync(&self) -> std::io::Result<()> {
        std::fs::File::open(&self.at)?.sync_all()
    }

    async fn mount(&self) -> anyhow::Result<()> {
        // With `-o loop`, unmounting frees the loop device and drops its cache.
        tool(Command::new("mount").args(["-o", "loop"]).arg(&self.image).arg(&self.at)).await
    }
}

/// The file that fills the disk, next to the node's data.
const FILLER: &str = "filler";
const FILL_STEP_BYTES: u64 = 32 << 20;
const PROOF: &[u8] = b"what was synced is kept, what was not is lost";

impl Drop for Disk {
    fn drop(&mut self) {
        unmount(&self.at);
    }
}

/// Unmounts `at`, lazily if files are still open.
fn unmount(at: &Path) {
    let run = |args: &[&str]| {
        let done = std::process::Command::new("umount").args(args).arg(at).output();
        done.is_ok_and(|output| output.status.success())
    };
    if !run(&[]) {
        run(&["-l"]);
    }
}

/// Unmounts and removes what earlier runs of this program left when they were killed, and nothing else.
pub(super) fn sweep() -> anyhow::Result<()> {
    let mounts = std::fs::read_to_string("/proc/self/mountinfo").context("cannot read the list of mounts")?;
    for device in std::fs::read_dir("/sys/block").context("cannot list block devices")? {
        let device = device?;
        let Ok(backing) = std::fs::read_to_string(device.path().join("loop/backing_file")) else { continue };
        let image = PathBuf::from(backing.trim_end().trim_end_matches(" (deleted)"));
        if !is_left_over(&image) {
            continue;
        }
        let source = format!("/dev/{}", device.file_name().to_string_lossy());
        for at in mounts.lines().filter_map(|line| mounted(line, &source)) {
            unmount(&at);
        }
        match std::fs::remove_file(&image) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error.into()),
            _ => {}
        }
    }
    Ok(())
}

/// Returns whether `image` was created by a run whose process has exited.
fn is_left_over(image: &Path) -> bool {
    let name = image.file_name().unwrap_or_default().to_string_lossy();
    let Some(mut parts) = name.strip_prefix(PREFIX).map(|rest| rest.split('-')) else { return false };
    let (Some(Ok(pid)), Some(Ok(started))) = (parts.next().map(str::parse), parts.next().map(str::parse))
    else {
        return false;
    };
    !Pid { pid, started }.is_running()
}

/// Returns the mount point if this line of `/proc/self/mountinfo` is for `source`. See proc(5): the mount point is the
/// fifth field, and the source is the second after the dash.
fn mounted(line: &str, source: &str) -> Option<PathBuf> {
    let (about, what) = line.split_once(" - ")?;
    (what.split(' ').nth(1)? == source).then(|| about.split(' ').nth(4).map(PathBuf::from))?
}

/// Runs a command and returns its stderr as the error if it fails.
async fn tool(command: &mut Command) -> anyhow::Result<()> {
    let program = command.as_std().get_program().to_string_lossy().into_owned();
    let output = command.output().await.with_context(|| {
        format!("cannot run {program}: power cuts need root and the packages mount, e2fsprogs and xfsprogs")
    })?;
    let text = String::from_utf8_lossy(&output.stderr);
    anyhow::ensure!(output.status.success(), "{program}: {}", text.trim());
    Ok(())
}

#[cfg(test)]
mod tests;
