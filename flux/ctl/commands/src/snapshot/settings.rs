//! Restores the service settings of a backup.

use flux_client::{Code, ServiceSettings, SettingsChange};
use flux_input::command;
use flux_records::calls::CallsChange;
use flux_session::CliError;

use super::job::Job;
use super::record::Record;
use super::rules::{Action, Rules};
use super::selection::Kind;

const PART: &str = "service settings";

/// The registry's limit on all settings, and what it counts for each name of a service or a version besides its length.
const BYTES_MAX: usize = 2 << 20;
const NAME_OVERHEAD_BYTES: usize = 16;

/// Fails if the settings of the services that have none yet do not fit. `--replace` makes room first.
pub(super) fn check_room(rules: &Rules<'_>) -> Result<(), CliError> {
    let (saved, live) = (&rules.both.saved.settings, &rules.both.live.settings);
    let size = |(service, settings): (&String, &ServiceSettings)| {
        let versions = settings.previous_traffic.iter().chain([&settings.traffic]).flat_map(|it| it.keys());
        versions.chain([service]).map(|name| name.len() + NAME_OVERHEAD_BYTES).sum::<usize>()
    };
    let is_added =
        |service: &str| !live.contains_key(service) && rules.flags.selects(Kind::Settings, service);
    let bytes: usize = saved.iter().filter(|(service, _)| is_added(service)).chain(live).map(size).sum();
    if bytes <= BYTES_MAX || (rules.flags.replace && rules.flags.only.is_empty()) {
        return Ok(());
    }
    Err(CliError::Refused {
        what: format!("the restore would leave {bytes} bytes of service settings; the limit is {BYTES_MAX}"),
        hint: "nothing was restored; select fewer with --only, or restore into an empty cluster".to_owned(),
    })
}

/// `--keep` skips the services that have settings, so each service's are written in one call. `--replace` also resets
/// the services that are not in the file.
pub(super) async fn restore(job: &mut Job<'_, '_>) -> Result<(), CliError> {
    let settings = job.rules.both.saved.settings.clone();
    let current = job.rules.both.live.settings.clone();
    let (defaults, replace) = (ServiceSettings::default(), job.flags.replace);
    let others = current.keys().filter(|service| replace && !settings.contains_key(*service));
    let mut ports = Vec::new();
    for (service, saved) in others.map(|service| (service, &defaults)).chain(&settings) {
        let mut change = plan_settings(job, service, saved, current.get(service))?;
        if let Some(port @ 1..) = change.calls.tcp_port {
            // A later service may still have the port, and give it up.
            let calls = CallsChange {
                tcp_port: Some(port),
                tcp_tag: Some(saved.calls.tcp_tag.clone()),
                ..CallsChange::default()
            };
            ports.push((service, SettingsChange { calls, ..SettingsChange::default() }));
            (change.calls.tcp_port, change.calls.tcp_tag) = (None, None);
        }
        let shares = plan_shares(job, service, saved, current.get(service), &mut change)?;
        if change != SettingsChange::default() && !job.flags.dry_run {
            write(job, service, change, &shares).await?;
        }
    }
    for (service, change) in ports.into_iter().take_while(|_| !job.flags.dry_run).collect::<Vec<_>>() {
        match job.session.client.because("restored from a backup").set_service_settings(service, change).await
        {
            Err(error) if error.code() == Code::Precondition => {
                job.report(&Record::new("tcp-port", service, ""), &Action::Skip(error.to_string()))?;
            }
            result => drop(result.map_err(|error| job.failed(PART, error))?),
        }
    }
    Ok(())
}

/// Reports what happens to a service's settings other than its shares, and returns that change.
fn plan_settings(
    job: &mut Job<'_, '_>,
    service: &str,
    saved: &ServiceSettings,
    current: Option<&ServiceSettings>,
) -> Result<SettingsChange, CliError> {
    if !job.flags.selects(Kind::Settings, service) {
        return Ok(SettingsChange::default());
    }
    let (mut change, is_kept) = (SettingsChange::default(), job.flags.keep && current.is_some());
    let (was_internal, max_requests) = current.map_or((false, 0), |it| (it.internal, it.max_requests));
    // Even with `--keep`, restored instances must not become public.
    let stays_public = is_kept && job.rules.both.live.has_instances(service);
    change.internal = (saved.internal && !was_internal && !stays_public).then_some(true);
    if was_internal && !saved.internal && !is_kept {
        job.log(&format!(
            "{service} stays internal; `{set}` ends that",
            set = command!("registryctl service set {} --internal=false", service),
        ));
    }
    let values = |it: &ServiceSettings| {
        (it.min_ready, it.min_drain, it.max_requests, it.internal || was_internal, it.alerts_off)
    };
    let mut calls = current.map(|it| it.calls.clone()).unwrap_or_default().change_to(&saved.calls);
    if was_internal && !saved.internal {
        // Its callers still need the port.
        (calls.tcp_port, calls.tcp_tag) = (None, None);
    }
    let action = match current {
        None => Action::Add,
        Some(it) if values(it) == values(saved) && calls.is_empty() => Action::Keep,
        Some(_) if is_kept && change.internal.is_none() => {
            Action::Skip("this cluster has other settings".to_owned())
        }
        Some(_) => Action::Overwrite,
    };
    job.report(&Record::settings(service, saved), &action)?;
    if !is_kept {
        (change.min_ready, change.min_drain) = (Some(saved.min_ready), Some(saved.min_drain));
        change.max_requests = Some(saved.max_requests).filter(|max| *max != max_requests);
        change.alerts_off =
            Some(saved.alerts_off).filter(|off| *off != current.is_some_and(|it| it.alerts_off));
        change.calls = calls;
    }
    Ok(change)
}

/// Reports and returns what happens to a service's shares, and adds that to `change`.
fn plan_shares(
    job: &mut Job<'_, '_>,
    service: &str,
    saved: &ServiceSettings,
    current: Option<&ServiceSettings>,
    change: &mut SettingsChange,
) -> Result<Action, CliError> {
    if !job.flags.selects(Kind::Shares, service) {
        return Ok(Action::Ignore);
    }
    let is_kept = job.flags.keep && current.is_some();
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
    Ok(action)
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
    job.tally.subtract("shares", shares);
    job.report(&Record::new("shares", service, ""), &Action::Skip("a deploy owns them".to_owned()))
}
