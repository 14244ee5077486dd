//! The `run` command, which starts, replaces and stops any program without dropping a request.
//!
//! This module has the flags and reacts to signals. `replica` takes one child through its life cycle.

mod address;
mod child;
mod health;
mod replica;

use std::ffi::OsString;
use std::pin::pin;
use std::time::Duration;

use clap::{Args, ValueEnum};
use flux_runtime::systemd;
use tokio::signal::unix::{SignalKind, signal};

use self::replica::{NotReady, Replica};
use super::instance_flags::InstanceFlags;
use super::values::duration;
use super::{CliError, Session};
use crate::{DRAIN_MIN, Instance, TTL_DEFAULT};

/// The default of `--start-timeout` for the first child, which has no predecessor to fall back on.
const FIRST_START_TIMEOUT: Duration = Duration::from_secs(300);

pub(super) const HELP: &str = "Examples:
  registryctl run web --port 8082 -- ./server
  registryctl run web --port auto --health-path / -- sh -c 'exec python3 -m http.server $PORT'

The program gets its port in the variable PORT, and is registered once its health check passes.
SIGTERM or Ctrl-C drains it, stops it and deregisters it.
With --port auto, SIGHUP starts a new copy and stops the old one once the new one is ready.
When the program exits, registryctl exits with its code.";

#[derive(Debug, Args)]
pub(super) struct Run {
    #[command(flatten)]
    instance: InstanceFlags,
    /// The port that the program listens on, or `auto` to pick a free one for each copy [default: from --url].
    #[arg(long, value_parser = port)]
    port: Option<Port>,
    /// How registryctl and the balancers check the program [default: http].
    #[arg(long, value_enum, ignore_case = true)]
    health_check: Option<HealthCheck>,
    /// How long the program may take to start [default: 5m, or --deadline for a replacement].
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    start_timeout: Option<Duration>,
    /// How long a drain waits for minReady, and again for the balancers, before the program is stopped anyway.
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = duration)]
    deadline: Duration,
    /// The least time to drain, for proxies and clients that confirm nothing. At least 500ms.
    #[arg(long, value_name = "DURATION", default_value = "500ms", value_parser = drain_time)]
    drain: Duration,
    /// The time between SIGTERM and SIGKILL.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration)]
    grace: Duration,
    /// Give the program registryctl's token and client certificate, in the REGISTRY_* variables. By default these
    /// variables are removed from its environment.
    #[arg(long)]
    pass_credentials: bool,
    /// The program and its arguments.
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Port {
    Fixed(u16),
    Auto,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum HealthCheck {
    /// A GET of --health-path succeeds.
    Http,
    /// The port accepts a connection.
    Tcp,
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

impl Run {
    /// Describes the next child. With `--port auto`, each call picks another port.
    async fn next_instance(&self, session: &Session<'_>) -> Result<Instance, CliError> {
        let usage = |what: &str, hint: &str| CliError::Usage { what: what.to_owned(), hint: hint.to_owned() };
        let InstanceFlags { id, host, url, .. } = &self.instance;
        let port = match self.port {
            Some(Port::Auto) if id.is_some() || url.is_some() => {
                let hint = "each copy has its own id and URL; remove these flags, or give a fixed --port";
                return Err(usage("--port auto cannot be used with --id or --url", hint));
            }
            Some(Port::Auto) => Some(
                address::free_port()
                    .map_err(|error| CliError::Other(format!("cannot find a free port: {error}")))?,
            ),
            Some(Port::Fixed(port)) => Some(port),
            None if url.is_some() => None,
            None => {
                return Err(usage("the instance has no port", "give --port auto, --port NUMBER or --url"));
            }
        };
        let host =
            if host.is_none() && url.is_none() { address::local_host(session.endpoints).await } else { None };
        let mut instance = self.instance.build(host.as_deref(), port, TTL_DEFAULT)?;
        if let Some(kind) = self.health_check.and_then(|kind| kind.to_possible_value()) {
            instance = instance.meta(health::METADATA_KEY, kind.get_name());
        }
        if instance.health_path.is_empty() && health::is_http(&instance) {
            // The balancers must check the same path, whatever their own default.
            instance = instance.health_path("/health");
        }
        if address::is_taken(&instance.host, instance.port).await {
            return Err(CliError::Refused {
                what: format!("another process is listening on {}, port {}", instance.host, instance.port),
                hint: "stop that process, or use another --port".to_owned(),
            });
        }
        Ok(instance)
    }
}

pub(super) async fn run(session: &Session<'_>, flags: &Run) -> Result<(), CliError> {
    // The watchdog shares the supervisor's task, so it falls silent if that task blocks.
    let watchdog = async {
        systemd::run_watchdog(|| std::future::ready(())).await;
        std::future::pending().await
    };
    tokio::select! {
        result = Box::pin(supervise(session, flags)) => result,
        never = watchdog => never,
    }
}

async fn supervise(session: &Session<'_>, flags: &Run) -> Result<(), CliError> {
    // A SIGHUP stays pending in this stream until the start or replacement in progress has ended.
    let mut hangups = signal(SignalKind::hangup())
        .map_err(|error| CliError::Other(format!("cannot handle SIGHUP: {error}")))?;
    flags.instance.warn_about_spaces(session);
    let mut current = Replica::start(session, flags, flags.next_instance(session).await?)?;
    let start = current.become_ready(flags.start_timeout.unwrap_or(FIRST_START_TIMEOUT));
    match session.stop.run_until_cancelled(Box::pin(start)).await {
        Some(Ok(())) | None => {}
        Some(Err(NotReady::Exited(status))) => return exit(current.clean_up(status).await),
        Some(Err(NotReady::Failed(error))) => {
            current.retire(true).await;
            return Err(error);
        }
    }
    while !session.stop.is_cancelled() {
        systemd::ready();
        tokio::select! {
            biased;
            status = current.exited() => return exit(current.clean_up(status).await),
            () = session.stop.cancelled() => {}
            _ = hangups.recv() => match Box::pin(replace(session, flags, current)).await {
                Ok(serving) => current = serving,
                Err(code) => return exit(code),
            },
        }
    }
    systemd::stopping(flags.deadline + flags.grace);
    exit(current.retire(true).await)
}

/// Replaces `old` with a new child. Returns the one that is serving afterwards, or the exit code if it has exited.
async fn replace<'a, 's>(
    session: &'a Session<'s>,
    flags: &'a Run,
    mut old: Replica<'a, 's>,
) -> Result<Replica<'a, 's>, u8> {
    systemd::reloading();
    if flags.port != Some(Port::Auto) {
        session.log("ignoring SIGHUP: replacing the program needs --port auto");
        return Ok(old);
    }
    let failed = |old: &Replica<'_, '_>, error: CliError| {
        let (_, what, hint) = error.explain(session.endpoints);
        [what, hint].iter().filter(|text| !text.is_empty()).for_each(|text| session.log(text));
        session.log(&format!("the replacement failed, and {} keeps serving", old.id()));
    };
    let mut new =
        match flags.next_instance(session).await.and_then(|next| Replica::start(session, flags, next)) {
            Ok(new) => new,
            Err(error) => {
                failed(&old, error);
                return Ok(old);
            }
        };
    let ready = tokio::select! {
        status = old.exited() => return Err(tokio::join!(old.clean_up(status), new.retire(true)).0),
        ready = new.become_ready_to_replace(flags.start_timeout.unwrap_or(flags.deadline)) => ready,
        () = session.stop.cancelled() => return while_retiring(old, new.retire(true)).await,
    };
    match ready {
        Ok(()) => while_retiring(new, old.retire(false)).await,
        Err(NotReady::Exited(status)) => {
            new.clean_up(status).await;
            failed(&old, CliError::Exit(0));
            Ok(old)
        }
        Err(NotReady::Failed(error)) => {
            failed(&old, error);
            while_retiring(old, new.retire(false)).await
        }
    }
}

/// Waits for the retirement of another replica, and deregisters `serving` at once if it exits meanwhile.
async fn while_retiring<'a, 's>(
    mut serving: Replica<'a, 's>,
    retirement: impl Future<Output = u8>,
) -> Result<Replica<'a, 's>, u8> {
    let mut retirement = pin!(retirement);
    tokio::select! {
        _ = &mut retirement => Ok(serving),
        status = serving.exited() => Err(tokio::join!(serving.clean_up(status), retirement).0),
    }
}

fn exit(code: u8) -> Result<(), CliError> {
    if code == 0 { Ok(()) } else { Err(CliError::Exit(code)) }
}
