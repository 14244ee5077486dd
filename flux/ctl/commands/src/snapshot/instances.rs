//! Restores the instances of a backup.

use std::mem::take;

use flux_client::Code;
use flux_session::CliError;
use prost::Message;
use proto::registry::v1::{self as wire, restore_request::Mode};
use tokio::time::{Duration, Instant};

use super::file::BackupFile;
use super::job::{BATCH_BYTES, Job};
use super::record::Record;
use super::rules::Action;
use crate::repeat;

/// The number of instances in one request, half of the registry's limit.
const BATCH_INSTANCES: usize = 512;

/// The minimum interval between progress messages.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// Restores the instances of the services that `is_due` selects.
pub(super) async fn restore(
    job: &mut Job<'_, '_>,
    file: &mut BackupFile,
    is_due: &dyn Fn(&str) -> bool,
) -> Result<(), CliError> {
    let (total, mut batch, mut bytes, mut last_progress) =
        (file.summary.records, Vec::new(), 0, Instant::now());
    for instance in file.instances()? {
        let instance = instance?;
        if !is_due(&instance.service) {
            continue;
        }
        let action = job.rules.instance(&instance);
        job.report(&Record::instance(&instance), &action)?;
        job.kept += u32::from(action == Action::Keep);
        if !matches!(action, Action::Add | Action::Overwrite) {
            continue;
        }
        let size = instance.encoded_len();
        if bytes + size > BATCH_BYTES || batch.len() == BATCH_INSTANCES {
            send(job, take(&mut batch), total).await?;
            bytes = 0;
        }
        bytes += size;
        batch.push(instance);
        if last_progress.elapsed() >= PROGRESS_INTERVAL {
            job.log(&format!("processed {} of {total} instances", job.restored + job.kept));
            last_progress = Instant::now();
        }
    }
    send(job, batch, total).await
}

async fn send(job: &mut Job<'_, '_>, batch: Vec<wire::Instance>, total: u64) -> Result<(), CliError> {
    if job.flags.dry_run || batch.is_empty() {
        job.restored += batch.len() as u32;
        return Ok(());
    }
    let (session, mode) = (&*job.session, if job.flags.replace { Mode::Replace } else { Mode::Keep });
    let send =
        async |_| session.call(wire::RestoreRequest { instances: batch.clone(), mode: mode.into() }).await;
    let answer = repeat::until_known(session, send).await.map_err(|error| {
        let hint = match error.code() {
            Code::InvalidArgument => {
                "this cluster rejected a record; compare its limits with those of the source cluster"
                    .to_owned()
            }
            _ => job.resume_hint(),
        };
        CliError::Call {
            what: format!("restore failed after {} of {total} instances", job.restored),
            error,
            hint,
        }
    })?;
    job.restored += answer.value.restored;
    job.kept += answer.value.kept;
    job.revision = answer.revision;
    Ok(())
}

/// Deregisters the instances that `--replace` has found only in the cluster.
pub(super) async fn remove_others(job: &mut Job<'_, '_>) -> Result<(), CliError> {
    let client = job.session.client.because("not in the backup that was restored");
    for (id, service, reg_rev) in take(&mut job.rules.both.other_instances) {
        let action = job.rules.other_instance(&id, &service);
        job.report(&Record::new("instance", &id, service), &action)?;
        job.kept += u32::from(action == Action::Keep);
        if action != Action::Remove || job.flags.dry_run {
            job.removed += u32::from(action == Action::Remove);
            continue;
        }
        match client.deregister(&id, Some(reg_rev)).await {
            Ok(answer) => job.removed += u32::from(answer.value),
            // The instance has just registered again, so it is alive. Keep it.
            Err(error) if error.code() == Code::Superseded => {}
            Err(error) => return Err(job.failed("removal of the other instances", error)),
        }
    }
    Ok(())
}
