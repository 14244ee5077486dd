//! The user's `ssh`, and the destinations at which it reaches a cluster's hosts.

mod sharing;
mod tunnel;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use tokio::process::Command;

use self::sharing::SharedConnection;
pub use self::tunnel::SshTunnel;

/// The first three limit the wait for a host that is silent to 15 s at first, and to 45 s later. The others turn off what the
/// user's configuration does for a login.
const OPTIONS: [&str; 5] = [
    "ConnectTimeout=15",
    "ServerAliveInterval=15",
    "ServerAliveCountMax=3",
    "RemoteCommand=none",
    "ClearAllForwardings=yes",
];

/// How long a command waits for a login of the tunnel or of another command, before it logs in beside that.
const OTHER_LOGIN_WAIT: Duration = Duration::from_secs(5);

/// The exit code of `ssh` itself.
pub const SSH_FAILED: i32 = 255;

/// The destination of each host, such as `root@a`, by the host's address in the cluster.
pub type Destinations = BTreeMap<IpAddr, String>;

/// Returns `ssh` for `destination`, which the caller must still add to its arguments. The user's configuration applies, with its checks of
/// host keys. Commands that follow each other within a minute share one login.
pub async fn command(destination: &str) -> Command {
    // `ssh` itself then reports what is wrong with it, and works without a place for the socket.
    let Ok(shared) = SharedConnection::find(destination).await else { return unshared_command() };
    drop(shared.lock(OTHER_LOGIN_WAIT).await);
    shared.opening_command()
}

fn unshared_command() -> Command {
    let mut command = Command::new("ssh");
    command.args(OPTIONS.into_iter().flat_map(|option| ["-o", option])).kill_on_drop(true);
    command
}

/// Describes why [`command`] has not started.
pub fn not_started(error: &std::io::Error) -> String {
    format!("cannot start ssh: {error}; install an OpenSSH client")
}

/// Returns the likely cause if `ssh` has printed `message` because the host refuses connections.
pub fn refusal_hint(message: &str) -> Option<&'static str> {
    message.contains("Connection refused").then_some(
        "if sshd runs there, a firewall limits the rate of logins, as `ufw limit` and fail2ban do, so wait and repeat the command",
    )
}

/// Parses the value of a flag that takes a destination.
pub fn destination(text: &str) -> Result<String, &'static str> {
    let text = text.trim();
    let is_plain = !text.starts_with('-') && !text.contains(|c: char| c.is_whitespace() || c.is_control());
    // An IPv6 address has several colons.
    let has_port = !text.starts_with("ssh://") && text.matches(':').count() == 1;
    match text {
        _ if has_port => Err("write a port as in ssh://root@host:2222"),
        _ if is_plain && !text.is_empty() => Ok(text.to_owned()),
        _ => Err("expected what `ssh` takes, such as root@203.0.113.1"),
    }
}
