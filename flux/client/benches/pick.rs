//! Measures `Discovery::pick` with 1,000 instances, beside tower's balancer over the same instances.
//!
//! It needs a registry: `REGISTRY_URL=http://127.0.0.1:8081 cargo bench -p flux-client --bench pick`.

use std::future::ready;
use std::hint::black_box;
use std::io::Write;
use std::time::{Duration, Instant};

use flux_client::{Client, Error, Instance, WriteOptions};
use futures_util::TryStreamExt;
use tokio::net::TcpListener;
use tower::balance::p2c::Balance;
use tower::discover::Change;
use tower::load::{CompleteOnResponse, PendingRequestsDiscover};
use tower::{BoxError, Service, ServiceExt, service_fn};

const SERVICE: &str = "bench-pick";
const INSTANCES: usize = 1_000;
const PICKS: u32 = 1_000_000;
const ROUNDS: usize = 5;

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let client = Client::from_env()?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let port = listener.local_addr()?.port();
    tokio::spawn(async move { while listener.accept().await.is_ok() {} });
    for number in 0..INSTANCES {
        let mut instance = Instance::new(SERVICE, "127.0.0.1", port).id(format!("{SERVICE}-{number}"));
        instance.metadata.insert("health-check".to_owned(), "tcp".to_owned());
        client.put(&instance.ttl(Duration::from_mins(2)), WriteOptions::default()).await?;
    }
    let discovery = client.discover(SERVICE);
    let checked = async {
        while discovery.instances().len() < INSTANCES {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(Duration::from_mins(1), checked).await?;
    let services = discovery.changes().map_ok(|change| match change {
        Change::Insert(id, _) => Change::Insert(id, service_fn(|()| ready(Ok::<_, Error>(())))),
        Change::Remove(id) => Change::Remove(id),
    });
    let mut balance = Balance::new(PendingRequestsDiscover::new(services, CompleteOnResponse::default()));
    for _ in 0..ROUNDS {
        let began = Instant::now();
        for _ in 0..PICKS {
            drop(black_box(discovery.pick().await?));
        }
        let own = began.elapsed() / PICKS;
        let began = Instant::now();
        for _ in 0..PICKS {
            balance.ready().await?.call(()).await?;
        }
        writeln!(std::io::stdout(), "pick and drop: {own:?}, tower: {:?}", began.elapsed() / PICKS)?;
    }
    discovery.close().await;
    Ok(())
}
