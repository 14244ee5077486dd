//! What `run` does on each signal apart from SIGTERM and the first SIGINT. None of them ends it without a drain.

use std::io;
use std::time::Duration;

use flux_session::Session;
use futures_util::stream::{self, BoxStream, SelectAll, StreamExt};
use nix::sys::signal::Signal::{self, *};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use crate::event_loop::control::Request;
use crate::process::family::Family;
use crate::process::terminal;

/// The signals that the program gets if it handles them.
const FORWARDED: [Signal; 5] = [SIGUSR1, SIGUSR2, SIGQUIT, SIGALRM, SIGPWR];

/// These are forwarded only without a terminal, where someone must have sent them on purpose. A terminal sends them by
/// itself, and Apache, for one, takes SIGWINCH as a request to stop.
const FORWARDED_WITHOUT_TERMINAL: [Signal; 3] = [SIGWINCH, SIGTTIN, SIGTTOU];

/// A shell that exits sends SIGHUP to its jobs shortly before the terminal closes.
const CLOSE_WAIT: Duration = Duration::from_millis(200);

/// After this long without a terminal and without a signal, the next SIGHUP is no longer the result of its closing.
const DETACH_TIME: Duration = Duration::from_secs(1);

/// A launcher may pass on the SIGINT that the terminal has also sent, so only a later one counts as a second Ctrl-C.
const ECHO_TIME: Duration = Duration::from_secs(1);

pub(crate) struct Signals {
    received: SelectAll<BoxStream<'static, Signal>>,
    has_terminal: bool,
    is_under_nohup: bool,
}

impl Signals {
    /// Installs the handlers. An embedded `run`, which does not own the process, handles only SIGHUP.
    pub fn install(owns_process: bool, is_under_nohup: bool) -> io::Result<Signals> {
        let has_terminal = terminal::is_present();
        let mut handled = vec![SIGHUP];
        if owns_process {
            handled.extend(FORWARDED.into_iter().chain([SIGTSTP, SIGINT]));
            handled.extend(FORWARDED_WITHOUT_TERMINAL.into_iter().filter(|_| !has_terminal));
        }
        let mut received = SelectAll::new();
        for name in handled {
            let mut handler = signal(SignalKind::from_raw(name as i32))?;
            received.push(stream::poll_fn(move |cx| handler.poll_recv(cx)).map(move |()| name).boxed());
        }
        if owns_process {
            flux_runtime::survive_signals()?;
        }
        Ok(Signals { received, has_terminal, is_under_nohup })
    }

    pub async fn handle(mut self, session: &Session<'_>, family: &Family, reloads: &mpsc::Sender<Request>) {
        let mut first_interrupt = None;
        while let Some(signal) = self.next().await {
            match signal {
                SIGINT => {
                    family.is_interrupted.set(true);
                    if first_interrupt.get_or_insert_with(Instant::now).elapsed() >= ECHO_TIME {
                        family.hurry.cancel();
                    }
                }
                SIGHUP if self.has_terminal && is_terminal_closing().await => {
                    if !self.is_under_nohup && !session.stop.is_cancelled() {
                        session.log("stopping, because the terminal was closed");
                        session.stop.cancel();
                    }
                }
                // A request that is waiting will start the latest program anyway.
                SIGHUP if reloads.capacity() < reloads.max_capacity() => {}
                SIGHUP => _ = reloads.try_send(Request::default()),
                SIGTSTP => {
                    session.log("ignoring SIGTSTP, because the lease would expire; Ctrl-C stops the program")
                }
                _ if family.forward(signal) => {}
                SIGQUIT => session.stop.cancel(),
                SIGWINCH => {}
                _ => session.log(&format!("ignoring {signal}, which the program does not handle")),
            }
        }
    }

    /// Waits for a signal, and meanwhile notices that the process has outlived its terminal, as after `disown`.
    async fn next(&mut self) -> Option<Signal> {
        while self.has_terminal {
            let was_present = terminal::is_present();
            match timeout(DETACH_TIME, self.received.next()).await {
                Ok(signal) => return signal,
                Err(_) => self.has_terminal = was_present,
            }
        }
        self.received.next().await
    }
}

async fn is_terminal_closing() -> bool {
    sleep(CLOSE_WAIT).await;
    !terminal::is_present()
}
