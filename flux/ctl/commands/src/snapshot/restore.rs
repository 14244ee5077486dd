//! `snapshot restore`: the checks before the first change, and the order of the steps.

use std::collections::BTreeMap;

use flux_client::{Code, Error, Settings};
use flux_records::Table;
use flux_session::{CliError, Session};
use futures_util::future::LocalBoxFuture;
use proto::backup::Part;
use proto::registry::v1::{self as wire, restore_request::Mode};
use tokio::time::{Duration, Instant, sleep};

use super::file::BackupFile;
use super::flags::{Restore, Revert};
use super::index::{Comparison, each_instance};
use super::job::Job;
use super::rules::Rules;
use super::selection::{Kind, Selector};
use super::{instances, keys, rows, settings, tokens};
use crate::repeat;

/// The bounds of the wait for running hosts, which is otherwise their TTL. A host retries at least every 5 s.
const HOSTS_WAIT_MIN: Duration = Duration::from_secs(10);
const HOSTS_WAIT_MAX: Duration = Duration::from_secs(60);
const HOSTS_POLL: Duration = Duration::from_millis(500);

/// When a table is restored.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// A route must not publish a stopped service, or cause an order for a certificate that the backup has.
    BeforeRoutes,
    Routes,
    /// A deploy forgets a losing version that has no instances.
    AfterInstances,
}

fn stage(table: Table) -> Stage {
    match table {
        Table::Pauses | Table::Certificates | Table::Hosts | Table::Orders | Table::Jobs => {
            Stage::BeforeRoutes
        }
        Table::Routes | Table::Claims => Stage::Routes,
        Table::Deploys | Table::Placements => Stage::AfterInstances,
    }
}

pub(super) async fn run(session: &mut Session<'_>, flags: &Restore) -> Result<(), CliError> {
    let file = &mut BackupFile::open(&flags.file).await?;
    let mut flags = flags.clone();
    flags.keep |= !flags.only.is_empty() && !flags.replace;
    resolve_selectors(session, &mut flags, file)?;
    Box::pin(restore(session, &flags, file)).await
}

/// Makes a prefix of the name of a key that the backup lacks. Fails if a value of `--only` selects nothing.
fn resolve_selectors(
    session: &Session<'_>,
    flags: &mut Restore,
    file: &mut BackupFile,
) -> Result<(), CliError> {
    let mut unmatched: Vec<&mut Selector> = flags.only.iter_mut().collect();
    for is_last in [false, true] {
        if unmatched.is_empty() {
            break;
        }
        each_name(file, &mut |kind, name| unmatched.retain(|selector| !selector.matches(kind, name)))?;
        if !is_last {
            unmatched.iter_mut().for_each(|selector| selector.is_prefix |= selector.kind == Kind::Keys);
        }
    }
    for selector in unmatched {
        let what = format!("the backup has no {selector}");
        // `--replace` may be meant to remove what the cluster has gained, but a mistyped prefix must not delete keys.
        if selector.kind == Kind::Keys || !flags.replace {
            let hint = "nothing was restored; `registryctl snapshot inspect` lists the records".to_owned();
            return Err(CliError::NotFound { what, hint });
        }
        session.log(&format!("warning: {what}"));
    }
    Ok(())
}

/// Passes the kind and the name of each record of the backup to `each`.
fn each_name(file: &mut BackupFile, each: &mut dyn FnMut(Kind, &str)) -> Result<(), CliError> {
    file.extras.tokens.iter().flat_map(|token| &token.info).for_each(|info| each(Kind::Tokens, &info.name));
    for service in Settings::new(0, file.extras.settings.clone()).services.keys() {
        each(Kind::Settings, service);
        each(Kind::Shares, service);
    }
    for part in file.parts()? {
        match part? {
            Part::Instances(instances) => instances.iter().for_each(|it| each(Kind::Instances, &it.service)),
            Part::Rows(saved) => {
                let table = saved.table.parse::<Table>();
                for row in saved.rows.iter().filter(|row| !row.key.is_empty()) {
                    let (kind, name) =
                        table.map_or((Kind::Keys, row.key.as_str()), |table| Kind::of_row(table, &row.key));
                    each(kind, name);
                }
            }
        }
    }
    Ok(())
}

/// Fills the new cluster of `init --restore`. It can be repeated.
pub fn rebuild<'a>(
    session: &'a mut Session<'_>,
    file: &'a mut BackupFile,
) -> LocalBoxFuture<'a, Result<(), CliError>> {
    Box::pin(async move { Box::pin(restore(session, &Restore::for_rebuild(), file)).await })
}

async fn restore(session: &mut Session<'_>, flags: &Restore, file: &mut BackupFile) -> Result<(), CliError> {
    if flags.replace && !flags.yes && !flags.dry_run {
        return Err(CliError::Usage {
            what: "--replace removes every instance, setting, route and pause that is not in the file"
                .to_owned(),
            hint: "add --yes to confirm, or --dry-run to list the changes".to_owned(),
        });
    }
    if flags.keep && flags.yes {
        session.log("warning: --yes has no effect with --keep");
    }
    if flags.skip_tokens || !flags.selects_some(Kind::Tokens) {
        file.extras.tokens.clear();
    }
    if !file.extras.tokens.is_empty() {
        tokens::require_authentication(session).await?;
    }
    let revision = check_catalog(session, flags).await?;
    let rules = Rules::new(flags, Box::pin(Comparison::read(session, file, flags.replace)).await?);
    rows::check_room(&rules, file)?;
    settings::check_room(&rules)?;
    Box::pin(tokens::check_room(session, &rules, &file.extras.tokens)).await?;
    let keys = Box::pin(keys::Plan::read(session, &rules, file)).await?;
    let (awaited, mut job) = (awaited_services(&rules), Job::begin(session, rules, revision)?);
    let (total, head) = (file.summary.records, &file.summary.head);
    let selected: Vec<String> = flags.only.iter().map(|selector| format!("the {selector}")).collect();
    let what = if selected.is_empty() { format!("{total} instances") } else { selected.join(" and ") };
    job.log(&format!("restoring {what} from cluster {} at revision {}", head.cluster_id, head.revision));

    // A client that gets its token back must find its keys, and must not get a lock too early.
    Box::pin(keys.restore(&mut job, file)).await?;
    Box::pin(settings::restore(&mut job)).await?;
    restore_tables(&mut job, file, Stage::BeforeRoutes).await?;
    restore_tables(&mut job, file, Stage::Routes).await?;
    instances::restore(&mut job, file, &|service| !awaited.contains_key(service)).await?;
    // A balancer that gets its token back must find its routes, and a host cannot show its version without its token.
    tokens::restore(&mut job, &file.extras.tokens).await?;
    if !awaited.is_empty() {
        Box::pin(await_hosts(&mut job, &awaited)).await.map_err(|error| job.failed("versions", error))?;
        instances::restore(&mut job, file, &|service| awaited.contains_key(service)).await?;
    }
    restore_tables(&mut job, file, Stage::AfterInstances).await?;
    instances::remove_others(&mut job).await?;
    if flags.rebuilds {
        rows::record_source(&mut job).await?;
    }
    job.finish()
}

/// Fails unless the caller may restore and, without `--keep` or `--replace`, the catalog is empty. Returns its revision.
async fn check_catalog(session: &Session<'_>, flags: &Restore) -> Result<u64, CliError> {
    let mode = if flags.keep || flags.replace { Mode::Keep } else { Mode::Unspecified };
    let send =
        async |_| session.call(wire::RestoreRequest { instances: Vec::new(), mode: mode.into() }).await;
    match repeat::until_known(session, send).await {
        Ok(answer) => Ok(answer.revision),
        Err(error) if error.code() == Code::Precondition => Err(CliError::Call {
            what: "cannot restore".to_owned(),
            error,
            hint: "use --keep to add only the missing records, --only to select some, or --replace --yes to make the catalog match the file".to_owned(),
        }),
        Err(error) => Err(CliError::call("cannot restore", error)),
    }
}

async fn restore_tables(job: &mut Job<'_, '_>, file: &mut BackupFile, now: Stage) -> Result<(), CliError> {
    for table in Table::ALL.into_iter().filter(|table| stage(*table) == now) {
        Box::pin(rows::restore(job, file, table)).await?;
    }
    Ok(())
}

/// Returns the services whose hosts would follow a restored version, but have not registered. Each has its TTL.
fn awaited_services(rules: &Rules<'_>) -> BTreeMap<String, u32> {
    let (Comparison { saved, live, followed, .. }, flags) = (&rules.both, rules.flags);
    let is_awaited = |service: &str| {
        !flags.reverts(Revert::Versions)
            && flags.selects(Kind::Versions, service)
            && !live.has_instances(service)
            && saved.row(Table::Deploys, service).is_some()
            && (flags.replace || live.row(Table::Deploys, service).is_none())
    };
    followed.clone().into_iter().filter(|(service, _)| is_awaited(service)).collect()
}

/// Gives hosts that have outlived the registry the time to register, and notes which versions they run.
async fn await_hosts(job: &mut Job<'_, '_>, awaited: &BTreeMap<String, u32>) -> Result<(), Error> {
    let ttl = Duration::from_millis(awaited.values().copied().max().unwrap_or_default().into());
    let (wait, session) = (ttl.clamp(HOSTS_WAIT_MIN, HOSTS_WAIT_MAX), &*job.session);
    session.log(&format!(
        "{} up to {} s for running hosts to register, so that they keep their versions",
        if job.flags.dry_run { "a restore would wait" } else { "waiting" },
        wait.as_secs()
    ));
    let deadline = Instant::now() + wait;
    while !job.flags.dry_run && Instant::now() < deadline {
        sleep(HOSTS_POLL).await;
        let services = session.client.services().await?.value;
        if services.iter().filter(|it| it.instances > 0 && awaited.contains_key(&it.name)).count()
            == awaited.len()
        {
            break;
        }
    }
    let both = &mut job.rules.both;
    let add = |instance: wire::Instance| {
        if awaited.contains_key(&instance.service) {
            both.add_live(&instance);
        }
    };
    each_instance(session, add).await.map(drop)
}
