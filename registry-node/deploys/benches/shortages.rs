//! Measures the question "who serves without this host?" with 10,000 instances, 1,000 routes and 10 balancers.
//!
//! `cargo bench -p registry-deploys --bench shortages`

use std::hint::black_box;
use std::io::Write;
use std::sync::Arc;
use std::time::{Duration, Instant};

use registry_catalog::tables::{RowWrite, Table};
use registry_catalog::{Catalog, Command, FEATURE_LEVEL, InstanceId, Place, Proposal, ServiceName, Spec};
use registry_deploys::barriers::{Acknowledgement, Tracker};

const INSTANCES: usize = 10_000;
const ROUTES: usize = 1_000;
const BALANCERS: usize = 10;
const HOSTS: usize = 10;
const ROUNDS: usize = 21;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

fn main() -> Result<()> {
    for services in [1, 100, 1_000] {
        let (catalog, tracker) = site(services)?;
        let host = ["10.0.0.0".to_owned()].into();
        let without = median(|| drop(black_box(tracker.shortages(&catalog, None, &host))));
        let with_all = median(|| drop(black_box(tracker.unserved_routes(&catalog))));
        writeln!(
            std::io::stdout(),
            "{services} services: {without:.1?} without a host, {with_all:.1?} with all"
        )?;
    }
    Ok(())
}

fn median(run: impl Fn()) -> Duration {
    let mut times = Vec::new();
    for _ in 0..ROUNDS {
        let began = Instant::now();
        run();
        times.push(began.elapsed());
    }
    times.sort_unstable();
    times[ROUNDS / 2]
}

/// Every route selects a version of its own, which has an instance on each host.
fn site(services: usize) -> Result<(Catalog, Tracker)> {
    let mut catalog = Catalog::default();
    let mut apply = |command| drop(catalog.apply(1, &Proposal::new(command, Arc::default())));
    apply(Command::SetFeatureLevel { level: FEATURE_LEVEL });
    for number in 0..INSTANCES {
        let route = number / HOSTS % ROUTES;
        let service = ServiceName::new(format!("service-{}", route % services))?;
        let url = format!("http://10.0.0.{}:{}", number % HOSTS, 10_000 + route);
        let mut spec = Spec::new(InstanceId::new(format!("instance-{number}"))?, service, url);
        spec.version = format!("v{route}").into();
        spec.tags = vec!["blue".to_owned(), format!("rack-{}", number % 7)];
        apply(Command::Register { spec: spec.into(), expected: None });
    }
    for route in 0..ROUTES {
        let service = format!("service-{}", route % services);
        let json = format!(
            r#"{{"match":{{"host":"{route}.example.com"}},"service":"{service}","version":"v{route}"}}"#
        );
        let writes = vec![RowWrite::put(format!("{service}\t{route}"), json.into_bytes())];
        apply(Command::WriteRows { table: Table::Routes, writes });
    }
    let names = Vec::from_iter((0..BALANCERS).map(|number| format!("lb-{number}")));
    for name in &names {
        apply(Command::JoinAt { id: name.clone(), name: name.clone(), place: Place::Host });
    }
    let now = Instant::now();
    let mut tracker = Tracker::new(&catalog, Duration::from_secs(15), now, 0);
    for id in names {
        let ack = Acknowledgement { id, revision: catalog.revision(), seq: 1, ..Acknowledgement::default() };
        tracker.acknowledge(&catalog, &ack, now).map_err(|failure| format!("{failure:?}"))?;
    }
    assert_eq!(catalog.table(Table::Routes).with_prefix("").count(), ROUTES);
    assert_eq!(catalog.len(), INSTANCES);
    Ok((catalog, tracker))
}
