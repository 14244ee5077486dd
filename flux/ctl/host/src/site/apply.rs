//! The `apply` command.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, FromArgMatches, Subcommand};
use flux_client::{Acquisition, LockGuard, check_version};
use flux_session::flags::instance::Reason;
use flux_session::flags::values::duration;
use flux_session::{CliError, Session};
use futures_util::future::LocalBoxFuture;

use super::cluster::Cluster;
pub use super::file::SiteFile;
use super::keys::SCHEMA;
use super::plan::{self, Plan};
use super::service::Service;
use super::source::Source;
use super::steps::Steps;
use crate::Parser;
use crate::remote::upload;

/// The examples in `--help`.
pub const HELP: &str = "Examples:
  registryctl apply --version v2
  registryctl apply --dry-run
  registryctl apply -f flux.yaml -f staging.yaml --version v2
  registryctl apply --deploy-only --version v2

flux.yaml:
  context: production
  services:
    web:
      upload: build
      route: shop.example.com
      env-file: web.env
      command: ['/srv/web/{version}/server']

The keys of a service are the flags of `install` and `service set`. The command checks the whole file, prints the difference, and then changes one service after the other through `ssh`. It stops at the first failure, and repeating it continues.

Exit codes: 0 applied, 2 an error in the file, 4 a host is unreachable, 6 refused or another `apply` runs, 7 a deploy was rolled back.";

/// The lock that keeps a second `apply` out.
const LOCK: &str = "flux/apply/lock";
const LOCK_TTL: Duration = Duration::from_secs(15);
/// The wait for the lock, which outlasts that of a command that was killed.
const LOCK_WAIT: Duration = Duration::from_secs(20);

#[derive(Debug, Args)]
#[allow(missing_docs, reason = "clap would put doc comments in the help")]
pub struct Apply {
    /// The services that get --version [default: those that have `upload`].
    #[arg(value_name = "SERVICE", requires = "new_version")]
    services: Vec<String>,
    /// The file that describes the site. The keys of a further file override those of the earlier ones.
    #[arg(short, long = "file", value_name = "FILE", default_value = "flux.yaml")]
    files: Vec<PathBuf>,
    /// Deploy this version. Without it, a service gets the version in the file, or keeps the one that it runs.
    #[arg(id = "new_version", long = "version", value_name = "VERSION", value_parser = version)]
    version: Option<String>,
    /// Print the difference, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Also uninstall the services that `apply` has created and the file no longer has, and those on hosts that `on` no
    /// longer names. Their data stays.
    #[arg(long)]
    pub(super) prune: bool,
    /// Only upload and deploy the version, with the settings that the hosts have. This needs the grant deploy, and no secrets.
    #[arg(long, conflicts_with_all = ["prune", "allow_public", "dry_run"])]
    deploy_only: bool,
    /// In each deploy, hold the requests and stop the old version before --before-deploy runs.
    #[arg(long)]
    stop_first: bool,
    /// How long each step of a deploy lasts [default: that of `deploy`].
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    hold: Option<Duration>,
    /// Accept that new copies answer with other statuses, such as 404 for pages that were removed.
    #[arg(long)]
    allow_status_change: bool,
    /// Allow a route to lose its policy, or to make an internal service public.
    #[arg(long)]
    pub(super) allow_public: bool,
    /// Go ahead although no balancer is connected.
    #[arg(long)]
    ignore_lost_balancers: bool,
    #[command(flatten)]
    reason: Reason,
    /// Print the JSON schema of the file, for an editor.
    #[arg(long, exclusive = true)]
    schema: bool,
    #[arg(skip)]
    pub file: Option<SiteFile>,
}

fn version(text: &str) -> Result<String, String> {
    check_version(text).map(|()| text.to_owned())
}

impl Apply {
    /// Reads and checks the files, unless the command needs none.
    pub fn read_files(&mut self, parser: Parser) -> Result<(), CliError> {
        if self.schema {
            return Ok(());
        }
        let file = SiteFile::of(Source::read(&self.files)?, parser)?;
        let usage = |what: String, hint: &str| Err(CliError::Usage { what, hint: hint.to_owned() });
        for name in &self.services {
            match file.service(name) {
                None => {
                    return usage(format!("the file has no service {name:?}{}", file.suggestion(name)), "");
                }
                Some(Service { release_of: Some(owner), .. }) => {
                    return usage(format!("{name} has the release of {owner}"), "name that service instead");
                }
                Some(_) => {}
            }
        }
        if self.version.is_some() && !file.services.iter().any(|service| self.gives_version_to(service)) {
            let what =
                "--version applies to the services that have `upload`, and the file has none".to_owned();
            return usage(what, "name the services, as in `registryctl apply web --version v2`");
        }
        self.file = Some(file);
        Ok(())
    }

    /// Returns whether the command can change the cluster.
    pub fn changes_cluster(&self) -> bool {
        !self.dry_run && !self.schema
    }

    pub(super) fn gives_version_to(&self, service: &Service) -> bool {
        let is_default = self.services.is_empty() && service.upload.is_some();
        self.version.is_some() && (is_default || self.services.contains(&service.name))
    }

    /// Returns the version that the command or the file decides for a service that has a release of its own.
    pub(super) fn version_of<'a>(&'a self, service: &'a Service) -> Option<&'a str> {
        self.version.as_deref().filter(|_| self.gives_version_to(service)).or(service.version.as_deref())
    }

    /// Iterates over the flags that it passes to `install` and `deploy`.
    pub(super) fn waivers(&self) -> impl Iterator<Item = &'static str> {
        let flags = [
            (self.allow_status_change, "--allow-status-change"),
            (self.ignore_lost_balancers, "--ignore-lost-balancers"),
        ];
        flags.into_iter().filter_map(|(is_given, flag)| is_given.then_some(flag))
    }

    pub(super) fn deploy_command(
        &self,
        service: &str,
        version: &str,
    ) -> Result<flux_commands::Command, CliError> {
        let mut words = vec!["deploy".to_owned(), format!("--why={}", self.reason.why)];
        words.extend(self.hold.map(|hold| format!("--hold={}ms", hold.as_millis())));
        words.extend(self.waivers().chain(self.stop_first.then_some("--stop-first")).map(str::to_owned));
        words.extend(["--", service, version].map(str::to_owned));
        let program = flux_commands::Command::augment_subcommands(
            clap::Command::new("registryctl").no_binary_name(true),
        );
        let command =
            program.try_get_matches_from(words).and_then(|it| flux_commands::Command::from_arg_matches(&it));
        command.map_err(|error| CliError::Usage { what: error.to_string(), hint: String::new() })
    }
}

/// Runs the command, whose files have been read.
pub fn run<'a>(session: &'a mut Session<'_>, flags: &'a Apply) -> LocalBoxFuture<'a, Result<(), CliError>> {
    Box::pin(async move {
        let Some(file) = &flags.file else { return session.print_while_read(SCHEMA) };
        if flags.deploy_only {
            return Box::pin(deploy_only(session, flags, file)).await;
        }
        let stop = session.stop.clone();
        let lock = match flags.dry_run {
            true => None,
            false => Some(Box::pin(acquire(session)).await?),
        };
        let result = stop.run_until_cancelled(Box::pin(apply(session, flags, file, lock.as_ref()))).await;
        if let Some(lock) = lock {
            let _ = lock.release().await; // otherwise it expires
        }
        result.unwrap_or(Err(CliError::Interrupted))
    })
}

impl Apply {
    /// Returns whether the command handles cancellation itself, to release its lock.
    pub fn handles_stop(&self) -> bool {
        !self.deploy_only
    }
}

async fn acquire(session: &Session<'_>) -> Result<LockGuard, CliError> {
    let give_up = async {
        let wait = async {
            tokio::time::sleep(LOCK_WAIT / 10).await;
            session.log("waiting for another `apply`, or for the lock of one that was killed");
            tokio::time::sleep(LOCK_WAIT).await;
        };
        session.stop.run_until_cancelled(wait).await;
    };
    match session.client.lock(LOCK).ttl(LOCK_TTL).acquire_until(give_up).await {
        Ok(Acquisition::Acquired(guard)) => Ok(guard),
        Ok(_) if session.stop.is_cancelled() => Err(CliError::Interrupted),
        Ok(_) => Err(CliError::Refused {
            what: "another `apply` is running; nothing was changed".to_owned(),
            hint: "`registryctl kv locks` shows who runs it; repeat the command when it has ended".to_owned(),
        }),
        Err(error) if error.code() == flux_client::Code::PermissionDenied => Err(CliError::Denied {
            what: "`apply` needs the grant admin; with the grant deploy, give --deploy-only".to_owned(),
        }),
        Err(error) => Err(CliError::call("cannot take the lock of `apply`", error)),
    }
}

/// Without a `lock`, it only prints the difference.
async fn apply(
    session: &mut Session<'_>,
    flags: &Apply,
    file: &SiteFile,
    lock: Option<&LockGuard>,
) -> Result<(), CliError> {
    let mut cluster = Box::pin(Cluster::read(session)).await?;
    for host in cluster.hosts.iter().filter(|host| host.is_drained) {
        let name = &host.record.name;
        session.log(&format!("warning: skipping {name}, which is drained, except in deploys; repeat the command once it is resumed"));
    }
    let (plan, changes) = Box::pin(Plan::make(session, flags, file, &mut cluster)).await?;
    plan::print(session, &changes)?;
    if let Some(lock) = lock {
        Box::pin(Steps { flags, cluster: &mut cluster, lock }.run(session, plan)).await?;
    }
    cluster.close(session).await;
    if lock.is_some() && !changes.is_empty() {
        session.log("the changes are applied");
    }
    Ok(())
}

/// With `--version`, it deploys only that, so that the token needs no grant for the other services.
async fn deploy_only(session: &mut Session<'_>, flags: &Apply, file: &SiteFile) -> Result<(), CliError> {
    let mut deploys = Vec::new();
    for service in &file.services {
        let owner = service.release_of.as_deref().and_then(|name| file.service(name)).unwrap_or(service);
        if let Some(version) =
            flags.version_of(owner).filter(|_| flags.version.is_none() || flags.gives_version_to(owner))
        {
            deploys.push((&service.name, version, &owner.upload));
        }
    }
    if deploys.is_empty() {
        let what = "--deploy-only has no version to deploy".to_owned();
        return Err(CliError::Usage { what, hint: "give --version".to_owned() });
    }
    // A host that is unreachable must be found before the first service changes.
    for (name, version, upload) in &deploys {
        match upload {
            Some(directory) => {
                Box::pin(upload::for_deploy(session, name, version, directory, &[], &file.private_files()))
                    .await?
            }
            None => require_installed(session, name).await?,
        }
    }
    for (name, version, _) in deploys {
        Box::pin(flux_commands::run(session, &flags.deploy_command(name, version)?)).await?;
    }
    Ok(())
}

async fn require_installed(session: &Session<'_>, service: &str) -> Result<(), CliError> {
    let placements = Box::pin(session.client.placements(Some(service))).await;
    match placements
        .map_err(|error| CliError::call(format!("cannot list the hosts of {service}"), error))?
        .value[..]
    {
        [] => Err(CliError::NotFound {
            what: format!("no host runs {service}"),
            hint: "first run `apply` without --deploy-only".to_owned(),
        }),
        _ => Ok(()),
    }
}
