//! A balancer that confirms the barriers of deploys and reports its requests, so that the judge has counts. It reads the
//! committed catalog at intervals, and its requests take no time. The deploy workload covers watches and slow requests.

use std::{sync::Arc, time::Duration};

use flux_records::{internal, observations::Observations};
use registry_catalog::{Catalog, Record, Status, tables::Table};
use registry_core::registry::{Caller, Registry};
use registry_deploys::{
    barriers::{Acknowledgement, Extension, Obstacle, ObstacleKind, Receipt},
    engine::{FEATURE, Phase, Routing},
    traffic::{Batch, Counts, Sample, Tally},
};
use tokio::time::{Instant, sleep};

use super::site::{FAILS, Site, service};
use crate::actor::Actor;

pub const MAIN: &str = "balancer";
/// The id of the balancer that is often cut off. It counts no requests.
pub const EDGE: &str = "edge";
/// The requests in one report.
const REQUESTS: u32 = 40;
/// The interval between two reports while nothing changes.
const IDLE: Duration = Duration::from_millis(900);

pub async fn run(mut actor: Actor, site: Site, id: &'static str) {
    let join =
        async |registry: Registry| registry.join(id.into(), id.into(), None, None, Caller::default()).await;
    while actor.call("join", Duration::ZERO, join).await.is_none() {}
    let (mut confirmed, mut due) = (None, Instant::now());
    for seq in 1.. {
        sleep(Duration::from_millis(20) + actor.up_to_ms(100)).await;
        if id == EDGE && site.fault(&mut actor, 25) {
            stay_cut_off(&mut actor, &site).await;
        }
        let (mut ack, mut extension, records, routing) =
            actor.checker().read(|catalog| look(catalog, id, seq));
        let routing = routing.filter(|_| id != EDGE);
        let state = Some((records.clone(), ack.settings_revision, extension.tables.clone()));
        let up = records.into_iter().filter(|record| record.spec.status == Status::Up);
        let (healthy, dead): (Vec<_>, Vec<_>) = up.partition(|record| site.lock().runs(&record.spec.id));
        if let Some(edge) = site.lock().edge.as_mut().filter(|_| id == EDGE) {
            edge.known = healthy.iter().map(|record| record.spec.id.clone()).collect();
        }
        let refused = Obstacle { kind: ObstacleKind::NotReady, reason: "connection refused".to_owned() };
        ack.obstacles = dead.iter().map(|record| (record.spec.id.clone(), refused.clone())).collect();
        let samples =
            routing.as_ref().map_or_else(Vec::new, |it| send_requests(&mut actor.rng, it, &healthy));
        if samples.is_empty() && state == confirmed && Instant::now() < due {
            continue;
        }
        let failing = routing.filter(|routing| {
            samples.iter().any(|sample| sample.version == routing.new && sample.counts.safe.failures > 0)
        });
        extension.traffic = Some(Batch { number: seq, age: Duration::ZERO, samples });
        let send = async |registry: Registry| {
            registry.report(&registry.header().cluster_id, ack, Some(extension), &Default::default()).await
        };
        if actor.call("ack", Duration::ZERO, send).await.is_some_and(|it| it.value == Receipt::Accepted) {
            (confirmed, due) = (state, Instant::now() + IDLE);
            let judged = actor.checker().read(judged).map(|routing| routing.id);
            site.lock().reported.extend(failing.map(|routing| routing.id).filter(|id| Some(*id) == judged));
        }
    }
}

/// Keeps the edge balancer from the registry, often for long enough to be lost. It goes on using the instances that it knows.
async fn stay_cut_off(actor: &mut Actor, site: &Site) {
    actor.trace.note(&[18, actor.number], "balancer cut off");
    let until = Instant::now() + Duration::from_secs(2) + actor.up_to_ms(12_000);
    site.lock().edge.iter_mut().for_each(|edge| edge.cut_off_until = Some(until));
    while site.has_faults() && Instant::now() < until {
        sleep(Duration::from_millis(100)).await;
    }
    site.lock().edge.iter_mut().for_each(|edge| edge.cut_off_until = None);
}

/// Returns the report that confirms `catalog`, the service's instances, and the deploy whose requests count.
fn look(
    catalog: &Catalog,
    id: &str,
    seq: u64,
) -> (Acknowledgement, Extension, Vec<Arc<Record>>, Option<Routing>) {
    let (revision, settings_revision) = (catalog.revision(), catalog.settings().revision());
    let ack =
        Acknowledgement { id: id.to_owned(), revision, settings_revision, seq, ..Acknowledgement::default() };
    let extension = Extension {
        features: vec![
            FEATURE.to_owned(),
            "standby".to_owned(),
            Table::Pauses.to_string(),
            internal::FEATURE.to_owned(),
        ],
        tables: vec![(Table::Pauses, catalog.table(Table::Pauses).revision())],
        ..Extension::default()
    };
    (ack, extension, catalog.list(Some(&service())), judged(catalog))
}

/// Returns the running deploy, if its new version gets requests.
fn judged(catalog: &Catalog) -> Option<Routing> {
    let is_paused = catalog.table(Table::Pauses).get(service().as_str()).is_some();
    catalog
        .versions(&service())
        .running
        .filter(|it| matches!(it.phase, Phase::Trial | Phase::Steps) && !is_paused)
}

/// Divides safe requests between one instance of each version. Those that the new one fails are repeated on the old one.
fn send_requests(rng: &mut fastrand::Rng, routing: &Routing, healthy: &[Arc<Record>]) -> Vec<Sample> {
    let mut sample = |version: &str, safe: u32, repeated: u32| {
        let record =
            rng.choice(healthy.iter().filter(|it| it.spec.version == version).collect::<Vec<_>>())?;
        let [safe, repeated] = [safe, repeated].map(u64::from).map(|attempts| Tally {
            attempts,
            failures: if version.ends_with(FAILS) { attempts } else { 0 },
        });
        let mut observations = Box::<Observations>::default();
        observations.responses[0].succeeded = safe.attempts - safe.failures;
        let counts = Counts { safe, repeated, observations: Some(observations), ..Counts::default() };
        Some(Sample {
            service: service(),
            version: version.to_owned(),
            instance: record.spec.id.clone(),
            counts,
        })
    };
    let share = REQUESTS * routing.share / 100;
    let new = sample(&routing.new, share, 0);
    let failed = new.as_ref().map_or(0, |it| it.counts.safe.failures as u32);
    new.into_iter().chain(sample(&routing.old, REQUESTS - share, failed)).collect()
}
