//! Restores the service settings of a backup.

use flux_client::{Code, ServiceSettings, Settings, SettingsChange};
use proto::backup::Extras;

use super::job::Job;
use super::record::Record;
use super::rules::Action;
use crate::CliError;

const PART: &str = "service settings";

/// `--keep` skips the services that have settings, so each service's are written in one call. `--replace` also resets
/// the services that are not in the file.
pub(super) async fn restore(
    job: &mut Job<'_, '_>,
    extras: &Extras,
    has_level_4: bool,
) -> Result<(), CliError> {
    let settings = Settings::new(0, extras.all_settings()).services;
    if settings.is_empty() && !job.flags.replace {
        return Ok(());
    }
    let current = match job.session.client.settings().await {
        Ok(answer) => answer.value.services,
        Err(error) if error.code() == Code::Unimplemented && settings.is_empty() => return Ok(()),
        Err(error) => return Err(job.failed(PART, error)),
    };
    let (defaults, replace) = (ServiceSettings::default(), job.flags.replace);
    let others = current.keys().filter(|service| replace && !settings.contains_key(*service));
    for (service, saved) in others.map(|service| (service, &defaults)).chain(&settings) {
        let (mut change, shares) = plan(job, service, saved, current.get(service))?;
        if !has_level_4 {
            change.min_drain = None;
            if change.previous_traffic.take().is_some_and(|previous| !previous.is_empty()) {
                job.log(&format!("skipped the previous shares of {service}: they need feature level 4"));
            }
        }
        if change != SettingsChange::default() && !job.flags.dry_run {
            write(job, service, change, &shares).await?;
        }
    }
    Ok(())
}

/// Reports what happens to a service's settings, and returns the change and what it does to the shares.
fn plan(
    job: &mut Job<'_, '_>,
    service: &str,
    saved: &ServiceSettings,
    current: Option<&ServiceSettings>,
) -> Result<(SettingsChange, Action), CliError> {
    let (mut change, is_kept) = (SettingsChange::default(), job.flags.keep && current.is_some());
    let (was_internal, max_requests) = current.map_or((false, 0), |it| (it.internal, it.max_requests));
    // Even with `--keep`, restored instances must not become public.
    let stays_public = is_kept && job.rules.both.live.has_instances(service);
    change.internal = (saved.internal && !was_internal && !stays_public).then_some(true);
    if was_internal && !saved.internal && !is_kept {
        job.log(&format!(
            "{service} stays internal; `registryctl service set {service} --internal=false` ends that"
        ));
    }
    let values =
        |it: &ServiceSettings| (it.min_ready, it.min_drain, it.max_requests, it.internal || was_internal);
    let action = match current {
        None => Action::Add,
        Some(it) if values(it) == values(saved) => Action::Keep,
        Some(_) if is_kept && change.internal.is_none() => {
            Action::Skip("this cluster has other settings".to_owned())
        }
        Some(_) => Action::Overwrite,
    };
    job.report(&Record::settings(service, saved), &action)?;
    if !is_kept {
        (change.min_ready, change.min_drain) = (Some(saved.min_ready), Some(saved.min_drain));
        // Older clusters refuse the field.
        change.max_requests = Some(saved.max_requests).filter(|max| *max != max_requests);
    }
    let shares = current.map(|it| it.traffic.clone()).unwrap_or_default();
    let action = match job.rules.shares(service, &saved.traffic, &shares) {
        _ if shares == saved.traffic => Action::Keep,
        Some(why) => Action::Skip(why),
        None if shares.is_empty() => Action::Add,
        None if saved.traffic.is_empty() => Action::Remove,
        None => Action::Overwrite,
    };
    if !(shares.is_empty() && saved.traffic.is_empty()) {
        job.report(&Record::shares(service, saved), &action)?;
    }
    if !matches!((&action, is_kept), (Action::Skip(_), _) | (Action::Keep, true)) {
        (change.traffic, change.previous_traffic) =
            (Some(saved.traffic.clone()), Some(saved.previous_traffic.clone()));
    }
    Ok((change, action))
}

async fn write(
    job: &mut Job<'_, '_>,
    service: &str,
    mut change: SettingsChange,
    shares: &Action,
) -> Result<(), CliError> {
    let client = job.session.client.because("restored from a backup");
    match client.set_service_settings(service, change.clone()).await {
        Err(error) if error.code() == Code::Precondition => {
            (change.traffic, change.previous_traffic) = (None, None)
        }
        result => return result.map(drop).map_err(|error| job.failed(PART, error)),
    }
    if change != SettingsChange::default() {
        client.set_service_settings(service, change).await.map_err(|error| job.failed(PART, error))?;
    }
    if *shares == Action::Keep {
        return Ok(());
    }
    *job.tally.count("shares", shares) -= 1;
    job.report(&Record::new("shares", service, ""), &Action::Skip("a deploy owns them".to_owned()))
}
