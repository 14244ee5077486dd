//! The command line of `run`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use nix::sys::signal::Signal;

use crate::DRAIN_MIN;
use crate::cli::instance_flags::InstanceFlags;
use crate::cli::values::duration;

pub(in crate::cli) const HELP: &str = "Examples:
  registryctl run web --port 8082 -- ./server
  registryctl run web --port auto --health-path / -- sh -c 'exec python3 -m http.server $PORT'

The program gets its port in the variable PORT, and is registered once its health check passes. It must stay in the foreground.
SIGTERM, Ctrl-C or closing the terminal drains it, stops it and deregisters it.
With --port auto, SIGHUP or `registryctl reload` starts a new copy and stops the old one once the new one is ready.
SIGUSR1, SIGUSR2 and SIGQUIT are passed on if the program handles them.
When the program exits, registryctl exits with its code.";

#[derive(Clone, Debug, Args)]
pub(in crate::cli) struct Run {
    #[command(flatten)]
    pub(super) instance: InstanceFlags,
    /// The port that the program listens on, or `auto` to pick a free one for each copy [default: from --url].
    #[arg(long, value_parser = port)]
    pub(super) port: Option<Port>,
    #[command(flatten)]
    pub(super) routes: crate::cli::routes::RouteFlags,
    /// Read the version from this file each time that a copy starts. A relative path starts at --directory.
    #[arg(long, value_name = "FILE", conflicts_with = "version")]
    pub(super) version_file: Option<PathBuf>,
    /// The program's working directory. Links in it are followed anew for each copy [default: the current one, by its
    /// name in $PWD].
    #[arg(long, value_name = "DIRECTORY")]
    pub(super) directory: Option<PathBuf>,
    /// How long the program may take to start [default: 5m, or --deadline for a replacement].
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(super) start_timeout: Option<Duration>,
    /// How long a drain waits for minReady, and again for the balancers, before the program is stopped anyway.
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = duration)]
    pub(super) deadline: Duration,
    /// The least time to drain, for proxies and clients that confirm nothing. At least 500ms.
    #[arg(long, value_name = "DURATION", default_value = "500ms", value_parser = drain_time)]
    pub(super) drain: Duration,
    /// The signal that asks the program to stop, such as QUIT for nginx.
    #[arg(long, value_name = "SIGNAL", default_value = "TERM", value_parser = stop_signal)]
    pub(super) stop_signal: Signal,
    /// The time between the stop signal and SIGKILL.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration)]
    pub(super) grace: Duration,
    /// Accept a listener on the port that belongs neither to the program's processes nor to a container engine.
    #[arg(long)]
    pub(super) any_listener: bool,
    /// Give the program registryctl's token and client certificate, in the REGISTRY_* variables. By default these
    /// variables are removed from its environment.
    #[arg(long)]
    pub(super) pass_credentials: bool,
    /// The program and its arguments.
    #[arg(last = true, required = true, value_name = "COMMAND")]
    pub(super) command: Vec<OsString>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Port {
    Fixed(u16),
    Auto,
}

fn port(text: &str) -> Result<Port, &'static str> {
    match text.parse() {
        Ok(port @ 1..) => Ok(Port::Fixed(port)),
        _ if text.eq_ignore_ascii_case("auto") => Ok(Port::Auto),
        _ => Err("expected a number from 1 to 65535, or auto"),
    }
}

fn drain_time(text: &str) -> Result<Duration, String> {
    duration(text).map(|time| time.max(DRAIN_MIN))
}

fn stop_signal(text: &str) -> Result<Signal, &'static str> {
    let name = text.to_ascii_uppercase();
    let signal = match text.parse::<i32>() {
        Ok(number) => Signal::try_from(number),
        Err(_) => format!("SIG{}", name.strip_prefix("SIG").unwrap_or(&name)).parse(),
    };
    match signal {
        Ok(Signal::SIGSTOP | Signal::SIGCONT) | Err(_) => {
            Err("expected a signal that ends a program, such as TERM, INT or QUIT")
        }
        Ok(signal) => Ok(signal),
    }
}
