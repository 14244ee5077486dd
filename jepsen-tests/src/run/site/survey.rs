//! Compares the hosts and balancers with the registry, and waits for the site to settle after the faults.
//!
//! Meanwhile the operator cleans up after their own commands. They restart nothing, so a part that is stuck stays so.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::Context as _;
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};

use super::context::{ADMIN_PORT, Site};
use super::{ctl, exchange, operator};
use crate::checker::site::{differences, may_be_paused, unfounded_problems};
use crate::plan::site::{Invocation, make_internal, protect, resume_host, rollback};
use crate::site_log::{
    Action, BalancerView, Diagnosis, FIRST_VERSION, Flaw, Host, Process, Role, Service, ServiceView, Setting,
    SiteLog, State, Survey,
};

/// The time that the site has to settle after the last fault or repair. A lease and a balancer's silence both end
/// within 15 s, and TCP retransmits within half a minute after the longest fault.
const SETTLES_WITHIN: Duration = Duration::from_secs(60);
/// Repairs extend the wait up to this time.
const REPAIRS_WITHIN: Duration = Duration::from_secs(150);
/// A deploy that is still running after this time waits for the operator.
const DEPLOYS_END_WITHIN: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_secs(2);
const ADMIN_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn take(site: &Site<'_>) -> Survey {
    let survey = Box::pin(try_to_take(site)).await;
    let failed = |error: anyhow::Error| Survey { error: Some(format!("{error:#}")), ..Survey::default() };
    Survey { at: site.log.now(), ..survey.unwrap_or_else(failed) }
}

async fn try_to_take(site: &Site<'_>) -> anyhow::Result<Survey> {
    let deploys = ctl::read(site, &["deploys"]).await?;
    let mut survey = Survey::default();
    let status = ctl::run(site, &["cluster", "status"], ctl::PATIENCE).await?.json();
    let members = status["members"].as_array().context("`cluster status` lists no members")?;
    let unready = members.iter().filter(|member| member["status"]["ready"] != true);
    survey.unready_nodes = unready.map(|member| ctl::text(&member["name"])).collect();
    for service in Service::ALL {
        let record = operator::deploys_of(&deploys, service);
        let version = record["current_version"].as_str().unwrap_or(FIRST_VERSION).to_owned();
        survey.services.push(ServiceView {
            service,
            version,
            standby: ctl::text(&record["standby_version"]),
            is_deploying: operator::is_deploying(&deploys, service),
            is_paused: !ctl::read(site, &["service", "get", service.name()]).await?["pause"].is_null(),
        });
    }
    let keys = ctl::read(site, &["kv", "list"]).await?;
    let entries = keys["entries"].as_array().context("`kv list` has no entries")?;
    survey.keys = entries.iter().map(|entry| ctl::text(&entry["key"])).collect();
    survey.instances = operator::instances(site).await?;
    for host in site.hosts() {
        let view = timeout(ADMIN_TIMEOUT, ask_balancer(site, host)).await.context("timed out").flatten();
        survey
            .balancers
            .push(view.with_context(|| format!("{} does not list its instances", Role::Balancer(host)))?);
    }
    Ok(survey)
}

async fn ask_balancer(site: &Site<'_>, host: Host) -> anyhow::Result<BalancerView> {
    let token = std::fs::read_to_string(site.etc(host, "balancer/admin.token"))?;
    let namespace = site.namespace(Role::Balancer(host));
    let headers = format!("authorization: Bearer {}\r\n", token.trim());
    let address = (Ipv4Addr::LOCALHOST, ADMIN_PORT).into();
    let (head, body) = exchange::get(&namespace, address, "/v1/endpoints", &headers).await?;
    let list: Value = serde_json::from_str(&body).context(head)?;
    let endpoints = list["endpoints"].as_array().context("no endpoints")?.iter();
    let is_up = |endpoint: &Value| endpoint["state"] != "draining" && endpoint["state"] != "maintenance";
    Ok(BalancerView { host, instances: endpoints.map(|it| (ctl::text(&it["id"]), is_up(it))).collect() })
}

/// Returns true once the site has settled and `doctor` agrees, or false when the time is up. The checkers judge the last survey.
pub(super) async fn settle(site: &Site<'_>) -> anyhow::Result<bool> {
    let began = Instant::now();
    let mut deadline = began + SETTLES_WITHIN;
    for round in 1.. {
        let survey = take(site).await;
        let is_last = Instant::now() >= deadline;
        if !is_last && Box::pin(repair(site, &survey, round, began.elapsed())).await? {
            deadline = (Instant::now() + SETTLES_WITHIN).min(began + REPAIRS_WITHIN);
        } else {
            let is_settled = site.log.with(|log| differences(log, &survey).is_empty());
            site.log.with(|log| log.survey = Some(survey));
            let diagnosis = operator::doctor(site).await?;
            if is_settled && site.log.with(|log| unfounded_problems(log, &diagnosis).is_empty()) {
                return Ok(true);
            } else if is_last {
                break;
            }
            acknowledge_rollback(site, &diagnosis).await?;
        }
        sleep(POLL).await;
    }
    Ok(false)
}

/// Undoes what the operator's own commands have left behind. Returns whether there was anything to do.
async fn repair(site: &Site<'_>, survey: &Survey, round: u32, waited: Duration) -> anyhow::Result<bool> {
    let mut has_acted = false;
    for host in site.hosts() {
        if operator::is_drained(site, host).await == Some(true) {
            ctl::invoke(site, &resume_host(host)).await?;
            has_acted = true;
        }
    }
    for view in &survey.services {
        let service = view.service;
        let (is_pause_own, has_bad_variables) = site.log.with(|log| {
            (may_be_paused(log, service, survey.at), may_have_bad_variables(log, service, survey.at))
        });
        let command = if view.is_paused && is_pause_own {
            Some(Invocation::set(service, Setting::State(State::Running), "service resume"))
        } else if view.is_deploying {
            (waited > DEPLOYS_END_WITHIN).then(|| rollback(service))
        } else if Flaw::breaks(&view.version) || has_bad_variables {
            operator::edit(site, service, false)?;
            let deploy =
                Invocation::new(Action::Deploy(service), "deploy", &[service.name(), &format!("fix{round}")]);
            Some(deploy.with("--steps=100").with("--hold=500ms"))
        } else {
            for host in site.hosts() {
                has_acted |= operator::up(site, service, host, &survey.instances).await?;
            }
            None
        };
        if let Some(command) = command {
            ctl::invoke(site, &command).await?;
            has_acted = true;
        }
    }
    Ok(has_acted)
}

/// Returns whether a host lacks copies, and the last one that it started had variables that make it crash.
fn may_have_bad_variables(log: &SiteLog, service: Service, at: u64) -> bool {
    let is_bad = |copy: &Process| {
        log.edits
            .iter()
            .any(|edit| (edit.service, edit.generation, edit.crashes) == (service, copy.generation, true))
    };
    log.hosts_at(at).into_iter().any(|host| {
        let copies = || log.copies.iter().filter(|copy| (copy.service, copy.host) == (service, host));
        let last = copies().next_back();
        let lasting = copies().filter(|copy| copy.ended.is_none() && !is_bad(copy));
        last.is_some_and(|last| {
            is_bad(last)
                && lasting.filter(|copy| copy.version == last.version).count()
                    < log.layout.placement(service).copies
        })
    })
}

/// Does what the manual says after `doctor` has reported a rollback of the registry: protects the routes and the internal
/// service again, and clears the alarm. An alarm without that cause stays.
async fn acknowledge_rollback(site: &Site<'_>, diagnosis: &Diagnosis) -> anyhow::Result<()> {
    let has_cause = site.log.with(|log| log.faults.iter().any(|fault| fault.effect.rewinds_node()));
    if has_cause && diagnosis.problems.iter().any(|problem| problem.check == "rollback") {
        for command in Service::SUPERVISED.map(protect) {
            ctl::invoke(site, &command).await?;
        }
        ctl::invoke(site, &make_internal(&site.layout)).await?;
        ctl::invoke(site, &Invocation::new(Action::Other, "cluster clear-alarm", &[])).await?;
    }
    Ok(())
}
