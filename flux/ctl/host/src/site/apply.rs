//! The `apply` command.

use std::time::Duration;

use flux_client::{Acquisition, LockGuard};
use flux_session::{CliError, Session};
use futures_util::future::LocalBoxFuture;

use super::cluster::Cluster;
pub use super::file::SiteFile;
pub use super::flags::Apply;
use super::keys::SCHEMA;
use super::plan::{self, Plan};
use super::steps::Steps;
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

Exit codes: 0 applied, 1 a step has failed, 2 an error in the file, 4 a host is unreachable, 6 refused or another `apply` runs, 7 a deploy was rolled back.";

/// The lock that keeps a second `apply` out.
const LOCK: &str = "flux/apply/lock";
const LOCK_TTL: Duration = Duration::from_secs(15);
/// The wait for the lock, which outlasts that of a command that was killed.
const LOCK_WAIT: Duration = Duration::from_secs(20);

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
