//! Copies that stop responding, and the rule Replaced.

use std::rc::Rc;
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::rules;
use super::truth::{Condition, RECONNECT_TIME, ServiceCopy, Site};

const POLL: Duration = Duration::from_millis(100);

/// By this time a hung copy is deregistered: its silence, a slow start, the substitute's hold and the drain. One that
/// cannot overlap has also stopped.
const REPLACEMENT_TIME: Duration = Duration::from_secs(60);

/// How long a hung copy keeps running once its substitute has served.
const BUSY_TIME: Duration = Duration::from_mins(10);

/// By this time a replaced copy that responds again has exited: the pause between two checks, and the stop.
const STOP_TIME: Duration = Duration::from_secs(7);

/// The length of a response that keeps sending. It outlasts a replacement, and the deadline of the drain after it.
const STREAM_TIME: Duration = Duration::from_secs(90);

/// Sends a long response, during which `copy` responds to no one else. It does not recover afterwards.
pub async fn stream(site: &Site, copy: &ServiceCopy) {
    site.count("copies blocked by a stream");
    set_condition(site, copy, Condition::Hung);
    sleep(STREAM_TIME).await;
}

/// Waits until `copy` has none of the `conditions`, or has exited.
pub async fn wait_while(copy: &ServiceCopy, conditions: &[Condition]) {
    while conditions.contains(&copy.condition.get()) && !copy.exited.is_cancelled() {
        sleep(POLL).await;
    }
}

fn set_condition(site: &Site, copy: &ServiceCopy, condition: Condition) {
    if copy.exited.is_cancelled() {
        return;
    }
    site.note(copy.unit.party, &format!("{} is {condition:?}", copy.id));
    copy.condition.set(condition);
    let is_hung = condition == Condition::Hung;
    site.ports.set_hung(&copy.address, is_hung);
    if is_hung {
        copy.place().serves.take();
    }
}

/// Returns the copies of the first service, which is never a worker.
fn servers(site: &Site) -> Vec<Rc<ServiceCopy>> {
    site.copies_of_service(&site.services[0])
}

/// Lets one copy at a time hang and recover, until the calm. The other rules judge what the supervisor does about it.
pub async fn come_and_go(site: Rc<Site>) {
    while site.pause(500..10_000).await {
        let Some(copy) = site.rng.borrow_mut().choice(servers(&site)) else { continue };
        site.count("copies hung");
        set_condition(&site, &copy, Condition::Hung);
        copy.unit
            .faults
            .during(async { _ = copy.exited.run_until_cancelled(site.pause(5_000..55_000)).await })
            .await;
        set_condition(&site, &copy, Condition::Sound);
    }
}

/// Replaced: in a site at rest, a hung copy is replaced. One that completes requests is not, nor one whose substitute hangs too.
/// A replaced copy keeps running until it responds or has had its time.
pub async fn judge_one(site: Rc<Site>) {
    sleep(RECONNECT_TIME).await;
    let copy = site.pick(&servers(&site));
    let service = &copy.unit.service;
    site.count("hangs judged");
    if site.one_in(3) && !copy.is_broken() {
        set_condition(&site, &copy, Condition::Busy);
        let is_registered = || rules::own_status(&site, &copy).is_some();
        let was_registered = is_registered();
        check_spared(&site, "it completes requests").await;
        // A replaced copy keeps running, so only its record shows the replacement.
        if was_registered && !is_registered() {
            site.checker
                .violated(format!("Replaced: {} is replaced, although it completes requests", copy.id));
        }
    } else if site.one_in(2) && !service.stops_first {
        service.condition.set(Condition::Hung);
        servers(&site).iter().for_each(|copy| set_condition(&site, copy, Condition::Hung));
        copy.unit.faults.during(check_spared(&site, "no substitute responds")).await;
    } else if site.one_in(2) && !service.stops_first {
        // The rule Drained judges whether the response may finish.
        set_condition(&site, &copy, Condition::BeforeStream);
        let replacement = async {
            // The balancers need not pick this copy.
            if timeout(REPLACEMENT_TIME, wait_while(&copy, &[Condition::BeforeStream])).await.is_ok() {
                sleep(STREAM_TIME).await;
                check_replaced(&site, &copy, false).await;
            }
        };
        copy.unit.faults.during(replacement).await;
    } else {
        set_condition(&site, &copy, Condition::Hung);
        copy.unit.faults.during(check_replaced(&site, &copy, site.one_in(4))).await;
    }
    service.condition.take();
    servers(&site).iter().for_each(|copy| set_condition(&site, copy, Condition::Sound));
}

/// Unless the copy `stays_hung`, it recovers a while after its replacement.
async fn check_replaced(site: &Site, copy: &ServiceCopy, stays_hung: bool) {
    let violated = |what: &str| site.checker.violated(format!("Replaced: {} {what}", copy.id));
    let (began, stops_first) = (Instant::now(), copy.unit.service.stops_first);
    let has_substitute = || {
        let is_substitute =
            |other: &Rc<ServiceCopy>| other.slot == copy.slot && other.id != copy.id && other.listens();
        site.copies_of(&copy.unit).iter().any(is_substitute)
    };
    let is_replaced = || match stops_first {
        true => copy.exited.is_cancelled(),
        false => rules::own_status(site, copy).is_none() && has_substitute(),
    };
    while !is_replaced() {
        if began.elapsed() >= REPLACEMENT_TIME {
            return violated(&format!("still hangs after {REPLACEMENT_TIME:?}"));
        }
        sleep(POLL).await;
    }
    if stops_first {
        return;
    }
    sleep_until(if stays_hung { began + BUSY_TIME } else { Instant::now() + site.millis(1_000..30_000) })
        .await;
    if copy.is_signalled.get() {
        return violated("is stopped, although it may only be busy");
    }
    if !stays_hung {
        set_condition(site, copy, Condition::Sound);
    }
    let limit = if stays_hung { REPLACEMENT_TIME } else { STOP_TIME };
    if timeout(limit, copy.exited.cancelled()).await.is_err() {
        violated("still runs beside its substitute");
    }
}

async fn check_spared(site: &Site, reason: &str) {
    let copies = servers(site);
    let end = Instant::now() + REPLACEMENT_TIME;
    while Instant::now() < end {
        for copy in &copies {
            if copy.is_signalled.get() {
                return site.checker.violated(format!("Replaced: {} is stopped, although {reason}", copy.id));
            }
            if site.copies_of(&copy.unit).len() > copy.unit.slots.len() + 1 {
                return site
                    .checker
                    .violated(format!("Replaced: the host of {} runs two extra copies", copy.id));
            }
        }
        sleep(POLL).await;
    }
}
