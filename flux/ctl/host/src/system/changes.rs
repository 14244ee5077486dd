//! Changes a host's files and units, and undoes the changes if the command fails. One command runs at a time.

use std::fs::{self, File, Permissions, TryLockError};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use flux_input::output::Replacement;
use flux_session::host::layout::{ETC, Layout};
use flux_session::{CliError, Session};
use nix::unistd::User;
use tokio::time::{Instant, sleep};

use super::units;

/// How long a command waits for another. An `install` may take 6 minutes.
const LOCK_TIMEOUT: Duration = Duration::from_mins(10);
const LOCK_INTERVAL: Duration = Duration::from_millis(100);

/// A user id and a group id.
type Owner = (u32, u32);

/// The changes of one command.
pub(crate) struct Changes<'a> {
    layout: &'a Layout,
    /// Runs from the last to the first.
    undo: Vec<Undo>,
    /// Whether a failure keeps the changes, because a repetition needs them.
    pub(crate) are_kept: bool,
    /// Whether a success names the files that it has written.
    pub(crate) names_files: bool,
    written: Vec<PathBuf>,
    lock: Option<File>,
}

enum Undo {
    RemoveDirectory(PathBuf),
    RemoveTree(PathBuf),
    RemoveFile(PathBuf),
    Restore { path: PathBuf, contents: Vec<u8>, mode: u32, owner: Owner },
    Rename { from: PathBuf, to: PathBuf },
    Systemctl(Vec<String>),
}

impl<'a> Changes<'a> {
    pub(crate) fn new(layout: &'a Layout) -> Changes<'a> {
        Changes {
            layout,
            undo: Vec::new(),
            are_kept: false,
            names_files: true,
            written: Vec::new(),
            lock: None,
        }
    }

    /// Waits until no other command changes this host.
    pub(crate) async fn lock(&mut self, session: &Session<'_>) -> Result<(), CliError> {
        let (path, deadline) = (self.layout.path(ETC), Instant::now() + LOCK_TIMEOUT);
        loop {
            // The other command removes the directory if it created it and fails.
            self.directory(ETC, 0o755, None, None)?;
            let directory = File::open(&path).map_err(|error| failed("open", &path, &error))?;
            match directory.try_lock() {
                Ok(()) => {
                    self.lock = Some(directory);
                    return Ok(());
                }
                Err(TryLockError::Error(error)) => return Err(failed("lock", &path, &error)),
                Err(TryLockError::WouldBlock) if Instant::now() >= deadline => {
                    let what = "another registryctl is still changing this host".to_owned();
                    return Err(CliError::TimedOut {
                        what,
                        hint: "repeat the command when it has ended".to_owned(),
                    });
                }
                Err(TryLockError::WouldBlock) => {
                    session.console.progress("waiting for another registryctl on this host")
                }
            }
            sleep(LOCK_INTERVAL).await;
        }
    }

    /// Creates a directory and its parents. One that exists stays as it is.
    pub(crate) fn directory(
        &mut self,
        relative: &str,
        mode: u32,
        user: Option<&str>,
        group: Option<&str>,
    ) -> Result<(), CliError> {
        let path = self.layout.path(relative);
        let (user, group) = (self.owner(user)?.map(|owner| owner.0), self.owner(group)?.map(|owner| owner.1));
        let missing: Vec<&Path> = path.ancestors().take_while(|ancestor| !ancestor.exists()).collect();
        for directory in missing.into_iter().rev() {
            let (mode, user, group) =
                if directory == path { (mode, user, group) } else { (0o755, None, None) };
            let create = || {
                fs::create_dir_all(directory)?;
                chown(directory, user, group)?;
                fs::set_permissions(directory, Permissions::from_mode(mode))
            };
            self.undo.push(Undo::RemoveDirectory(directory.to_owned()));
            create().map_err(|error| failed("create", directory, &error))?;
        }
        Ok(())
    }

    /// Replaces a file atomically, unless it has this text. Returns whether it did.
    pub(crate) fn write(
        &mut self,
        relative: &str,
        text: &str,
        mode: u32,
        user: Option<&str>,
    ) -> Result<bool, CliError> {
        self.write_bytes(relative, text.as_bytes(), mode, user)
    }

    pub(crate) fn write_bytes(
        &mut self,
        relative: &str,
        bytes: &[u8],
        mode: u32,
        user: Option<&str>,
    ) -> Result<bool, CliError> {
        let owner = self.owner(user)?;
        self.replace(self.layout.path(relative), bytes, mode, owner)
    }

    /// Replaces the text of a file that exists, and keeps its owner, its mode and any link to it.
    pub(crate) fn edit(&mut self, relative: &str, text: &str) -> Result<bool, CliError> {
        let path = self.layout.path(relative);
        let found = fs::canonicalize(&path).and_then(|path| Ok((fs::metadata(&path)?, path)));
        let (old, path) = found.map_err(|error| failed("read", &path, &error))?;
        self.replace(path, text.as_bytes(), old.mode() & 0o7777, Some((old.uid(), old.gid())))
    }

    fn replace(
        &mut self,
        path: PathBuf,
        bytes: &[u8],
        mode: u32,
        owner: Option<Owner>,
    ) -> Result<bool, CliError> {
        let undo = saved(&path).map_err(|error| failed("read", &path, &error))?;
        if matches!(&undo, Undo::Restore { contents, .. } if contents == bytes) {
            return Ok(false);
        }
        write_file(&path, bytes, mode, owner).map_err(|error| failed("write", &path, &error))?;
        self.undo.push(undo);
        if !self.written.contains(&path) {
            self.written.push(path);
        }
        Ok(true)
    }

    /// Makes a file readable only by `user`, or else by root.
    pub(crate) fn restrict(&mut self, relative: &str, user: Option<&User>) -> Result<(), CliError> {
        let (path, wanted) =
            (self.layout.path(relative), user.map_or((0, 0), |it| (it.uid.as_raw(), it.gid.as_raw())));
        let undo = fs::canonicalize(&path)
            .and_then(|path| saved(&path))
            .map_err(|error| failed("read", &path, &error))?;
        if let Undo::Restore { path, contents, mode, owner } = &undo
            && self.layout.is_system
            && (*mode, *owner) != (0o600, wanted)
        {
            write_file(path, contents, 0o600, Some(wanted)).map_err(|error| failed("write", path, &error))?;
            self.undo.push(undo);
        }
        Ok(())
    }

    /// Removes a file, and returns whether it existed.
    pub(crate) fn remove(&mut self, relative: &str) -> Result<bool, CliError> {
        let path = self.layout.path(relative);
        let undo @ Undo::Restore { .. } = saved(&path).map_err(|error| failed("read", &path, &error))? else {
            return Ok(false);
        };
        fs::remove_file(&path).map_err(|error| failed("remove", &path, &error))?;
        self.undo.push(undo);
        self.written.retain(|written| *written != path);
        Ok(true)
    }

    pub(crate) fn rename(&mut self, from: &str, to: &str) -> Result<(), CliError> {
        let (from, to) = (self.layout.path(from), self.layout.path(to));
        fs::rename(&from, &to).map_err(|error| failed("rename", &from, &error))?;
        self.undo.push(Undo::Rename { from: to, to: from });
        Ok(())
    }

    /// Has a failure remove a directory that does not exist yet, and that a server is about to create.
    pub(crate) fn remove_on_failure(&mut self, relative: &str) {
        if !self.layout.has(relative) {
            self.undo.push(Undo::RemoveTree(self.layout.path(relative)));
        }
    }

    /// Has a failure run `systemctl`, after it has undone the later changes.
    pub(crate) fn systemctl_on_failure(&mut self, args: &[&str]) {
        if self.layout.is_system {
            self.undo.push(Undo::Systemctl(args.iter().map(|arg| (*arg).to_owned()).collect()));
        }
    }

    /// Says which files were written, or undoes the changes if `result` is an error.
    pub(crate) async fn end<T>(
        self,
        session: &Session<'_>,
        result: Result<T, CliError>,
    ) -> Result<T, CliError> {
        if result.is_ok() {
            self.written
                .iter()
                .filter(|_| self.names_files)
                .for_each(|path| session.log(&format!("wrote {}", path.display())));
        } else if self.are_kept {
            session.log("the changes so far are kept; repeat the command to finish");
        } else {
            for undo in self.undo.into_iter().rev() {
                if let Err(why) = undo.run().await {
                    session.log(&format!("warning: a change was not undone: {why}"));
                }
            }
        }
        drop(self.lock);
        result
    }

    fn owner(&self, user: Option<&str>) -> Result<Option<Owner>, CliError> {
        let Some(name) = user.filter(|_| self.layout.is_system) else { return Ok(None) };
        let user = User::from_name(name).ok().flatten().ok_or_else(|| CliError::Refused {
            what: format!("the user {name} does not exist"),
            hint: "install the package, or run `systemd-sysusers flux.conf`".to_owned(),
        })?;
        Ok(Some((user.uid.as_raw(), user.gid.as_raw())))
    }
}

impl Undo {
    async fn run(self) -> Result<(), String> {
        let (result, path) = match self {
            Undo::Systemctl(args) => return units::systemctl(&args).await,
            Undo::RemoveDirectory(path) => (fs::remove_dir(&path), path),
            Undo::RemoveTree(path) => (fs::remove_dir_all(&path), path),
            Undo::RemoveFile(path) => (fs::remove_file(&path), path),
            Undo::Restore { path, contents, mode, owner } => {
                (write_file(&path, &contents, mode, Some(owner)), path)
            }
            Undo::Rename { from, to } => (fs::rename(from, &to), to),
        };
        match result {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(format!("{}: {error}", path.display()))
            }
            _ => Ok(()),
        }
    }
}

/// Returns the step that puts the file at `path` back as it is now.
fn saved(path: &Path) -> io::Result<Undo> {
    let path = path.to_owned();
    match path.symlink_metadata() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Undo::RemoveFile(path)),
        Err(error) => Err(error),
        Ok(old) if !old.is_file() => Err(io::Error::other("it is not a regular file")),
        Ok(old) => Ok(Undo::Restore {
            contents: fs::read(&path)?,
            path,
            mode: old.mode() & 0o7777,
            owner: (old.uid(), old.gid()),
        }),
    }
}

/// Replaces a file atomically and durably. The temporary file has a fixed name, so a repetition removes one that a kill
/// has left.
pub(crate) fn write_file(path: &Path, contents: &[u8], mode: u32, owner: Option<Owner>) -> io::Result<()> {
    Replacement::prepare_exclusive(path, 0o600)?.with_access(mode, owner)?.commit(contents)
}

fn failed(verb: &str, path: &Path, error: &io::Error) -> CliError {
    CliError::Other(format!("cannot {verb} {}: {error}", path.display()))
}
