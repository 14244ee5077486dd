//! The operator, who runs the shipped commands of `registryctl`.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use clap::Parser;
use flux_client::{DeployOutcome, DeployPhase, ServiceDeploys};
use flux_commands::hosts;
use proto::registry::v1 as wire;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::links::{Party, ROOT_TOKEN};
use super::rules;
use super::truth::{Release, Service, Site};

const REFUSED: u8 = 6;

/// The exit code of a deploy that has left its verdict to the operator.
const AWAITS_PROMOTION: u8 = 8;

#[derive(Parser)]
enum Line {
    #[command(subcommand)]
    Hosts(hosts::Command),
    #[command(flatten)]
    Other(Box<flux_commands::Command>),
}

/// Runs a command, and returns its exit code. In `line`, an underscore stands for a space within a word.
pub async fn ctl(site: &Site, line: &str) -> u8 {
    site.note(Party::OPERATOR, line);
    let words = ["registryctl"].into_iter().chain(line.split(' ')).map(|word| word.replace('_', " "));
    let command = Line::try_parse_from(words).expect("the command is valid");
    let process = site.links.in_session(Party::OPERATOR, ROOT_TOKEN, async |session| {
        let result = match &command {
            Line::Hosts(command) => hosts::run(session, Some(command)).await,
            Line::Other(command) => flux_commands::run(session, command).await,
        };
        result.map_or_else(|error| session.log_error(error).0, |()| 0)
    });
    let code = Box::pin(process).await;
    site.note(Party::OPERATOR, &format!("`{line}` exits with {code}"));
    code
}

/// Gives `service` its route, and returns the token of its supervisors.
pub async fn set_up(site: &Site, service: &Service) -> String {
    let name = service.name;
    if !service.is_worker {
        let min_ready = u8::from(site.one_in(4));
        while ctl(site, &format!("service set {name} --route {name}.test --min-ready {min_ready}")).await != 0
        {
            sleep(Duration::from_millis(200)).await;
        }
    }
    create_token(site, name, &format!("register:{name}")).await
}

/// Returns the secret of a new token.
pub async fn create_token(site: &Site, name: &str, grant: &str) -> String {
    let create = site.links.in_session(Party::OPERATOR, ROOT_TOKEN, async |session| {
        Box::pin(session.client.create_token(name, [grant], None)).await
    });
    Box::pin(create).await.expect("there are no faults yet").value.secret
}

/// Stores the hosts as a restore does, because `join` needs systemd.
pub async fn list_hosts(site: &Site) {
    let mut roles = BTreeMap::from_iter(site.units.iter().map(|unit| (unit.party, ("host", "services"))));
    roles.extend(
        site.proxies.iter().filter(|proxy| proxy.is_of_host).map(|proxy| (proxy.party, ("lb", "balancer"))),
    );
    let mut request = wire::RestoreRowsRequest { table: "hosts".to_owned(), ..Default::default() };
    for (party, (prefix, role)) in roles {
        let (mut row, name) = (wire::TableRow::default(), format!("{prefix}-{}", party.0));
        row.key = format!("host/{name}");
        row.value =
            json!({"host": {"name": name, "address": party.address(), "roles": [role]}}).to_string().into();
        request.rows.push(row);
    }
    let store = site
        .links
        .in_session(Party::OPERATOR, ROOT_TOKEN, async |session| Box::pin(session.call(request)).await);
    let skipped = Box::pin(store).await.expect("there are no faults yet").value.skipped;
    assert!(skipped.is_empty(), "{skipped:?}");
}

/// Replaces the copies of `service` in every way, until the calm.
pub async fn release(site: Rc<Site>, service: Rc<Service>) {
    let mut number = 0;
    while site.pause(200..8_000).await {
        number += 1;
        let name = service.name;
        let mut version = None;
        let mut line =
            match site.pick(&["good", "good", "good", "broken", "crash", "restart", "rollback", "reload"]) {
                "reload" => {
                    let units = site.units.iter().filter(|unit| Rc::ptr_eq(&unit.service, &service));
                    for unit in units.filter(|_| !site.one_in(4)) {
                        site.note(unit.party, &format!("reload {name}"));
                        site.count("reloads");
                        unit.process.borrow().iter().for_each(|process| process.reloads.request());
                    }
                    continue;
                }
                "restart" => format!("restart {name} --hold 2s"),
                "rollback" => format!("rollback {name}"),
                kind => format!("deploy {name} {} --hold 2s", version.insert(format!("{kind}{number}"))),
            };
        let mut has_standby = false;
        if let Some(version) = version.as_ref().filter(|_| !service.stops_first && !service.is_worker) {
            let has_cut = site.proxies.iter().any(|proxy| proxy.is_cut_off.get());
            if site.one_in(if has_cut { 2 } else { 5 }) {
                line += " --stop-first";
                service.exclusive_versions.borrow_mut().insert(version.clone());
            } else {
                line += " --steps 50,100";
                let standby = site.pick(&["", "", "", "", " --standby 0s", " --standby 5s"]);
                has_standby =
                    if standby.is_empty() { service.has_default_standby } else { standby.ends_with("5s") };
                line += standby;
            }
        }
        let began = Instant::now();
        service.release.replace(Some(Release { has_standby }));
        let is_aborted = version.is_some() && site.one_in(8);
        let abort = async {
            if is_aborted {
                sleep(site.millis(100..8_000)).await;
                ctl(&site, &format!("rollback {name}")).await;
            }
        };
        let (code, ()) = tokio::join!(ctl(&site, &line), abort);
        if let Some(version) =
            version.as_ref().filter(|_| !is_aborted && !has_standby && code != AWAITS_PROMOTION)
        {
            rules::check_leftovers(&site, &service, version, began);
        }
        let Some(state) = await_end(&site, name).await else { continue };
        if let Some(deploy) = state.deploys.iter().find(|deploy| Some(&deploy.to_version) == version.as_ref())
        {
            site.count(if deploy.outcome == Some(DeployOutcome::Promoted) {
                "deploys promoted"
            } else {
                "deploys rolled back"
            });
            if !is_aborted {
                rules::check_verdict(&site, &service, deploy, began);
            }
        }
        service.note_recorded(state.current_version);
        service.release.take();
    }
    service.release.take();
}

/// Waits until no deploy runs and no version is on standby. A command may have lost the registry before that, or
/// have left the verdict to the operator.
pub async fn await_end(site: &Site, service: &str) -> Option<ServiceDeploys> {
    let has_ended = |state: &ServiceDeploys| {
        state.standby_version.is_empty()
            && state.deploys.iter().all(|deploy| deploy.phase == DeployPhase::Done)
    };
    let wait = site.links.in_session(Party::OPERATOR, ROOT_TOKEN, async |session| {
        loop {
            match Box::pin(session.client.deploys(Some(service))).await {
                Ok(mut answer) if answer.value.iter().all(has_ended) => return answer.value.pop(),
                Ok(answer)
                    if answer
                        .value
                        .iter()
                        .flat_map(|state| &state.deploys)
                        .any(|deploy| deploy.awaits_promotion) =>
                {
                    // The registry refuses to return to a version that fails more.
                    if Box::pin(ctl(site, &format!("rollback {service}"))).await == REFUSED {
                        Box::pin(ctl(site, &format!("promote {service}"))).await;
                    }
                }
                _ => sleep(Duration::from_secs(1)).await,
            }
        }
    });
    Box::pin(wait).await
}
