//! The command line of `run`.

use std::ffi::OsString;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

use clap::{Args, ValueEnum};
use flux_client::{DRAIN_MIN, Instance, check_version};
use flux_plan::HangPolicy;
use flux_probe::{Kind, key};
use flux_records::deadline::{DEADLINE_KEY, DrainDeadline};
use flux_records::standby::{self, STANDBY_KEY};
use flux_records::wait::{WAIT_TIME_KEY, WAIT_TIME_MAX};
use flux_schedule::Schedule;
use flux_session::CliError;
use flux_session::flags::calls;
use flux_session::flags::instance::InstanceFlags;
use flux_session::flags::routes::RouteFlags;
use flux_session::flags::values::duration;
use nix::sys::signal::Signal;

/// The default of `--start-timeout`, except for a reload.
const FIRST_START_TIMEOUT: Duration = Duration::from_secs(300);

/// The default of `--ready-after`.
const READY_AFTER: Duration = Duration::from_secs(5);

/// The default of `--replace-hung`.
const HANG_TIME: Duration = Duration::from_secs(30);

/// The limits of `--replace-hung`. A copy counts as failing only after the first.
const HANG_TIMES: RangeInclusive<Duration> = Duration::from_secs(10)..=Duration::from_hours(24);

/// The limit of `--copies`. Each copy costs the supervisor a registration and a buffer for its output.
pub(crate) const COPIES_MAX: u32 = 32;

pub(crate) const HELP: &str = "Examples:
  registryctl run web --port 8082 -- ./server
  registryctl run web --port auto --health-path / -- python3 -m http.server '$PORT'
  registryctl run web --port auto --follow --version v1 -- '/srv/web/{version}/server'
  registryctl run web --follow --version v1 --image 'shop:{version}' --container-port 3000
  registryctl run jobs --port none --copies 2 --restart always -- ./worker
  registryctl run report --schedule '0 3 * * *' -- ./send-report

The program gets its port in the variable PORT, and $PORT in an argument without spaces is replaced by it.
The program is registered once its health check passes. It must stay in the foreground.
SIGTERM, Ctrl-C or closing the terminal drains it, stops it and deregisters it.
With --port auto, SIGHUP or `registryctl reload` starts a new copy and stops the old one once the new one is ready.
With --follow, `registryctl deploy` replaces the program on all hosts, and rolls a broken release back.
SIGUSR1, SIGUSR2 and SIGQUIT are passed on if the program handles them.
When the program exits, registryctl exits with its code. With --restart always, it starts the program again.";

#[derive(Clone, Debug, Args)]
#[allow(missing_docs, reason = "clap would put doc comments in the help")]
pub struct Run {
    #[command(flatten)]
    pub instance: InstanceFlags,
    /// The port that the program listens on, `auto` to pick a free one for each copy, or `none` for a worker [default:
    /// from --url, or auto with --follow or --image].
    #[arg(long, value_parser = port)]
    port: Option<Port>,
    /// Run the program as a job, on one of the service's hosts at each time of this cron expression. The times are in UTC,
    /// unless a zone follows, as in '0 3 * * * Europe/Berlin'. It implies --port none.
    #[arg(long, value_name = "CRON", value_parser = str::parse::<Schedule>)]
    pub(crate) schedule: Option<Schedule>,
    /// The address of --host belongs to a NAT gateway. Do not wait for it, and publish a container's port on all addresses.
    /// This is the default for a public address that this host lacks.
    #[arg(long)]
    pub nat: bool,
    /// Wait for the address of --host if this host lacks it, even if it is public.
    #[arg(long, conflicts_with = "nat")]
    pub no_nat: bool,
    /// How many copies run on this host, up to 32.
    #[arg(long, value_name = "N", default_value_t = 1)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=i64::from(COPIES_MAX)))]
    pub copies: u32,
    /// How long a worker must run to count as ready [default: 5s].
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(super) ready_after: Option<Duration>,
    /// Whether to start the program again after an exit that was not requested: `always` or `no`. With `no`,
    /// registryctl exits with the program [default: no].
    #[arg(long, value_name = "WHEN", env = "FLUX_RESTART", value_parser = restart)]
    restart: Option<bool>,
    /// Replace a copy that has neither responded to a health check nor completed a request for this long, or `off`. Copies
    /// that cannot overlap are replaced only with this flag [default: 30s].
    #[arg(long, value_name = "DURATION", value_parser = replace_hung)]
    replace_hung: Option<ReplaceHung>,
    /// A shell command, such as a migration, that one host runs in the new version before each deploy. It also runs
    /// before the service's first start. If it fails, so does the deploy.
    #[arg(long, value_name = "COMMAND", value_parser = shell_line)]
    pub(crate) before_deploy: Option<String>,
    /// Stop the old copy before a new one starts, for a program that cannot run twice. The balancers hold the requests
    /// meanwhile. --tcp-port and a container's writable volumes imply this flag.
    #[arg(long)]
    pub(crate) stop_first: bool,
    /// Caches [`Run::implies_stop_first`], which looks at the mounted files.
    #[arg(skip)]
    pub(super) implied_stop_first: OnceLock<bool>,
    /// Keep the old version running for this long after each deploy that has no --standby of its own, so that open pages still
    /// find their scripts.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    standby: Option<Duration>,
    /// Let two copies run at once, although the service has --tcp-port or its container has writable volumes. A container
    /// with --tcp-port and no volume needs this flag.
    #[arg(long)]
    pub overlap: bool,
    /// Start although another container, such as one for backups, can write to a volume that you name. Unlike
    /// --overlap, it does not let two copies of this service use them at once.
    #[arg(long, requires = "image")]
    pub share_volumes: bool,
    /// Let a new release start without the data of the volume that was at this path in the container. The volume is not
    /// deleted. May be repeated.
    #[arg(long, value_name = "PATH")]
    pub(crate) abandon_volume: Vec<String>,
    /// Give each container new volumes for the image's VOLUME paths, and delete them with it. By default they are kept.
    #[arg(long, requires = "image", conflicts_with = "overlap")]
    pub(crate) discard_volumes: bool,
    /// Set an environment variable for the program. NAME alone takes its value from this command's environment. May
    /// be repeated.
    #[arg(long, value_name = "NAME=VALUE")]
    pub(crate) env: Vec<String>,
    /// A file of variables for the program, in dotenv's syntax. May be repeated.
    #[arg(long, value_name = "FILE")]
    pub(crate) env_file: Vec<PathBuf>,
    /// Let other services call this service, and keep it from the public unless a route names it. It stays internal
    /// until `service set --internal=false`.
    #[arg(long)]
    pub internal: bool,
    /// For a service that is not HTTP: forward this port of every balancer's internal addresses to it. The default
    /// --health-check is then tcp.
    #[arg(long, value_name = "PORT", requires = "internal", value_parser = calls::port)]
    pub tcp_port: Option<u16>,
    /// Send the connections of --tcp-port only to instances with this tag.
    #[arg(long, value_name = "TAG", requires = "tcp_port", value_parser = calls::tag_or_none)]
    pub(crate) tcp_tag: Option<String>,
    /// An internal service that the program calls. For the service `pay`, the program gets the variable PAY_URL, and
    /// for gRPC, PAY_ADDR and PAY_AUTHORITY. If `pay` has --tcp-port, it gets PAY_HOST, PAY_PORT and PAY_ADDR. May be repeated.
    #[arg(long, value_name = "SERVICE", value_delimiter = ',', value_parser = used_service)]
    pub uses: Vec<String>,
    #[command(flatten)]
    pub routes: RouteFlags,
    /// Run the version that the registry records for the service, and take part in its deploys. The version replaces
    /// `{version}` in the command, --image and --directory, and is in the variable FLUX_VERSION. --version applies only
    /// until one is recorded.
    #[arg(long, conflicts_with_all = ["version_file", "id", "url"])]
    pub(crate) follow: bool,
    /// The directory that keeps the last version and ports, so that the program can start while the registry is down
    /// [default: systemd's StateDirectory, or ~/.local/state/flux].
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) state_dir: Option<PathBuf>,
    /// Run a container from this image. The words after `--` are then flags for `docker run`, and a second `--` starts the
    /// container's command.
    #[arg(long, value_parser = image, conflicts_with = "pass_credentials")]
    pub image: Option<String>,
    /// The port that the program listens on inside the container [default: the same as on the host, given in PORT].
    #[arg(long, value_name = "PORT", requires = "image", value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) container_port: Option<u16>,
    /// The container engine's command [default: docker if it is installed, otherwise podman].
    #[arg(long, value_name = "PROGRAM", requires = "image")]
    pub(crate) engine: Option<OsString>,
    /// When to pull the image. By default it is pulled if it is missing, and for each deploy and restart unless it
    /// exists only on this host.
    #[arg(long, value_name = "WHEN", value_enum, ignore_case = true, requires = "image")]
    pub(crate) pull: Option<Pull>,
    /// Read the version from this file each time that a copy starts. A relative path starts at --directory.
    #[arg(long, value_name = "FILE", conflicts_with = "version")]
    pub(crate) version_file: Option<PathBuf>,
    /// The program's working directory. Symbolic links in the path are resolved again for each new copy [default: the
    /// current one].
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) directory: Option<PathBuf>,
    /// How long the program may take to start [default: 5m, or --deadline for a reload].
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    start_timeout: Option<Duration>,
    /// How long open requests may last once a copy drains. The wait for the service's --min-ready has the same limit
    /// [default: 30s, and up to 10m for a longer response timeout, a download or an upload. A given value limits those too].
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    deadline: Option<Duration>,
    /// How long requests wait for the next copy if a replacement leaves the service without one, at most 1h. After a crash,
    /// they wait for 15s of that [default: 2m].
    #[arg(long, value_name = "DURATION", value_parser = wait_time)]
    wait_time: Option<Duration>,
    /// The shortest duration of a drain, for proxies and clients that do not confirm drains. At least 500ms.
    #[arg(long, value_name = "DURATION", default_value = "500ms", value_parser = drain_time)]
    pub(crate) drain: Duration,
    /// The signal that asks the program to stop, such as QUIT for nginx [default: an image's STOPSIGNAL, INT for
    /// PostgreSQL, otherwise TERM].
    #[arg(long, value_name = "SIGNAL", value_parser = stop_signal)]
    pub(crate) stop_signal: Option<Signal>,
    /// The time between the stop signal and SIGKILL [default: 10s, 10m for a worker, and up to 90s while a program that
    /// cannot run twice writes to disk]. A job's run has this time before the stop signal [default: 10m].
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(super) grace: Option<Duration>,
    /// Register the port even if a process outside the program listens on it. A container engine is always accepted.
    #[arg(long)]
    pub(crate) any_listener: bool,
    /// Give the program registryctl's token and client certificate, in the REGISTRY_* variables. By default these
    /// variables are removed from its environment.
    #[arg(long)]
    pub(crate) pass_credentials: bool,
    /// Send the program's output even to a registry without tokens, where every client can read it.
    #[arg(long, conflicts_with = "no_capture")]
    pub(crate) capture: bool,
    /// Keep the program's output on this host: neither `registryctl logs` nor a failed deploy shows it.
    #[arg(long)]
    pub(crate) no_capture: bool,
    /// The program and its arguments. With --image, flags for the container engine.
    #[arg(last = true, required_unless_present = "image", value_name = "COMMAND")]
    pub(crate) command: Vec<OsString>,
}

impl Run {
    /// Returns a warning if nothing on the command line depends on the version of a deploy.
    pub(crate) fn version_warning(&self) -> Option<&'static str> {
        let paths = self.directory.iter().chain(&self.env_file).map(|path| path.to_string_lossy());
        let texts = self.image.iter().chain(&self.before_deploy).map(|text| text.as_str().into());
        let mut words = self.command.iter().map(|word| word.to_string_lossy()).chain(paths).chain(texts);
        (self.follow && !words.any(|word| word.contains("{version}") || word.contains("FLUX_VERSION"))).then_some(
            "every version starts the same program, because `{version}` is not in the command, --directory or --image",
        )
    }

    /// Returns the instance's record. The arguments are those of [`InstanceFlags::build`].
    pub(crate) fn record(
        &self,
        host: Option<&str>,
        port: Option<u16>,
        ttl: Duration,
    ) -> Result<Instance, CliError> {
        let mut instance = self.instance.build(host, port, ttl)?;
        if self.tcp_port.is_some() && instance.health_path.is_empty() {
            instance.metadata.entry(key::KIND.to_owned()).or_insert_with(|| Kind::Tcp.name().to_owned());
        }
        instance.metadata.extend(self.deadline().label().map(|label| (DEADLINE_KEY.to_owned(), label)));
        let wait_time = self.wait_time.map(|time| humantime::format_duration(time).to_string());
        instance.metadata.extend(wait_time.map(|label| (WAIT_TIME_KEY.to_owned(), label)));
        instance.metadata.extend(self.standby.map(|time| (STANDBY_KEY.to_owned(), standby::label(time))));
        Ok(instance)
    }

    /// Returns `None` for the port of `--url`.
    pub(crate) fn port(&self) -> Option<Port> {
        let is_auto = (self.follow || self.image.is_some()) && self.instance.url.is_none();
        self.port.or(self.is_job().then_some(Port::None)).or(is_auto.then_some(Port::Auto))
    }

    /// Returns whether the program has `--port none`, as every job does.
    pub fn is_worker(&self) -> bool {
        self.port() == Some(Port::None)
    }

    /// Returns whether a new copy can take the place of a running one.
    pub fn is_replaceable(&self) -> bool {
        self.stop_first || matches!(self.port(), Some(Port::Auto | Port::None))
    }

    /// Returns whether the program is taken for a database, as most that are called over plain TCP are.
    pub fn expects_data(&self) -> bool {
        self.tcp_port.is_some() && self.copies == 1 && !self.overlap && !self.discard_volumes
    }

    pub(crate) fn restarts(&self) -> bool {
        self.restart == Some(true)
    }

    pub(crate) fn ready_after(&self) -> Duration {
        self.ready_after.unwrap_or(READY_AFTER)
    }

    /// Returns the version to run while none is recorded: `--version`, or else `last`. It may be empty.
    pub(crate) fn first_version<'a>(&'a self, last: &'a str) -> &'a str {
        let versions = [self.instance.version.as_str(), last];
        versions.into_iter().find(|version| check_version(version).is_ok()).unwrap_or_default()
    }

    pub(crate) fn hang_policy(&self) -> Option<HangPolicy> {
        match self.replace_hung {
            Some(ReplaceHung::After(after)) => Some(HangPolicy { after, is_explicit: true }),
            Some(ReplaceHung::Off) => None,
            None if self.is_worker() => None,
            None => Some(HangPolicy { after: HANG_TIME, is_explicit: false }),
        }
    }

    pub(crate) fn stop_signal(&self) -> Signal {
        self.stop_signal.unwrap_or(Signal::SIGTERM)
    }

    /// Describes the flags that have no effect beside the others. They are not errors, because released versions accept them.
    pub(crate) fn unused(&self, stops_first: bool) -> Vec<&'static str> {
        let has_version = !self.instance.version.is_empty() || self.version_file.is_some();
        let words = self.command.iter().filter(|_| self.image.is_none()).map(|word| word.to_string_lossy());
        let mut words = words.chain(self.directory.iter().map(|path| path.to_string_lossy()));
        let cases = [
            (
                has_version && !self.follow && words.any(|word| word.contains("{version}")),
                "without --follow, neither --version nor --version-file replaces `{version}` in a program's command or --directory",
            ),
            (
                self.image.is_none()
                    && self.tcp_port.is_some_and(|port| self.port == Some(Port::Fixed(port))),
                "this host's balancer listens on --tcp-port too; give another --port, or keep the program off the loopback address",
            ),
            (
                self.nat && self.instance.host.is_none() && self.instance.url.is_none(),
                "--nat has no effect without --host or --url, which names the gateway's address",
            ),
            (
                self.any_listener && self.image.is_some(),
                "--any-listener has no effect with --image, whose listener is always accepted",
            ),
            (
                self.before_deploy.is_some() && !self.follow,
                "without --follow there are no deploys, so --before-deploy runs only at the service's first start",
            ),
            (
                self.standby.is_some() && (!self.follow || stops_first || self.is_worker()),
                "--standby has no effect on a worker, on a service that stops first, or without --follow",
            ),
            (
                self.is_worker()
                    && (self.instance.describes_record()
                        || self.instance.ttl.is_some() && !self.is_job()
                        || self.any_listener
                        || self.drain != DRAIN_MIN
                        || self.wait_time.is_some()
                        || self.start_timeout.is_some()),
                "a worker is neither checked nor registered, so the --health flags, --ttl, --weight, --zone, --tag, --meta, \
                 --status, --why, --drain, --wait-time, --start-timeout and --any-listener have no effect with --port none",
            ),
        ];
        cases.into_iter().filter_map(|(applies, text)| applies.then_some(text)).collect()
    }

    pub(crate) fn first_start_timeout(&self) -> Duration {
        self.start_timeout.unwrap_or(FIRST_START_TIMEOUT)
    }

    pub(crate) fn replacement_timeout(&self) -> Duration {
        self.start_timeout.unwrap_or(self.deadline().duration())
    }

    pub(crate) fn deadline(&self) -> DrainDeadline {
        DrainDeadline(self.deadline)
    }

    /// Fails if the flags contradict each other.
    pub fn check(&self) -> Result<(), CliError> {
        let usage = |what: &str, hint: &str| Err(CliError::Usage { what: what.into(), hint: hint.into() });
        let InstanceFlags { id, url, version, .. } = &self.instance;
        if let Some(flaw) = check_version(version).err().filter(|_| self.follow && !version.is_empty()) {
            return usage(&format!("invalid --version: {flaw}"), "use a label such as v1 or 2.4.1");
        }
        self.check_job()?;
        if self.ready_after.is_some() && !self.is_worker() {
            return usage(
                "--ready-after needs --port none",
                "a program with a port is ready when it is healthy",
            );
        }
        if matches!(self.replace_hung, Some(ReplaceHung::After(_))) && self.is_worker() {
            return usage(
                "--port none cannot be used with --replace-hung",
                "a worker has no health check; remove --replace-hung",
            );
        }
        let has_version = self.follow || !version.is_empty() || self.version_file.is_some();
        if self.before_deploy.as_ref().is_some_and(|line| line.contains("{version}")) && !has_version {
            return usage("--before-deploy needs a version", "give --follow, --version or --version-file");
        }
        for service in &self.uses {
            let prefix = variable_prefix(service);
            if let Some(other) = self.uses.iter().find(|it| *it != service && variable_prefix(it) == prefix) {
                let what = format!("--uses {service} and --uses {other} would both set {prefix}_URL");
                return usage(&what, "give the URL of one with --env instead");
            }
        }
        if self.internal && self.is_worker() {
            return usage(
                "--port none cannot be used with --internal",
                "a worker gets no requests; remove --internal",
            );
        }
        let has_address =
            id.is_some() || url.is_some() || self.container_port.is_some() || !self.routes.is_empty();
        match self.port() {
            Some(Port::None) if has_address => {
                let hint = "a worker gets no requests; remove these flags, or give --port auto";
                usage("--port none cannot be used with --route, --id, --url or --container-port", hint)
            }
            Some(Port::Fixed(_)) | None if self.copies > 1 => {
                usage("--copies needs --port auto or --port none", "two copies cannot listen on one port")
            }
            Some(Port::Auto) if id.is_some() || url.is_some() => {
                let hint = "each copy has its own id and URL; remove these flags, or give a fixed --port";
                usage("--port auto cannot be used with --id or --url", hint)
            }
            Some(Port::Fixed(_)) if self.follow && !self.stop_first => usage(
                "--follow needs --port auto",
                "two versions run side by side during a deploy, unless --stop-first is given",
            ),
            None if url.is_none() => usage(
                "the instance has no port",
                "give --port auto, --port NUMBER or --url, or --port none for a worker",
            ),
            _ => Ok(()),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Port {
    Fixed(u16),
    Auto,
    /// The program is a worker.
    None,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Pull {
    #[value(alias = "newer")]
    Always,
    Missing,
    Never,
}

#[derive(Clone, Copy, Debug)]
enum ReplaceHung {
    After(Duration),
    Off,
}

fn wait_time(text: &str) -> Result<Duration, String> {
    Some(duration(text)?).filter(|time| *time <= WAIT_TIME_MAX).ok_or_else(|| "the limit is 1h".to_owned())
}

fn replace_hung(text: &str) -> Result<ReplaceHung, &'static str> {
    if ["off", "no", "never"].iter().any(|word| text.eq_ignore_ascii_case(word)) {
        return Ok(ReplaceHung::Off);
    }
    let time = duration(text).ok().filter(|time| HANG_TIMES.contains(time));
    time.map(ReplaceHung::After).ok_or("expected off, or a duration from 10s to 24h")
}

fn port(text: &str) -> Result<Port, &'static str> {
    match text.parse() {
        Ok(port @ 1..) => Ok(Port::Fixed(port)),
        _ if text.eq_ignore_ascii_case("auto") => Ok(Port::Auto),
        _ if text.eq_ignore_ascii_case("none") => Ok(Port::None),
        _ => Err("expected a number from 1 to 65535, auto or none"),
    }
}

fn used_service(text: &str) -> Result<String, &'static str> {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    match is_plain && text.starts_with(|first: char| first.is_ascii_alphanumeric()) {
        true => Ok(text.to_owned()),
        false => Err("expected the name of a service, with only letters, digits, '.', '_' and '-'"),
    }
}

/// Returns the start of the variables of `--uses`. A shell would drop a name that starts with a digit.
pub(crate) fn variable_prefix(service: &str) -> String {
    let start = if service.starts_with(|first: char| first.is_ascii_digit()) { "_" } else { "" };
    format!("{start}{}", service.to_ascii_uppercase().replace(['.', '-'], "_"))
}

fn restart(text: &str) -> Result<bool, &'static str> {
    match text.trim().to_ascii_lowercase().as_str() {
        "always" => Ok(true),
        "no" | "never" | "" => Ok(false),
        _ => Err("expected always or no, in --restart or FLUX_RESTART"),
    }
}

fn shell_line(text: &str) -> Result<String, &'static str> {
    if text.trim().is_empty() {
        Err("expected a command, such as './manage.py migrate'")
    } else {
        Ok(text.to_owned())
    }
}

fn image(text: &str) -> Result<String, &'static str> {
    if text.is_empty() || text.starts_with('-') || text.contains(char::is_whitespace) {
        return Err("expected an image, such as shop:v2 or 'registry.example.com/shop:{version}'");
    }
    Ok(text.to_owned())
}

fn drain_time(text: &str) -> Result<Duration, String> {
    duration(text).map(|time| time.max(DRAIN_MIN))
}

pub(crate) fn stop_signal(text: &str) -> Result<Signal, &'static str> {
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
