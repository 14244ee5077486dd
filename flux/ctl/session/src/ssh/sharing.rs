//! The one SSH connection to a host that all commands of this user share. Firewalls limit the rate of logins: `ufw limit` refuses
//! the sixth in 30 s.

use std::fs::{DirBuilder, File, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use nix::unistd::geteuid;
use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout};

use crate::host::secret;

/// An unused connection ends after this time. That outlasts the 30 s in which ufw counts logins.
const PERSIST_OPTION: &str = "ControlPersist=60";

/// The limit for `ssh -G` and `ssh -O check`. The user's configuration may run programs and look up names.
const QUERY_TIMEOUT: Duration = Duration::from_secs(15);
const LOCK_INTERVAL: Duration = Duration::from_millis(20);

/// The connection to one destination, which need not be open.
#[derive(Clone, Debug)]
pub(super) struct SharedConnection {
    destination: String,
    socket: PathBuf,
    /// Whether the user's configuration has named the socket, and decides how long it lasts.
    is_configured: bool,
    /// Locked during a login.
    lock: PathBuf,
}

impl SharedConnection {
    /// Returns the connection of the user's configuration if that would last or is open, and otherwise one of our own.
    pub(super) async fn find(destination: &str) -> io::Result<SharedConnection> {
        let mut query = Command::new("ssh");
        query.args(["-G", "--", destination]).stdin(Stdio::null()).kill_on_drop(true);
        let settings = timeout(QUERY_TIMEOUT, query.output()).await??.stdout;
        let settings = String::from_utf8_lossy(&settings);
        let setting = |key: &str| settings.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(' '));

        // Another key, agent or jump host must not get this connection.
        let agent = std::env::var("SSH_AUTH_SOCK").unwrap_or_default();
        let name = format!("{:.24}", secret::hash(&format!("{destination}\n{agent}\n{settings}")));
        let socket = directory()?.join(name);
        let own = SharedConnection {
            destination: destination.to_owned(),
            lock: socket.with_extension("lock"),
            socket,
            is_configured: false,
        };
        let Some(path) = setting("controlpath").filter(|path| *path != "none") else { return Ok(own) };
        let configured = SharedConnection { socket: path.into(), is_configured: true, ..own.clone() };
        let would_last = matches!(setting("controlmaster"), Some("auto" | "true"))
            && setting("controlpersist").is_some_and(|time| time != "no");
        Ok(if would_last || configured.responds().await { configured } else { own })
    }

    /// Returns `ssh` without a destination. It opens the connection if necessary.
    pub(super) fn opening_command(&self) -> Command {
        self.command("ControlMaster=auto")
    }

    /// Returns `ssh` without a destination, for a connection that is open.
    pub(super) fn using_command(&self) -> Command {
        self.command("ControlMaster=no")
    }

    fn command(&self, role: &str) -> Command {
        let mut command = super::unshared_command();
        command.args(["-o", role]);
        if !self.is_configured {
            command.args(["-o", PERSIST_OPTION, "-S"]).arg(&self.socket);
        }
        command
    }

    /// Returns whether the socket exists. `ssh` removes it when the connection ends, unless it is killed.
    pub(super) fn has_socket(&self) -> bool {
        self.socket.exists()
    }

    /// Returns whether an `ssh` has the connection open.
    pub(super) async fn responds(&self) -> bool {
        self.control("check").await
    }

    /// Makes later commands log in anew. Those that use the connection keep it.
    pub(super) async fn stop(&self) {
        self.control("stop").await;
    }

    async fn control(&self, request: &str) -> bool {
        let mut command = self.using_command();
        command.args(["-O", request, "--", &self.destination]).stdin(Stdio::null());
        let output = timeout(QUERY_TIMEOUT, command.output()).await;
        output.is_ok_and(|output| output.is_ok_and(|output| output.status.success()))
    }

    /// Returns the file that has the host's last reason for not forwarding a connection.
    pub(super) fn answer_file(&self) -> PathBuf {
        self.lock.with_extension("refusal")
    }

    /// Waits until no other login is in progress. Others then wait for as long as any process has the returned file open.
    pub(super) async fn lock(&self, limit: Duration) -> io::Result<File> {
        let deadline = Instant::now() + limit;
        let file = File::options().read(true).append(true).create(true).open(&self.lock)?;
        loop {
            match file.try_lock() {
                Ok(()) => return Ok(file),
                Err(TryLockError::Error(error)) => return Err(error),
                Err(TryLockError::WouldBlock) if Instant::now() >= deadline => {
                    return Err(io::Error::other("an earlier login has not completed"));
                }
                Err(TryLockError::WouldBlock) => sleep(LOCK_INTERVAL).await,
            }
        }
    }
}

/// Returns a directory that only this user can enter. The path of a socket has at most about 100 bytes, which the home directory or
/// TMPDIR may exceed.
fn directory() -> io::Result<PathBuf> {
    let path = PathBuf::from(format!("/tmp/flux-ssh-{}", geteuid()));
    match DirBuilder::new().mode(0o700).create(&path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
            return Err(io::Error::other(format!("cannot create {}: {error}", path.display())));
        }
        _ => {}
    }
    // Whoever can write there could pass for the hosts.
    let found = path.symlink_metadata()?;
    if found.is_dir() && found.uid() == geteuid().as_raw() && found.mode() & 0o077 == 0 {
        return Ok(path);
    }
    Err(io::Error::other(format!("{} is not a private directory of this user; remove it", path.display())))
}
