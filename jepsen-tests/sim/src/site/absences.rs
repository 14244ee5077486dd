//! Scenes in which a balancer misses the replacement of the copies that it uses.

use std::rc::Rc;
use std::time::Duration;

use registry_catalog::Phase;
use tokio::time::sleep;

use super::links::LinkFault;
use super::scenes::{await_release, begin_release, overlapping_service, until};
use super::truth::{RECONNECT_TIME, Service, Site};
use super::{operator, rules};
use crate::cluster::Cluster;

/// Deploys `version`. No absent balancer may hold that up, or keep another version running.
async fn deploy(site: &Site, service: &Rc<Service>, version: &str, flags: &str) {
    begin_release(service);
    let code = operator::ctl(site, &format!("deploy {} {version} --hold 2s {flags}", service.name)).await;
    await_release(site, service).await;
    let running = Vec::from_iter(site.copies_of_service(service).iter().map(|copy| copy.version.clone()));
    if code != 0 || running.iter().any(|other| other != version) {
        site.checker.violated(format!(
            "Settled: without a balancer, the deploy of {version} exits with {code} and leaves {running:?}"
        ));
    }
}

/// Stops a host's balancer, and lets it start from its saved state without the registry while a deploy runs.
pub async fn start_without_registry(site: Rc<Site>) {
    let (Some(service), [balancer, _]) = (overlapping_service(&site), &site.proxies[..]) else { return };
    if !balancer.is_of_host {
        return;
    }
    sleep(RECONNECT_TIME * 2).await;
    site.note(balancer.party, "it stops, starts without the registry, and misses a deploy");
    let old = site.copies_of_service(service);
    let absence = async {
        balancer.process.borrow().iter().for_each(|(_, signals)| signals.stop.cancel());
        if until(|| rules::recorded_phases(&site, balancer) == [Phase::Stopped]).await {
            site.links.set_fault(balancer.party, Some(LinkFault::Cut));
            deploy(&site, service, "good850", "--standby 0s").await;
            rules::check_relays(&site, balancer, &old, "good850");
        }
    };
    balancer.faults.during(absence).await;
    site.links.set_fault(balancer.party, None);
}

/// Cuts a balancer off during three deploys, one of which stops first, and then restarts a supervisor. The first deploy may
/// repair a version that keeps crashing, whose copies have had no drain.
pub async fn deploy_while_lost(site: Rc<Site>) {
    let (Some(service), [balancer, _]) = (overlapping_service(&site), &site.proxies[..]) else { return };
    sleep(RECONNECT_TIME * 2).await;
    site.note(balancer.party, "it is lost during three deploys");
    let mut old = site.copies_of_service(service);
    site.links.set_fault(balancer.party, Some(LinkFault::Cut));
    let absence = async {
        sleep(rules::LOST_TIME).await;
        if site.one_in(3) {
            site.count("crash loops without a balancer");
            service.failing_version.replace(Some(service.version.borrow().clone()));
            old.iter().for_each(|copy| site.end(copy));
        }
        let stopping_first = site.pick(&["good891", "good892", "good893"]);
        for version in ["good891", "good892", "good893"] {
            if version == stopping_first {
                service.exclusive_versions.borrow_mut().insert(version.to_owned());
            }
            let flags = if version == stopping_first { "--stop-first" } else { "--standby 0s" };
            deploy(&site, service, version, flags).await;
            rules::check_relays(&site, balancer, &old, version);
        }

        let unit = site.pick(&old).unit.clone();
        site.note(unit.party, "the supervisor is killed while it relays");
        let resets = unit.slots[0].resets.get();
        unit.process.borrow().iter().for_each(|process| process.signals.kill.cancel());
        unit.slots.iter().for_each(|slot| drop(slot.serves.take()));
        unit.faults.during(sleep(Duration::from_secs(30))).await;
        // A supervisor that has lost its state no longer knows the ports.
        old.retain(|copy| !Rc::ptr_eq(&copy.unit, &unit) || unit.slots[0].resets.get() == resets);
        rules::check_relays(&site, balancer, &old, "good893");
    };
    balancer.faults.during(absence).await;
    site.links.set_fault(balancer.party, None);
}

/// Returns the registry to the time before a running deploy, while a balancer that uses the new version is cut off.
/// The checker cannot follow that, so the run ends with this scene.
pub async fn rewind_during_trial(cluster: &Cluster, site: &Site) {
    let (Some(service), balancer) = (overlapping_service(site), site.pick(&site.proxies)) else { return };
    let disks = Vec::from_iter(cluster.ids().into_iter().map(|id| (id, cluster.disk(id).copy())));
    let recorded = service.version.borrow().clone();
    let deploy = format!("deploy {} good901 --steps 50,100 --hold 60s", service.name);
    tokio::select! {
        biased;
        _ = operator::ctl(site, &deploy) => return,
        () = sleep(Duration::from_secs(40)) => {}
    }
    let mut tried = site.copies_of_service(service);
    tried.retain(|copy| copy.version == "good901" && rules::can_pick(&balancer, copy));
    if tried.is_empty() {
        return;
    }
    site.note(balancer.party, "its link is cut, and the registry returns to before the deploy");
    site.count("rewinds");
    site.links.set_fault(balancer.party, Some(LinkFault::Cut));
    site.checker.stop_looking();
    for (id, copy) in &disks {
        cluster.crash(*id, false);
        cluster.disk(*id).roll_back(copy);
    }
    disks.iter().for_each(|(id, _)| cluster.start(*id));
    balancer.faults.during(site.registry_faults.during(sleep(Duration::from_secs(90)))).await;
    rules::check_relays(site, &balancer, &tried, &recorded);
}
