//! The state that every command runs with, and the construction of its client.

use std::io::{self, Write};
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use flux_client::internal::{self, Call, Sources};
use flux_client::{Answer, Builder, Client, Error};
use flux_input::escape::printable_lines;
use tokio_util::sync::CancellationToken;

use crate::CliError;
use crate::output::Output;
use crate::output::console::Console;
use crate::ssh::SshTunnel;

/// The client, options and output streams shared by all commands.
pub struct Session<'a> {
    /// The client for calls to the registry.
    pub client: Client,
    /// The URLs of the nodes that `client` has started with.
    pub endpoints: Vec<String>,
    /// The token and the TLS files of `client`.
    pub credentials: Sources,
    /// The way to the hosts of a context that has SSH destinations. `credentials` has it too.
    pub ssh: Option<SshTunnel>,
    /// The value of `--root`.
    pub root: Option<&'a Path>,
    /// How long each call may take.
    pub timeout: Duration,
    /// The length to which a timeout may grow while a node is slow.
    pub slow_timeout: Duration,
    /// The format of results.
    pub output: Output,
    /// Standard output.
    pub out: &'a mut dyn Write,
    /// Standard error.
    pub console: Console<'a>,
    /// Cancelled by the first signal.
    pub stop: CancellationToken,
}

impl Session<'_> {
    /// Makes a call for which the SDK has no method.
    pub async fn call<C: Call>(&self, request: C) -> Result<Answer<C::Reply>, Error> {
        internal::call(&self.client, request).await
    }

    /// Returns the actor that is recorded for writes.
    pub fn actor(&self) -> String {
        internal::actor(&self.client).to_owned()
    }

    /// Returns a client with the same credentials, for an endpoint that the user has named.
    pub fn client_at(&self, endpoint: &str, timeout: Duration) -> Result<Client, Error> {
        client(&[endpoint.to_owned()], &self.credentials, timeout..self.slow_timeout)
    }

    /// Returns the timeouts for another [`client`].
    pub fn timeouts(&self) -> Range<Duration> {
        self.timeout..self.slow_timeout
    }

    /// Writes a result to standard output, with control characters escaped. If the reader has gone away, as `head` does, the command continues, because
    /// its exit code must still tell whether it succeeded.
    pub fn print(&mut self, text: &str) -> Result<(), CliError> {
        match self.print_while_read(text) {
            Err(CliError::OutputClosed) => Ok(()),
            result => result,
        }
    }

    /// Like [`Session::print`], for a command that only prints. It ends when the reader has gone away.
    pub fn print_while_read(&mut self, text: &str) -> Result<(), CliError> {
        self.console.end_progress();
        self.write(printable_lines(text).as_bytes()).map_err(|error| match error.kind() {
            io::ErrorKind::BrokenPipe => CliError::OutputClosed,
            _ => CliError::Other(format!("cannot write to stdout: {error}")),
        })
    }

    /// Writes data that must arrive to standard output.
    pub fn write(&mut self, data: &[u8]) -> io::Result<()> {
        self.out.write_all(data).and_then(|()| self.out.flush())
    }

    /// Writes a message to standard error.
    pub fn log(&self, text: &str) {
        self.console.log(text);
    }

    /// Writes an error that does not end the command, with its hint. Returns its exit code and its message.
    pub fn log_error(&self, error: CliError) -> (u8, String) {
        let (code, what, hint) = error.explain(&self.endpoints);
        [&what, &hint].iter().filter(|text| !text.is_empty()).for_each(|text| self.log(text));
        (code, what)
    }
}

/// A call's timeout is the start of `timeouts`, and grows up to its end while a node is slow.
pub fn client(
    endpoints: &[String],
    credentials: &Sources,
    timeouts: Range<Duration>,
) -> Result<Client, Error> {
    builder(endpoints, credentials, timeouts).build()
}

/// Returns the builder of a [`client`].
pub fn builder(endpoints: &[String], credentials: &Sources, timeouts: Range<Duration>) -> Builder {
    let builder = Client::builder(endpoints).name(operator()).call_timeout(timeouts.start);
    internal::for_operator(builder, credentials.clone(), timeouts.end)
}

/// Returns the actor recorded for writes: the program, user and host names.
fn operator() -> String {
    /// The maximum number of characters kept from the user name and from the host name.
    const PART_MAX: usize = 64;
    let part =
        |text: String| text.trim().chars().filter(|c| !c.is_control()).take(PART_MAX).collect::<String>();
    let user = std::env::var("USER").or_else(|_| std::env::var("LOGNAME")).map(part).unwrap_or_default();
    let machine = std::fs::read_to_string("/proc/sys/kernel/hostname").map(part).unwrap_or_default();
    match (user.as_str(), machine.as_str()) {
        ("", "") => "registryctl".to_owned(),
        ("", machine) => format!("registryctl on {machine}"),
        (user, machine) => format!("registryctl {user}@{machine}"),
    }
}
