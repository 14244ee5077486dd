//! Parses and runs the commands that a request has.

use std::io;

use flux_session::output::Output;
use flux_session::output::console::Console;
use flux_session::{CliError, Session};

use crate::{Command, Parser};

/// Returns `None` for a command that is not one of this package.
pub(super) fn parse(words: &[String], parser: Parser) -> Result<Option<Command>, CliError> {
    parser(words).map_err(|error| CliError::Usage {
        what: error.to_string().split("\n\n").next().unwrap_or_default().replace('\n', " "),
        hint: String::new(),
    })
}

/// Runs a command as if it had been given here, and returns its output.
pub(super) async fn capture(
    session: &Session<'_>,
    command: &Command,
    json: bool,
    parser: Parser,
) -> Result<String, CliError> {
    let (mut out, mut err) = (Vec::new(), io::stderr());
    let mut inner = Session {
        client: session.client.clone(),
        credentials: session.credentials.clone(),
        ssh: None,
        output: Output { json },
        out: &mut out,
        console: Console::new(&mut err, false),
        stop: session.stop.clone(),
        endpoints: session.endpoints.clone(),
        root: session.root,
        timeout: session.timeout,
        slow_timeout: session.slow_timeout,
    };
    Box::pin(crate::run(&mut inner, command, parser)).await?;
    drop(inner);
    Ok(String::from_utf8_lossy(&out).into_owned())
}
