//! The rule Diagnosed, which compares the leader's state of each service with what its requests really get.

use std::rc::Rc;
use std::time::Duration;

use proto::registry::v1::service_state::State;
use proto::registry::v1::{ListServiceStatesRequest, ServiceState};
use tokio::time::{Instant, sleep};

use super::links::{Party, ROOT_TOKEN};
use super::rules;
use super::truth::{Condition, Order, Service, Site};

/// A state is judged by the time before it was read, and after that.
const BEFORE: Duration = Duration::from_secs(8);
const AFTER: Duration = Duration::from_secs(3);

/// How long a failed request affects the state: a minute, its last step, and the time of its report.
const MEMORY: Duration = Duration::from_secs(75);

/// What is true of a service at one moment.
struct Sample {
    failures: u64,
    successes: u64,
    /// The version that runs, unless a deploy may be replacing it.
    version: Option<String>,
    /// Whether all its copies run, and nothing keeps requests from them.
    is_complete: bool,
}

/// Judges the states throughout the run.
pub async fn observe(site: Rc<Site>) {
    loop {
        let (began, first) = (Instant::now(), sample(&site));
        sleep(BEFORE).await;
        let middle = sample(&site);
        let Some(states) = read(&site).await else { continue };
        let read = sample(&site);
        sleep(AFTER).await;
        for (index, last) in sample(&site).iter().enumerate() {
            let service = &site.services[index];
            if let Some(state) = states.iter().find(|state| state.service == service.name) {
                judge(&site, service, state, began, [&first[index], &middle[index], &read[index], last]);
            }
        }
    }
}

fn judge(site: &Site, service: &Service, found: &ServiceState, began: Instant, samples: [&Sample; 4]) {
    let [first, middle, read, last] = samples;
    if first.version.is_none() || samples.iter().any(|sample| sample.version != first.version) {
        return;
    }
    let keeps_failing = last.successes == first.successes
        && middle.failures >= first.failures + 10
        && last.failures > read.failures;
    let is_reported =
        !site.registry_faults.reaches(began) && site.proxies.iter().all(|proxy| !proxy.faults.reaches(began));
    let is_healthy = samples.iter().all(|sample| sample.is_complete)
        && service.failed_at.get().is_none_or(|at| at + MEMORY < began)
        && site.is_undisturbed(began);
    let (is_wrong, truth) = if keeps_failing && is_reported {
        site.count("failing states judged");
        (matches!(found.state(), State::Ok | State::Idle), "all its requests fail")
    } else if is_healthy {
        site.count("healthy states judged");
        (matches!(found.state(), State::Degraded | State::Failing), "it is healthy")
    } else {
        return;
    };
    if is_wrong {
        let problem = found.problems.first().map_or("", |problem| &problem.message);
        site.checker.violated(format!(
            "Diagnosed: {} is {:?}, although {truth}: {problem}",
            service.name,
            found.state()
        ));
    }
}

fn sample(site: &Site) -> Vec<Sample> {
    let is_at_rest = rules::unrest(site).is_none();
    let sample = |service: &Rc<Service>| Sample {
        failures: service.failures.get(),
        successes: service.successes.get(),
        version: service.release.borrow().is_none().then(|| service.version.borrow().clone()),
        is_complete: is_at_rest
            && site.copies_of_service(service).iter().all(|copy| {
                let orders = [copy.place().order.get(), copy.unit.host_order.get()];
                copy.is_established.get()
                    && copy.condition.get() == Condition::Sound
                    && orders == [Order::Up; 2]
            }),
    };
    site.services.iter().map(sample).collect()
}

async fn read(site: &Site) -> Option<Vec<ServiceState>> {
    let call = site.links.in_session(Party::OPERATOR, ROOT_TOKEN, async |session| {
        Box::pin(session.call(ListServiceStatesRequest::default())).await
    });
    Some(Box::pin(call).await.ok()?.value.services)
}

/// Lets the site be healthy for long enough to be judged. Then the first service fails every request, as it does without its
/// database, while it passes its health checks.
pub async fn lose_database(site: Rc<Site>) {
    let round = BEFORE + AFTER;
    sleep(MEMORY + 2 * round).await;
    site.note(Party::OPERATOR, "the first service loses its database");
    site.services[0].lacks_database.set(true);
    sleep(3 * round).await;
}
