//! Sequences of commands and faults that random runs rarely produce. Each begins with a site at rest.

use std::rc::Rc;
use std::time::Duration;

use flux_client::Status;
use futures_util::future::join_all;
use registry_catalog::ServiceName;
use tokio::time::{sleep, timeout};

use super::links::LinkFault;
use super::truth::{Order, RECONNECT_TIME, Release, Service, Site};
use super::{operator, proxy, rules};

/// Within this time a lease expires, and a request that a balancer holds for lack of an instance fails.
const EXPIRY_TIME: Duration = Duration::from_secs(50);

/// How long a scene waits for the step of a deploy or a stop at which it injects its fault.
const STEP_TIME: Duration = Duration::from_secs(30);

/// Within this time a host that has returned replaces the copies of a release that it has missed.
const CATCH_UP_TIME: Duration = Duration::from_secs(60);

/// Cuts the hosts off from the registry, so that all instances of a service expire.
pub async fn let_leases_expire(site: Rc<Site>) {
    let cuts = site.units.iter().map(async |unit| {
        site.note(unit.party, "its link is cut until its leases have expired");
        site.links.set_fault(unit.party, Some(LinkFault::Cut));
        unit.faults.during(sleep(EXPIRY_TIME)).await;
        site.links.set_fault(unit.party, None);
    });
    join_all(cuts).await;
}

/// Stops a supervisor while a balancer that learns of the drain late sends it long requests.
pub async fn stop_during_short_cut(site: Rc<Site>) {
    let (unit, balancer) = (site.pick(&site.units), site.pick(&site.proxies));
    site.note(balancer.party, "its link is cut while a supervisor is stopped");
    site.count("late drains");
    let copies = site.copies_of(&unit);
    site.links.set_fault(balancer.party, Some(LinkFault::Cut));
    site.has_long_requests.set(true);
    unit.process.borrow().iter().for_each(|process| process.signals.stop.cancel());
    unit.slots.iter().for_each(|slot| drop(slot.serves.take()));
    balancer.faults.during(sleep(site.millis(4_000..10_000))).await;
    site.has_long_requests.set(false);
    site.links.set_fault(balancer.party, None);
    for copy in copies {
        copy.exited.cancelled().await;
    }
}

/// Crashes every copy of a service at once. Its requests must wait for the next ones.
pub async fn crash_all_copies(site: Rc<Site>) {
    let service = site.pick(&site.services);
    // The rule Served covers only the slots that have served without a recent fault.
    sleep(RECONNECT_TIME * 2).await;
    for copy in site.copies_of_service(&service) {
        site.note(copy.unit.party, &format!("{} crashes with all other copies", copy.id));
        let serves = copy.place().serves.borrow().clone();
        site.end(&copy);
        copy.place().serves.replace(serves);
    }
    site.count("total crashes");
}

/// Stops a supervisor whose leases have expired, before it has registered again. The balancers have kept its copies.
pub async fn stop_with_lapsed_lease(site: Rc<Site>) {
    let unit = site.pick(&site.units);
    let copies = site.copies_of(&unit);
    site.note(unit.party, "its token is denied until its leases have expired, and it is then stopped");
    site.links.set_fault(unit.party, Some(LinkFault::Denied));
    let lapse = async {
        until(|| copies.iter().all(|copy| rules::own_status(&site, copy).is_none())).await;
        sleep(site.millis(100..3_000)).await;
    };
    unit.faults.during(lapse).await;
    site.links.set_fault(unit.party, None);
    unit.process.borrow().iter().for_each(|process| process.signals.stop.cancel());
    unit.slots.iter().for_each(|slot| drop(slot.serves.take()));
    site.count("stops with a lapsed lease");
    let stops = copies.iter().map(async |copy| {
        if until(|| copy.is_signalled.get()).await && site.proxies.iter().any(|it| rules::can_pick(it, copy))
        {
            site.checker.violated(format!("Drained: {} is stopped while balancers keep it", copy.id));
        }
        copy.exited.cancelled().await;
    });
    join_all(stops).await;
}

/// Denies the token of a host whose open call is about to bring it the order to stop first, so that its drains fail.
pub async fn deny_during_stop_first(site: Rc<Site>) {
    let Some(service) = overlapping_service(&site) else { return };
    let Some(unit) = site.units.iter().find(|unit| Rc::ptr_eq(&unit.service, service)) else { return };
    let name = ServiceName::new(service.name).expect("the name is valid");
    service.exclusive_versions.borrow_mut().insert("good800".to_owned());
    begin_release(service);
    operator::ctl(&site, &format!("deploy {name} good800 --hold 2s --stop-first --detach")).await;
    if until(|| site.committed(|catalog| catalog.versions(&name).orders.stops_old)).await {
        site.note(unit.party, "its token is denied while a deploy stops its copies");
        site.links.set_fault(unit.party, Some(LinkFault::Denied));
        let denial = async {
            sleep(Duration::from_secs(2)).await;
            // The SDK's callers pick these even while the balancers hold their requests.
            let mut undrained = site.copies_of(unit);
            undrained.retain(|copy| rules::own_status(&site, copy) == Some(Status::Up));
            sleep(site.millis(10_000..50_000)).await;
            for copy in undrained {
                site.count("drains denied");
                if copy.is_signalled.get() {
                    site.checker
                        .violated(format!("Drained: {} is stopped, but callers can pick it", copy.id));
                }
            }
        };
        unit.faults.during(denial).await;
        site.links.set_fault(unit.party, None);
    }
    await_release(&site, service).await;
}

/// Restarts a service while one of its supervisors has started without the registry, and is still cut off.
pub async fn restart_after_start_without_registry(site: Rc<Site>) {
    let Some(service) = overlapping_service(&site) else { return };
    let units = Vec::from_iter(site.units.iter().filter(|unit| Rc::ptr_eq(&unit.service, service)));
    let [unit, _, ..] = units[..] else { return };
    site.note(unit.party, "its supervisor is killed, starts while its link is cut, and misses a restart");
    site.links.set_fault(unit.party, Some(LinkFault::Cut));
    let resets = unit.slots[0].resets.get();
    unit.process.borrow().iter().for_each(|process| process.signals.kill.cancel());
    unit.slots.iter().for_each(|slot| drop(slot.serves.take()));
    let mut stale = Vec::new();
    let absence = async {
        sleep(EXPIRY_TIME).await;
        begin_release(service);
        let copies = site.copies_of(unit);
        if operator::ctl(&site, &format!("restart {} --hold 2s", service.name)).await == 0 {
            stale = copies;
        }
    };
    unit.faults.during(absence).await;
    site.links.set_fault(unit.party, None);
    sleep(CATCH_UP_TIME).await;
    await_release(&site, service).await;
    // A supervisor that has lost its state cannot tell a restart that it has missed from an earlier one.
    if !stale.is_empty() && unit.slots[0].resets.get() == resets {
        site.count("missed restarts");
        if let Some(copy) = stale.iter().find(|copy| !copy.exited.is_cancelled()) {
            site.checker.violated(format!("Settled: {} has outlasted a restart", copy.id));
        }
    }
}

/// Lets the balancers return from a cut while a drain waits for `minReady`, and report a copy that they have yet to check.
pub async fn return_during_guarded_drain(site: Rc<Site>) {
    let Some(service) = overlapping_service(&site) else { return };
    let Some(unit) = site.units.iter().find(|unit| Rc::ptr_eq(&unit.service, service)) else { return };
    let Some(crashed) = site.copies_of(unit).pop().filter(|copy| copy.place().order.get() == Order::Up)
    else {
        return;
    };
    let set_min_ready = async |count| {
        operator::ctl(&site, &format!("service set {} --min-ready {count}", service.name)).await
    };
    let set_links = |fault| site.proxies.iter().for_each(|proxy| site.links.set_fault(proxy.party, fault));
    set_min_ready(100).await;
    site.note(unit.party, "the balancers are cut off, a copy crashes, and its replacement is drained");
    set_links(Some(LinkFault::Cut));
    site.end(&crashed);
    let absences = site.proxies.iter().map(|proxy| proxy.faults.during(sleep(rules::LOST_TIME * 2)));
    tokio::join!(join_all(absences), unit.faults.during(async {}));
    let copy = site.copies_of(unit).into_iter().find(|copy| copy.slot == crashed.slot);
    set_links(None);
    if let Some(copy) = copy.filter(|copy| rules::own_status(&site, copy) == Some(Status::Up)) {
        site.count("guarded drains");
        operator::ctl(&site, &format!("drain {} --wait --deadline 20s", copy.id)).await;
        if rules::own_status(&site, &copy) == Some(Status::Draining) {
            site.checker.violated(format!("Served: {} is drained despite minReady", copy.id));
        }
    }
    set_min_ready(0).await;
}

/// Upgrades a host's balancer in place. The new process falls silent before it takes over, and the old one confirms a deploy.
pub async fn upgrade_with_silent_successor(site: Rc<Site>) {
    let balancer = site.proxies.iter().find(|proxy| proxy.is_of_host);
    let (Some(service), Some(balancer)) = (overlapping_service(&site), balancer) else { return };
    site.note(balancer.party, "it is upgraded in place, and only the old process reaches the registry");
    site.count("silent successors");
    let takeover = async {
        until(|| rules::recorded_phases(&site, balancer).len() == 2).await;
        balancer.process.borrow().iter().for_each(|(_, signals)| signals.kill.cancel());
        until(|| balancer.serving().is_none()).await;
        while !until(|| balancer.serving().is_some()).await {}
        sleep(Duration::from_secs(2)).await;
        site.links.set_fault(balancer.party, Some(LinkFault::Cut));
        sleep(site.millis(0..20_000)).await;
    };
    let deploy = async {
        begin_release(service);
        operator::ctl(&site, &format!("deploy {} good875 --hold 2s --standby 0s", service.name)).await;
    };
    balancer.faults.during(Box::pin(proxy::run_predecessor(&site, balancer, takeover, deploy))).await;
    site.links.set_fault(balancer.party, None);
    await_release(&site, service).await;
}

/// Returns whether `has_happened` becomes true within [`STEP_TIME`].
pub async fn until(has_happened: impl Fn() -> bool) -> bool {
    let wait = async {
        while !has_happened() {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(STEP_TIME, wait).await.is_ok()
}

pub fn begin_release(service: &Service) {
    service.release.replace(Some(Release { has_standby: false }));
}

pub async fn await_release(site: &Site, service: &Service) {
    if let Some(state) = operator::await_end(site, service.name).await {
        service.note_recorded(state.current_version);
    }
    service.release.take();
}

pub fn overlapping_service(site: &Site) -> Option<&Rc<Service>> {
    site.services.iter().find(|service| !service.is_worker && !service.stops_first)
}
