//! Tells `systemctl reload` whether a server has applied its configuration, which a signal cannot do.
//!
//! Under systemd, a server listens on an abstract Unix socket with its process id in the name. It answers a connection
//! with what it has not applied, or with nothing.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::{sleep, timeout};

/// Below the 90 s that systemd gives a reload by default.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);
/// An answer of this size fits into the socket's buffer, so writing it never waits.
const ANSWER_BYTES_MAX: usize = 4096;
/// The pause after a failed or refused connection.
const ACCEPT_PAUSE: Duration = Duration::from_millis(10);

/// The server's end.
#[derive(Debug)]
pub struct Listener(Option<UnixListener>);

/// One connection that waits for a result.
#[derive(Debug)]
pub struct Question(UnixStream);

impl Listener {
    /// Listens if systemd has started this process. Needs a runtime.
    pub fn open() -> Listener {
        Listener(
            std::env::var_os("NOTIFY_SOCKET").and_then(|_| UnixListener::bind(name(std::process::id())).ok()),
        )
    }

    /// Waits for a connection from this process's user. It is cancel safe.
    pub async fn next(&self) -> Question {
        let Some(listener) = &self.0 else { return std::future::pending().await };
        loop {
            if let Ok((stream, _)) = listener.accept().await
                && stream.peer_cred().is_ok_and(|peer| peer.uid() == nix::unistd::geteuid().as_raw())
            {
                return Question(stream);
            }
            sleep(ACCEPT_PAUSE).await;
        }
    }
}

impl Question {
    /// Answers with the changed keys that need a restart, or with the error of the reload. `remedy` says how to restart.
    pub async fn answer(mut self, result: Result<Vec<String>, String>, remedy: &str) {
        let text = match result {
            Ok(keys) if keys.is_empty() => return,
            Ok(keys) => {
                format!("the other changes apply, but these need a restart: {}; {remedy}", keys.join(", "))
            }
            Err(why) => format!("the previous configuration stays: {why}"),
        };
        let _ = self.0.write_all(&text.as_bytes()[..text.len().min(ANSWER_BYTES_MAX)]).await; // the caller may have left
    }
}

/// Returns what the server `pid` has not applied. A server that does not listen reports nothing.
pub async fn ask(pid: u32) -> io::Result<Option<String>> {
    let stream = match UnixStream::connect(name(pid)).await {
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => return Ok(None),
        stream => stream?,
    };
    // Any user can take an abstract name.
    if stream.peer_cred()?.pid() != i32::try_from(pid).ok() {
        return Ok(None);
    }
    let mut text = Vec::new();
    timeout(ANSWER_TIMEOUT, stream.take(ANSWER_BYTES_MAX as u64).read_to_end(&mut text)).await??;
    Ok((!text.is_empty()).then(|| String::from_utf8_lossy(&text).into_owned()))
}

fn name(pid: u32) -> String {
    format!("\0flux-reload-result/{pid}")
}
