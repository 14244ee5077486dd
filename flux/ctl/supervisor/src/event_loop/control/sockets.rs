//! The two sockets of a supervisor, and who may use them.
//!
//! A request can replace the whole command line, and the supervisor of a container is root. The socket for requests is
//! therefore a file in a directory that only the supervisor's user can open. A supervisor without such a directory
//! has only an abstract name. Every container on the host's network can reach that, so its socket checks the peer's namespaces.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::os::unix::net::{self, SocketAddr};
use std::path::{Path, PathBuf};

use nix::libc;
use nix::unistd::{Pid, geteuid, getpid};
use tokio::net::{UnixListener, UnixStream};

use crate::system::processes::{self, Process};
use crate::system::sys;

/// The directory that systemd creates for a unit.
const RUNTIME_VARIABLE: &str = "RUNTIME_DIRECTORY";

/// The listeners of this process. It has at least one.
pub(crate) struct Listeners {
    file: Option<(UnixListener, SocketFile)>,
    named: Option<UnixListener>,
}

/// A client, and why it is refused, if it is.
pub(super) struct Peer {
    pub stream: UnixStream,
    pub pid: Option<Pid>,
    pub refusal: Option<&'static str>,
}

impl Listeners {
    /// `inherited` is the abstract socket of the program that this one has replaced.
    pub fn open(inherited: Option<RawFd>) -> io::Result<Listeners> {
        let named = match inherited {
            Some(fd) => sys::inherit(fd).map(net::UnixListener::from),
            None => abstract_address(getpid()).and_then(|address| net::UnixListener::bind_addr(&address)),
        };
        let candidates = directories(std::env::var(RUNTIME_VARIABLE).ok(), geteuid().as_raw());
        let file = candidates.iter().find_map(|directory| SocketFile::bind(directory).ok());
        match named.and_then(into_tokio) {
            Err(error) if file.is_none() => Err(error),
            named => Ok(Listeners { file, named: named.ok() }),
        }
    }

    /// Returns the abstract socket. The next program creates its own file.
    pub fn descriptor(&self) -> Option<RawFd> {
        self.named.as_ref().map(AsRawFd::as_raw_fd)
    }

    pub(super) async fn accept(&self) -> io::Result<Peer> {
        let accept = async |listener: Option<&UnixListener>| match listener {
            Some(listener) => listener.accept().await.map(|(stream, _)| stream),
            None => std::future::pending().await,
        };
        let (stream, is_from_file) = tokio::select! {
            stream = accept(self.file.as_ref().map(|(listener, _)| listener)) => (stream?, true),
            stream = accept(self.named.as_ref()) => (stream?, false),
        };
        let credentials = stream.peer_cred()?;
        // The id is 0 if the peer is outside this PID namespace and those below it.
        let pid = credentials.pid().filter(|pid| *pid != 0).map(Pid::from_raw);
        let refusal = if ![0, geteuid().as_raw()].contains(&credentials.uid()) {
            Some("only root and the user of that process may reload it")
        } else if !self.admits(pid, is_from_file) {
            Some(
                "a process in another container or sandbox cannot reload it; use this host's current registryctl",
            )
        } else {
            None
        };
        Ok(Peer { stream, pid, refusal })
    }

    fn admits(&self, peer: Option<Pid>, is_from_file: bool) -> bool {
        let (Some(peer), Some(own)) = (peer.and_then(Namespaces::of), Namespaces::of(getpid())) else {
            // A unit with ProtectProc= cannot see root's processes.
            return is_from_file;
        };
        // systemd gives each command of a sandboxed unit its own mounts, so without a file, ExecReload= has no other way.
        let may_differ = is_from_file || self.file.is_none();
        let is_of_host = || Namespaces::of(Pid::from_raw(1)).is_some_and(|init| init.mount == peer.mount);
        peer.pid_depth == own.pid_depth && (may_differ || peer.mount == own.mount || is_of_host())
    }
}

/// Identifies a process's namespaces by files that every user can read, unlike the links in `/proc/PID/ns`.
struct Namespaces {
    /// How many PID namespaces it is in.
    pid_depth: usize,
    /// The id of its first mount. Mounts in different namespaces have different ids.
    mount: String,
}

impl Namespaces {
    fn of(pid: Pid) -> Option<Namespaces> {
        let ids = processes::status_field(pid, "NSpid:").filter(|_| processes::is_available())?;
        let mounts = fs::read(format!("/proc/{pid}/mountinfo")).ok()?;
        let mount = String::from_utf8_lossy(&mounts).split_whitespace().next()?.to_owned();
        Some(Namespaces { pid_depth: ids.split_whitespace().count(), mount })
    }
}

/// Removes the socket when it is dropped.
struct SocketFile {
    directory: File,
}

impl SocketFile {
    fn bind(path: &Path) -> io::Result<(UnixListener, SocketFile)> {
        // If it exists, its owner and mode decide.
        let _ = DirBuilder::new().mode(0o700).create(path);
        let directory = open_directory(path)?;
        let found = directory.metadata()?;
        if found.uid() != geteuid().as_raw() || found.mode() & 0o077 != 0 {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        // systemd-tmpfiles does not clean a locked directory.
        let _ = directory.try_lock_shared();
        let socket = file_address(&directory, getpid());
        let _ = fs::remove_file(&socket); // a killed process or a handover has left it
        let listener = net::UnixListener::bind(&socket)?;
        fs::set_permissions(&socket, fs::Permissions::from_mode(0o600))?;
        Ok((into_tokio(listener)?, SocketFile { directory }))
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        let _ = fs::remove_file(file_address(&self.directory, getpid()));
    }
}

/// Connects to the supervisor `pid`. Fails with `ConnectionRefused` if it has no socket.
pub(super) fn connect(pid: u32) -> io::Result<UnixStream> {
    let pid = Pid::from_raw(pid.cast_signed());
    let server = match connect_to_file(pid) {
        Some(server) => server,
        None => net::UnixStream::connect_addr(&abstract_address(pid)?)?,
    };
    server.set_nonblocking(true)?;
    let server = UnixStream::from_std(server)?;
    if server.peer_cred()?.pid() != Some(pid.as_raw()) {
        return Err(io::Error::other("another process has taken its socket"));
    }
    Ok(server)
}

/// Looks through the supervisor's root directory, because its unit may have private mounts.
fn connect_to_file(pid: Pid) -> Option<net::UnixStream> {
    let user = processes::status_field(pid, "Uid:")?.split_whitespace().nth(1)?.parse().ok()?;
    directories(Process::read(pid)?.variable(RUNTIME_VARIABLE), user).iter().find_map(|path| {
        let directory = open_directory(Path::new(&format!("/proc/{pid}/root{}", path.display()))).ok()?;
        net::UnixStream::connect(file_address(&directory, pid)).ok()
    })
}

/// Returns the directories that may have the socket of a supervisor, best first. Root avoids `/tmp`, which containers
/// often mount.
fn directories(runtime: Option<String>, user: u32) -> Vec<PathBuf> {
    let of_unit = runtime.as_deref().and_then(|all| all.split(':').next()).filter(|it| it.starts_with('/'));
    let parents = of_unit.into_iter().chain([if user == 0 { "/run" } else { "/tmp" }]);
    parents.map(|parent| Path::new(parent).join(format!("registryctl-run-{user}"))).collect()
}

fn open_directory(path: &Path) -> io::Result<File> {
    File::options().read(true).custom_flags(libc::O_DIRECTORY | libc::O_NOFOLLOW).open(path)
}

/// The path leads through the descriptor, because the address of a socket has at most 107 bytes.
fn file_address(directory: &File, pid: Pid) -> String {
    format!("/proc/self/fd/{}/{}-{pid}", directory.as_raw_fd(), pid_namespace())
}

fn abstract_address(pid: Pid) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(format!("registryctl-run/{}/{pid}", pid_namespace()))
}

/// Containers can share directories and abstract names, while the same process id exists in each.
fn pid_namespace() -> u64 {
    fs::metadata("/proc/self/ns/pid").map_or(0, |found| found.ino())
}

fn into_tokio(listener: net::UnixListener) -> io::Result<UnixListener> {
    listener.set_nonblocking(true)?;
    UnixListener::from_std(listener)
}
