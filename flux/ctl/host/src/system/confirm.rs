//! Asks the user before a command loses data.

use std::io::{self, BufRead, IsTerminal, Read};

use flux_session::{CliError, Session};
use tokio::sync::oneshot;

const ANSWER_BYTES_MAX: u64 = 64;

/// Fails unless the user agrees, with `--yes` or at a terminal.
pub(crate) async fn ask(session: &Session<'_>, question: &str, yes: bool) -> Result<(), CliError> {
    if yes {
        return Ok(());
    }
    if io::stdin().is_terminal() {
        session.log(&format!("{question} [y/N]"));
        let (sender, answer) = oneshot::channel();
        // A blocking task would keep the runtime from ending after an interrupt.
        std::thread::spawn(move || {
            let mut line = String::new();
            let is_read = io::stdin().lock().take(ANSWER_BYTES_MAX).read_line(&mut line).is_ok();
            sender.send(is_read && matches!(line.trim().to_lowercase().as_str(), "y" | "yes"))
        });
        if answer.await.unwrap_or(false) {
            return Ok(());
        }
    }
    Err(CliError::Refused {
        what: "not confirmed, so nothing was changed".to_owned(),
        hint: "to go ahead, repeat the command with --yes".to_owned(),
    })
}
