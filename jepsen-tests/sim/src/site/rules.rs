//! The rules that a site must keep. Each exception is a reason that `docs/reference/guarantees.md` gives.

use std::rc::Rc;
use std::time::Duration;

use flux_client::rotation::TOGETHER;
use flux_client::{Deploy, DeployOutcome, Status};
use http::StatusCode;
use registry_catalog::{InstanceId, Phase, ServiceName};
use tokio::time::Instant;

use super::links::{LinkFault, Party};
use super::truth::{FIRST_VERSION, Order, Proxy, RECONNECT_TIME, Service, ServiceCopy, Site, Unit};

/// The default `--deadline`, which is also the longest that a drain waits for a silent party.
const DEADLINE: Duration = Duration::from_secs(30);

/// The registry counts a balancer as lost after 15 s of silence.
pub const LOST_TIME: Duration = Duration::from_secs(16);

/// How long a balancer under load takes to notice a crash.
const REACTION_TIME: Duration = Duration::from_secs(1);

/// A supervisor waits up to 5 s for the registry's version, and a program of the simulation is healthy within 7 s.
const START_TIME: Duration = Duration::from_secs(12);

/// Alone: copies that must not overlap do not run at once on a host. Migrated: no copy starts before its migration.
pub fn check_start(site: &Site, new: &ServiceCopy) {
    let service = &new.unit.service;
    let is_exclusive = service.exclusive_versions.borrow().contains(&new.version);
    let number =
        |copy: &ServiceCopy| copy.version.trim_start_matches(char::is_alphabetic).parse::<u32>().ok();
    for old in site.copies_of(&new.unit) {
        let differs = old.version != new.version;
        if service.stops_first && (differs || old.slot == new.slot)
            || is_exclusive && number(&old) < number(new)
        {
            site.checker.violated(format!(
                "Alone: {} ({}) starts beside {} ({})",
                new.id, new.version, old.id, old.version
            ));
        }
    }
    if service.has_migration && service.migrations.borrow().get(&new.version) != Some(&true) {
        site.checker.violated(format!(
            "Migrated: {} starts before --before-deploy of {} has succeeded",
            new.id, new.version
        ));
    }
}

/// Migrated: `--before-deploy` runs once for each deploy. With `deploy --stop-first`, no copy serves meanwhile.
pub fn check_migration(site: &Site, service: &Rc<Service>, version: &str) {
    site.count("migrations");
    let is_exclusive =
        service.exclusive_versions.borrow().contains(version) && site.is_undisturbed(Instant::now());
    if let Some(copy) = site.copies_of_service(service).iter().find(|copy| is_exclusive && copy.listens()) {
        site.checker.violated(format!("Migrated: --before-deploy of {version} runs beside {}", copy.id));
    }
    let mut migrations = service.migrations.borrow_mut();
    if migrations.contains_key(version) && version != FIRST_VERSION {
        site.checker.violated(format!("Migrated: --before-deploy of {version} runs again"));
    }
    migrations.entry(version.to_owned()).or_default();
}

/// Drained: a supervisor stops no copy that a covered balancer can still pick, or at which it has a request.
pub fn check_stop(site: &Site, copy: &Rc<ServiceCopy>) {
    site.note(copy.unit.party, &format!("{} gets its stop signal", copy.id));
    check_recorded(site, copy);
    for proxy in site.proxies.iter().filter(|_| copy.listens() && !copy.address.is_empty()) {
        let open = Rc::strong_count(&copy.requests[&proxy.party]) - 1;
        if open == 0 && !can_pick(proxy, copy) {
            site.count("drains judged");
        } else if is_passed_over(site, proxy) {
            // Its open requests may fail, but the rule Served still covers its next ones.
            site.count("drains without a balancer");
        } else if is_covered(site, proxy, copy) {
            let number = proxy.party.0;
            site.checker.violated(format!(
                "Drained: {} is stopped, but lb-{number} can pick it or has {open} requests there",
                copy.id
            ));
        } else {
            site.count("drains excused");
            copy.place().serves.borrow_mut().remove(&proxy.party);
        }
    }
}

/// Promoted: a slot keeps its old version until the new one is recorded, unless the deploy stops first.
fn check_recorded(site: &Site, copy: &Rc<ServiceCopy>) {
    let service = &copy.unit.service;
    let name = ServiceName::new(service.name).expect("the name is valid");
    let versions = site.committed(|catalog| catalog.versions(&name));
    let Some(deploy) = versions.running.filter(|deploy| deploy.new != versions.current) else { return };
    let others = site.copies_of(&copy.unit);
    let has_other = |version: &str| {
        others
            .iter()
            .any(|other| other.slot == copy.slot && other.version == version && !Rc::ptr_eq(other, copy))
    };
    let is_replaced = copy.version == versions.current && has_other(&deploy.new) && !has_other(&copy.version);
    if is_replaced
        && copy.is_established.get()
        && !copy.unit.is_stopping()
        && site.is_undisturbed(Instant::now())
    {
        site.checker.violated(format!("Promoted: {} is stopped before {} is recorded", copy.id, deploy.new));
    }
}

/// Returns whether a drain that has just ended may have found `proxy` lost or stopped.
fn is_passed_over(site: &Site, proxy: &Proxy) -> bool {
    note_stop(site, proxy);
    // Its last acknowledgement may have come a second before its fault.
    proxy.faults.has_lasted(LOST_TIME - Duration::from_secs(2))
        || proxy.stopped_at.get().is_some_and(|at| at.elapsed() < REACTION_TIME)
}

fn note_stop(site: &Site, proxy: &Proxy) {
    if recorded_phases(site, proxy).contains(&Phase::Stopped) {
        proxy.stopped_at.set(Some(Instant::now()));
    }
}

/// Whole: a balancer's view is a state that the registry had. It also notes whether the balancer is stopped.
pub fn check_view(site: &Site, proxy: &Proxy) {
    note_stop(site, proxy);
    let Some(table) = proxy.serving().map(|balancer| balancer.table()) else { return };
    let (revision, settings) = (table.revision, table.settings_revision);
    if revision > 0 && settings > 0 && site.checker.is_looking() && !site.checker.has_had(revision, settings)
    {
        site.checker.violated(format!(
            "Whole: lb-{} has the instances of revision {revision} with the settings of revision {settings}",
            proxy.party.0
        ));
    }
}

/// Relayed: the address of each stopped copy among `old` that `proxy` still knows leads to the version `current`.
pub fn check_relays(site: &Site, proxy: &Proxy, old: &[Rc<ServiceCopy>], current: &str) {
    let Some(table) = proxy.serving().map(|balancer| balancer.table()) else { return };
    for copy in old {
        let mut known =
            table.services.get(copy.unit.service.name).into_iter().flat_map(|pool| pool.entries());
        if !known.any(|entry| *entry.endpoint.authority == copy.address) {
            continue;
        }
        site.count("relays judged");
        let reached = site.reach(proxy.party, &copy.address).map(|reached| reached.version.clone());
        if reached.as_deref() != Some(current) {
            site.checker.violated(format!(
                "Relayed: lb-{} finds {reached:?} instead of {current} at the address of {}",
                proxy.party.0, copy.id
            ));
        }
    }
}

pub fn can_pick(proxy: &Proxy, copy: &ServiceCopy) -> bool {
    let Some(table) = proxy.serving().map(|balancer| balancer.table()) else { return false };
    let name = copy.unit.service.name;
    let mut rotation = table.services.get(name).into_iter().flat_map(|pool| pool.rotation());
    !table.pauses.contains_key(name)
        && rotation.any(|entry| *entry.endpoint.authority == copy.address && !entry.endpoint.is_closed())
}

fn is_covered(site: &Site, proxy: &Proxy, copy: &Rc<ServiceCopy>) -> bool {
    let (unit, now) = (&copy.unit, Instant::now());
    if ![&site.registry_faults, &unit.faults, &proxy.faults].iter().any(|faults| faults.reaches(now)) {
        return true;
    }
    // A supervisor that is asked to stop cannot wait for the registry or for a lost balancer.
    if unit.is_stopping() {
        return false;
    }
    // A first start exits if its token is denied, although a record from before it may still have the copy's port.
    let first_start = unit.process.borrow().as_ref().and_then(|process| process.first_start);
    if first_start.is_some_and(|at| now < at + START_TIME)
        && site.links.has_fault(unit.party, LinkFault::Denied)
    {
        return false;
    }
    // A balancer of no host leaves the roster when it stops, and may then start from its cache without the registry.
    proxy.is_of_host || !recorded_phases(site, proxy).is_empty()
}

/// Returns the phase of each entry that the roster has for `proxy`.
pub fn recorded_phases(site: &Site, proxy: &Proxy) -> Vec<Phase> {
    let name = format!("lb-{}", proxy.party.0);
    site.committed(|catalog| {
        catalog
            .roster()
            .iter()
            .filter(|(_, entry)| entry.name == name)
            .map(|(_, entry)| entry.phase())
            .collect()
    })
}

fn may_stop_first(service: &Service) -> bool {
    service.stops_first || !service.exclusive_versions.borrow().is_empty()
}

/// Served: a balancer finds an instance while a slot that has served it has had no crash, stop or order.
pub fn check_refusal(site: &Site, proxy: &Proxy, service: &Rc<Service>, status: StatusCode, began: Instant) {
    for unit in site.units.iter().filter(|unit| Rc::ptr_eq(&unit.service, service) && !unit.is_stopping()) {
        // A fault can make a replacement that stops first outlast the wait time.
        let may_have_gap = may_stop_first(service) && !site.is_undisturbed(began - DEADLINE);
        if !may_have_gap
            && !may_be_dropped(site, proxy, unit, began)
            && unit.slots.iter().any(|slot| slot.serves.borrow().contains(&proxy.party))
        {
            let (number, host) = (proxy.party.0, unit.party.address());
            return site.checker.violated(format!(
                "Served: lb-{number} responds with {status}, although {host} should serve {}",
                service.name
            ));
        }
    }
    site.count("requests excused");
}

/// Returns whether `keepExpired` may have dropped a copy of `unit` as a minority, and cannot take it back for a request.
fn may_be_dropped(site: &Site, proxy: &Proxy, unit: &Unit, began: Instant) -> bool {
    let Some((since, until)) = unit.expired.get() else { return false };
    let units = site.units.iter().filter(|other| Rc::ptr_eq(&other.service, &unit.service));
    let mut slots = units.flat_map(|other| &other.slots);
    if slots.all(|slot| slot.serves.borrow().contains(&proxy.party)) {
        return false;
    }
    let has_lost_registry = |at| proxy.faults.reaches(at) || site.registry_faults.reaches(at);
    let seems_expired = began < until + RECONNECT_TIME || has_lost_registry(until);
    // It is a failed request that tells the balancer of a crash.
    let finds_crash = unit.service.crashed_at.get().is_some_and(|at| began < at + REACTION_TIME);
    seems_expired
        && (finds_crash || has_lost_registry(since) || since + TOGETHER < Instant::now() + REACTION_TIME)
}

/// Ordered: no copy is up in a slot that the operator has taken out. It also notes which copies are established.
pub fn check_orders(site: &Site) {
    for copy in site.copies.borrow().iter().filter(|copy| copy.listens() && !copy.address.is_empty()) {
        let service = &copy.unit.service;
        let is_alone =
            || site.copies_of(&copy.unit).iter().filter(|other| other.slot == copy.slot).count() == 1;
        if !copy.is_established.get()
            && service.release.borrow().is_none()
            && copy.version == *service.version.borrow()
            && is_alone()
        {
            copy.is_established.set(own_status(site, copy).is_some());
        }
        if copy.is_established.get() && own_status(site, copy).is_none() {
            let now = Instant::now();
            let period = copy.unit.expired.get().filter(|(_, until)| now < *until + Duration::from_secs(1));
            copy.unit.expired.set(Some((period.map_or(now, |(since, _)| since), now)));
        }
        if matches!(copy.unit.host_order.get(), Order::Out(_)) && is_up(site, copy) {
            site.checker.violated(format!("Ordered: {} is up, although its host is drained", copy.id));
        }
        if let Order::Out(ordered) = copy.place().order.get()
            && is_up(site, copy)
        {
            site.checker.violated(format!(
                "Ordered: {} is up, although its slot was set to {}",
                copy.id,
                ordered.as_str()
            ));
        }
    }
}

/// Returns the status that the copy's record would have if its host were not drained.
pub fn own_status(site: &Site, copy: &ServiceCopy) -> Option<Status> {
    let own =
        site.committed(|catalog| catalog.get(&id(copy)).map(|record| catalog.own_status(&record.spec)))?;
    Some(match own {
        registry_catalog::Status::Up => Status::Up,
        registry_catalog::Status::Draining => Status::Draining,
        registry_catalog::Status::Maintenance => Status::Maintenance,
    })
}

fn is_up(site: &Site, copy: &ServiceCopy) -> bool {
    site.committed(|catalog| {
        catalog.get(&id(copy)).is_some_and(|record| record.spec.status == registry_catalog::Status::Up)
    })
}

fn id(copy: &ServiceCopy) -> InstanceId {
    InstanceId::new(copy.id.as_str()).expect("the supervisor has chosen it")
}

/// Returns a service that `host` serves through every balancer, if the site has no other host.
pub fn served_only_by(site: &Site, host: Party) -> Option<&'static str> {
    let serves =
        |unit: &&Rc<Unit>| unit.slots.iter().any(|slot| slot.serves.borrow().len() == site.proxies.len());
    let is_only_host = site.units.iter().all(|unit| unit.party == host);
    site.units.iter().find(serves).filter(|_| is_only_host).map(|unit| unit.service.name)
}

/// Drained: when `hosts drain` succeeds, no balancer that has been in touch uses the host's copies.
pub fn check_drained_host(site: &Site, host: Party, began: Instant) {
    for copy in site.copies.borrow().iter().filter(|copy| copy.unit.party == host && copy.listens()) {
        for proxy in site.proxies.iter().filter(|proxy| !proxy.faults.reaches(began)) {
            if Rc::strong_count(&copy.requests[&proxy.party]) > 1 || can_pick(proxy, copy) {
                site.checker.violated(format!(
                    "Drained: its host can be stopped, but lb-{} uses {}",
                    proxy.party.0, copy.id
                ));
            }
        }
    }
}

/// Settled: when the command of an undisturbed deploy returns, the version that has lost no longer runs.
pub fn check_leftovers(site: &Site, service: &Rc<Service>, new: &str, began: Instant) {
    let copies = site.copies.borrow();
    let runs = |is_new: bool| {
        copies.iter().any(|copy| Rc::ptr_eq(&copy.unit.service, service) && (copy.version == new) == is_new)
    };
    if runs(true) && runs(false) && site.is_undisturbed(began) {
        site.checker.violated(format!(
            "Settled: the deploy of {new} has ended, but both versions of {} still run",
            service.name
        ));
    }
}

/// Promoted: without faults and orders, a deploy promotes a good version, and no broken one over a good one.
pub fn check_verdict(site: &Site, service: &Service, deploy: &Deploy, began: Instant) {
    if !site.is_undisturbed(began) || site.counts.borrow().contains_key("orders") {
        return;
    }
    let Deploy { from_version: old, to_version: new, reason, .. } = deploy;
    let is_promoted = deploy.outcome == Some(DeployOutcome::Promoted);
    let is_worse = new.starts_with("crash")
        || new.starts_with("broken") && old.starts_with("good") && !service.is_worker;
    site.count("deploys judged");
    if is_promoted && is_worse || !is_promoted && new.starts_with("good") {
        site.checker.violated(format!(
            "Promoted: the deploy from {old} to {new} has ended as {:?}: {reason}",
            deploy.outcome
        ));
    }
}

/// Settled and Ordered: returns what still differs from a site at rest.
pub fn unrest(site: &Site) -> Option<String> {
    for unit in &site.units {
        let (service, copies) = (&unit.service, site.copies_of(unit));
        let version = service.version.borrow();
        if copies.len() != unit.slots.len()
            || copies.iter().any(|copy| copy.version != *version || !copy.listens())
        {
            let found = Vec::from_iter(copies.iter().map(|copy| &copy.version));
            return Some(format!(
                "Settled: {} runs {found:?} instead of {} {version}",
                unit.party.address(),
                service.name
            ));
        }
        for copy in copies.iter().filter(|_| !service.is_worker) {
            let order = copy.place().order.get();
            match (order, own_status(site, copy)) {
                (_, None) => return Some(format!("Settled: {} is not registered", copy.id)),
                (Order::Up, Some(Status::Up)) => {
                    if let Some(proxy) =
                        site.proxies.iter().find(|proxy| !can_pick(proxy, copy) && !copy.is_broken())
                    {
                        return Some(format!("Settled: lb-{} cannot pick {}", proxy.party.0, copy.id));
                    }
                }
                (Order::Unknown, _) => {}
                (Order::Out(ordered), Some(status)) if ordered == status => {}
                (_, Some(status)) => {
                    return Some(format!("Ordered: {} is {status:?}, but the order is {order:?}", copy.id));
                }
            }
        }
    }
    if let Some(proxy) =
        site.proxies.iter().find(|proxy| !recorded_phases(site, proxy).contains(&Phase::Serving))
    {
        return Some(format!("Settled: the roster does not have lb-{} as serving", proxy.party.0));
    }
    let holding = site.proxies.iter().find(|proxy| {
        proxy
            .serving()
            .is_none_or(|balancer| !balancer.table().pauses.is_empty() || !balancer.table().waits.is_empty())
    });
    holding.map(|proxy| format!("Settled: lb-{} is closed or holds requests", proxy.party.0))
}
