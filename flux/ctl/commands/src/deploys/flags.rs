//! The arguments of the deploy commands.

use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use flux_client::{DeployOptions, check_version};
use flux_records::supervision::Checks;
use flux_session::CliError;
use flux_session::flags::instance::Reason;
use flux_session::flags::values::duration;

pub(crate) const DEPLOY_HELP: &str = "Examples:
  registryctl deploy web v2
  registryctl deploy web v2 --upload build
  registryctl deploy web v2 --steps 5,25,100 --hold 1m

Each host of the service starts the new version beside the old one and checks it. One host goes before the others. At first the new version gets only GET and HEAD requests, which are repeated on the old version if they fail. It then gets a growing percentage of all requests. The registry completes the deploy even if this command ends.

Exit codes: 0 promoted, 7 rolled back, 8 waiting for `promote` or `rollback`, 3 no such service, 6 refused, 4 refused because balancers are lost.";

pub(crate) const RESTART_HELP: &str = "Examples:
  registryctl restart web
  registryctl restart web --check /login --why 'new database password'

Each host reads its variables again and pulls the image. One host starts and checks new copies beside its old ones. If they keep running for the hold, the other hosts follow, and the old copies stop after a second hold. If a new copy fails, all hosts keep their old copies, and the command exits with 7. An installed service has a copy of its --env-file: to apply an edit of the original, repeat `install` instead.";

pub(crate) const ROLLBACK_HELP: &str = "Examples:
  registryctl rollback web
  registryctl rollback web --to v1
  registryctl rollback web --abort-command

The command exits with 0 once the rollback is complete, and with 7 if the earlier version starts on too few hosts or no host has a ready copy. Repeating it, or running it after an automatic rollback, changes nothing. Unless --to names the earlier version, it exits with 6 if the deploy has found that version failing, or has run --before-deploy with --stop-first.";

#[derive(Debug, Args)]
pub struct Start {
    /// Service name.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub service: String,
    /// The new version: letters, digits, dots, hyphens and underscores.
    #[arg(id = "new_version", value_name = "VERSION", value_parser = version)]
    pub version: String,
    /// The percentage of requests that the new version gets at each step [default: 10,50,100]. The numbers must
    /// increase, and 100 is added if it is missing.
    #[arg(long, value_name = "PERCENTAGES", value_parser = steps)]
    steps: Option<Steps>,
    /// How long each step lasts [default: 20s]. This includes the first phase, in which the new version gets only GET
    /// and HEAD requests. Without this flag and --steps, only that phase has a hold if the service has had no request
    /// for ten minutes.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    hold: Option<Duration>,
    /// Roll back if the new version's error rate exceeds the old one's by this many percentage points. There must be
    /// enough requests to rule out chance.
    #[arg(long, value_name = "PERCENTAGE", default_value = "1%", value_parser = margin)]
    max_errors: f64,
    /// Roll back if the new version's 95th percentile of latency is above this. There must be enough requests to rule
    /// out chance.
    #[arg(long, value_name = "DURATION", value_parser = at_least::<1>)]
    max_latency: Option<Duration>,
    /// Wait before the step to 100% until the new version has had this many requests.
    #[arg(long, value_name = "COUNT")]
    min_requests: Option<u32>,
    /// Always wait for `promote` before the step to 100%.
    #[arg(long)]
    manual: bool,
    /// Do not set the cookie that keeps each browser on one version during the deploy.
    #[arg(long)]
    no_pin: bool,
    /// Keep the old version running for this long after the deploy. It still serves its static files, and a rollback
    /// is immediate [default: that of `install`, or 0s].
    #[arg(long, value_name = "DURATION", value_parser = duration, conflicts_with = "stop_first")]
    standby: Option<Duration>,
    /// Hold the requests, and stop the old version before --before-deploy runs and the new version starts. Use it for a
    /// migration that breaks the old version, or a program that cannot run twice.
    #[arg(long, conflicts_with = "steps")]
    stop_first: bool,
    /// First send this directory through `ssh` to the service's hosts, as the release's files.
    #[arg(long, value_name = "DIR")]
    pub upload: Option<std::path::PathBuf>,
    /// Upload only to these hosts, for example while another is down.
    #[arg(long, value_name = "HOSTS", value_delimiter = ',', requires = "upload")]
    pub on: Vec<String>,
    #[command(flatten)]
    pub(super) replace: Replace,
}

#[derive(Debug, Args)]
pub struct Restart {
    /// Service name.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub service: String,
    /// How long the new copies must keep running on the first host, and again on all hosts [default: 10s].
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(super) hold: Option<Duration>,
    #[command(flatten)]
    pub(super) replace: Replace,
}

// The flags that `deploy` and `restart` share.
#[derive(Debug, Args)]
pub(super) struct Replace {
    /// A path that must work on a new copy if it works on the old one, or `none`. May be repeated [default: the
    /// route's path, or /].
    #[arg(long, value_name = "PATH")]
    check: Vec<String>,
    /// Accept that the new copies answer with other statuses, such as 404 for pages that were removed.
    #[arg(long)]
    allow_status_change: bool,
    /// Fail if --before-deploy or the start on one host takes longer than this. Each `run` also has its own limit.
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = at_least::<1_000>)]
    start_timeout: Duration,
    /// If another deploy is running, wait for it instead of failing. Deploys that were queued earlier go first.
    #[arg(long)]
    pub(super) queue: bool,
    /// Go ahead although no balancer is connected.
    #[arg(long)]
    ignore_lost_balancers: bool,
    /// Return once the deploy or restart has started.
    #[arg(long)]
    pub(super) detach: bool,
    #[command(flatten)]
    pub(super) reason: Reason,
}

#[derive(Debug, Args)]
pub struct List {
    /// Service name.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(super) service: Option<String>,
    /// Follow the latest deploy of the service, and exit as `deploy` does.
    #[arg(long)]
    pub(super) wait: bool,
}

#[derive(Debug, Args)]
pub struct Promote {
    /// Service name.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(super) service: String,
    /// Return without waiting for the deploy to end.
    #[arg(long)]
    pub(super) detach: bool,
    #[command(flatten)]
    pub(super) reason: Reason,
}

#[derive(Debug, Args)]
pub struct RollBack {
    /// Service name.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(super) service: String,
    /// Return to this earlier version instead of the previous one.
    #[arg(long, value_name = "VERSION", value_parser = NonEmptyStringValueParser::new())]
    pub(super) to: Option<String>,
    /// Stop a --before-deploy command that is still running, instead of waiting for it. Its work may be left half done.
    #[arg(long)]
    pub(super) abort_command: bool,
    /// Return without waiting for the rollback to complete.
    #[arg(long)]
    pub(super) detach: bool,
    #[command(flatten)]
    pub(super) reason: Reason,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Steps(pub(super) Vec<u32>);

impl Replace {
    pub(super) fn options(&self) -> Result<DeployOptions, CliError> {
        let mut options = DeployOptions::default().start_timeout(self.start_timeout);
        let (none, paths): (Vec<_>, Vec<_>) = self.check.iter().cloned().partition(|path| path == "none");
        let checks = Checks::from_fields(paths, !none.is_empty()).map_err(|why| CliError::Usage {
            what: format!("--check {why}"),
            hint: "write --check /login --check /api/items, or --check none".to_owned(),
        })?;
        if let Checks::Paths(paths) = checks {
            options = options.checks(paths);
        }
        if self.allow_status_change {
            options = options.allow_status_change();
        }
        if self.ignore_lost_balancers {
            options = options.ignore_lost_balancers();
        }
        Ok(if self.queue { options.queue() } else { options })
    }
}

impl Restart {
    /// Checks the flags, and converts them to the options of the call.
    pub fn options(&self) -> Result<DeployOptions, CliError> {
        Ok(self.hold.iter().copied().fold(self.replace.options()?, DeployOptions::hold))
    }
}

impl Start {
    /// Checks the flags, and converts them to the options of the call.
    pub fn options(&self) -> Result<DeployOptions, CliError> {
        let mut options =
            self.replace.options()?.max_errors(self.max_errors).min_requests(self.min_requests.unwrap_or(0));
        if let Some(Steps(steps)) = &self.steps {
            options = options.steps(steps.clone());
        }
        if let Some(hold) = self.hold {
            options = options.hold(hold);
        }
        if let Some(standby) = self.standby {
            options = options.standby(standby);
        }
        if self.stop_first {
            options = options.stop_first();
        }
        if self.manual {
            options = options.manual();
        }
        if self.no_pin {
            options = options.no_pin();
        }
        Ok(self.max_latency.into_iter().fold(options, DeployOptions::max_latency))
    }
}

fn version(text: &str) -> Result<String, String> {
    check_version(text).map(|()| text.to_owned())
}

fn at_least<const MS: u64>(text: &str) -> Result<Duration, String> {
    let least = Duration::from_millis(MS);
    let time = duration(text)?;
    if time >= least {
        Ok(time)
    } else {
        Err(format!("expected at least {}", humantime::format_duration(least)))
    }
}

pub(super) fn steps(text: &str) -> Result<Steps, String> {
    let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
    let steps: Result<Vec<u32>, _> = parts.map(|part| part.trim_end_matches('%').trim().parse()).collect();
    let is_valid = |steps: &Vec<u32>| {
        !steps.is_empty()
            && steps.is_sorted_by(|a, b| a < b)
            && steps.iter().all(|step| (1..=100).contains(step))
    };
    let invalid = || "expected increasing whole percentages from 1 to 100, as in 10,50,100".to_owned();
    steps.ok().filter(is_valid).map(Steps).ok_or_else(invalid)
}

/// Parses a percentage as a fraction. The sign is required, because `0.05` could mean either.
pub(super) fn margin(text: &str) -> Result<f64, String> {
    let text = text.trim();
    let number = text.strip_suffix('%').or(Some(text).filter(|text| *text == "0"));
    let percent = number.and_then(|number| number.trim().parse::<f64>().ok());
    let invalid = || "expected a percentage from 0% to 100% with its sign, such as 0.5%".to_owned();
    percent
        .filter(|percent| (0.0..=100.0).contains(percent))
        .map(|percent| percent / 100.0)
        .ok_or_else(invalid)
}
