//! The operator's orders: drains and maintenance of copies, and drains of hosts.

use std::rc::Rc;
use std::time::Duration;

use flux_client::Status;
use tokio::time::{Instant, sleep};

use super::operator::ctl;
use super::rules;
use super::truth::{Order, ServiceCopy, Site};

/// The exit code of an order that has certainly changed nothing.
const NOT_FOUND: u8 = 3;
/// The exit code of an `up` that is stored, but has no effect while the host is drained.
const HOST_IS_DRAINED: u8 = 6;

/// How long the operator waits for a copy to leave.
const AMBUSH_TIME: Duration = Duration::from_secs(12);

/// Takes copies out of rotation and back, until the calm.
pub async fn give(site: Rc<Site>) {
    let prefers_leaving = site.one_in(2);
    while site.pause(100..6_000).await {
        let servers =
            Vec::from_iter(site.copies.borrow().iter().filter(|copy| !copy.address.is_empty()).cloned());
        if servers.is_empty() {
            continue;
        }
        let leaving = if prefers_leaving { first_to_leave(&site, &servers).await } else { None };
        let copy = leaving.unwrap_or_else(|| site.pick(&servers));
        sleep(site.millis(0..1_200)).await;
        let status = match copy.place().order.get() {
            Order::Up => {
                site.pick(&[Status::Draining, Status::Draining, Status::Maintenance, Status::Up, Status::Up])
            }
            _ if site.one_in(2) => continue,
            _ => site.pick(&[Status::Up, Status::Up, Status::Up, Status::Maintenance]),
        };
        order(&site, &copy, status).await;
    }
}

/// Waits until one of `copies` exits or is drained by its supervisor. An order is most easily lost at that time.
async fn first_to_leave(site: &Site, copies: &[Rc<ServiceCopy>]) -> Option<Rc<ServiceCopy>> {
    let leaves = |copy: &&Rc<ServiceCopy>| {
        copy.exited.is_cancelled()
            || copy.place().order.get() == Order::Up
                && rules::own_status(site, copy) == Some(Status::Draining)
    };
    let end = Instant::now() + AMBUSH_TIME;
    while Instant::now() < end && site.pause(50..100).await {
        if let Some(copy) = copies.iter().find(leaves) {
            return Some(copy.clone());
        }
    }
    None
}

/// Gives the instance of `copy` a status, and notes what the operator can then rely on.
pub async fn order(site: &Site, copy: &ServiceCopy, status: Status) {
    let verb = match status {
        Status::Up => "up",
        Status::Draining => site.pick(&["drain", "drain --why shutting_down", "drain --wait --force"]),
        _ => "maintenance",
    };
    let slot = copy.place();
    let before = slot.order.get();
    let wanted = if status == Status::Up { Order::Up } else { Order::Out(status) };
    if wanted != before {
        slot.order.set(Order::Unknown);
        slot.serves.take();
        site.count("orders");
    }
    // An order on a copy that is on trial or on standby binds only that copy.
    let binds_slot = || {
        copy.is_established.get()
            && namesake_on_trial(site, copy).is_none()
            && copy.version == *copy.unit.service.version.borrow()
            && !copy.unit.service.release.borrow().is_some_and(|release| release.has_standby)
    };
    let bound_slot = binds_slot();
    let has_rival = site
        .copies_of(&copy.unit)
        .iter()
        .any(|other| other.slot == copy.slot && other.has_own_order.get() && !other.is_established.get());
    let code = ctl(site, &format!("{verb} {}", copy.id)).await;
    copy.has_own_order.update(|had| had || !bound_slot);
    namesake_on_trial(site, copy).inspect(|namesake| namesake.has_own_order.set(true));
    if slot.resets.get() != copy.resets {
        return;
    }
    let is_stored = code == 0 || (code == HOST_IS_DRAINED && status == Status::Up);
    if is_stored && bound_slot && binds_slot() && !has_rival {
        site.count("orders judged");
        slot.order.set(wanted);
    } else if code == NOT_FOUND && !verb.contains("--wait") {
        slot.order.set(before);
    }
}

/// Returns the copy that an order reaches instead of `copy`, because a release that stops first has reused the port.
fn namesake_on_trial(site: &Site, copy: &ServiceCopy) -> Option<Rc<ServiceCopy>> {
    copy.unit.service.release.borrow().as_ref()?;
    site.copies_of(&copy.unit).into_iter().find(|other| other.id == copy.id && !other.is_established.get())
}

/// Served: in a site at rest, `hosts drain` refuses to take out the only host.
pub async fn drain_only_host(site: Rc<Site>) {
    let host = site.units[0].party;
    let Some(service) = rules::served_only_by(&site, host) else { return };
    let address = host.address();
    if ctl(&site, &format!("hosts drain {address} --deadline 40s")).await == 0 {
        site.checker.violated(format!("Served: {address} is drained, although only it serves {service}"));
    }
}

/// Drains one host at a time and resumes it, until the calm.
pub async fn drain_hosts(site: Rc<Site>) {
    while site.pause(500..20_000).await {
        let host = site.pick(&site.units).party;
        let (address, began) = (host.address().to_string(), Instant::now());
        let set = |order| {
            for unit in site.units.iter().filter(|unit| unit.party == host) {
                unit.host_order.set(order);
                unit.slots.iter().for_each(|slot| drop(slot.serves.take()));
            }
        };
        set(Order::Unknown);
        site.count("orders");
        let force = site.pick(&["", " --force"]);
        if ctl(&site, &format!("hosts drain {address} --deadline 40s{force}")).await == 0 {
            site.count("hosts drained");
            set(Order::Out(Status::Maintenance));
            rules::check_drained_host(&site, host, began);
        }
        site.pause(500..20_000).await;
        set(Order::Unknown);
        while ctl(&site, &format!("hosts resume {address} --deadline 10s")).await != 0
            && is_drained(&site, &address)
        {
            sleep(Duration::from_secs(1)).await;
        }
        set(Order::Up);
    }
}

/// Returns whether the host is drained, or a write that drains it may still be on its way.
fn is_drained(site: &Site, address: &str) -> bool {
    site.registry_faults.reaches(Instant::now())
        || site.committed(|catalog| catalog.is_drained_address(address))
}
