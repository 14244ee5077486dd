//! Measures the write rate with and without TLS and tokens, on two registries in alternating windows.

use std::time::Duration;

use anyhow::{Result, ensure};
use proto::registry::v1::registry_client::RegistryClient;
use tonic::{Code, transport::Channel};

use super::{
    Run,
    nodes::{Nodes, Token, Unary, instance},
    pipeline::{Pipeline, Writes},
};
use crate::{
    load::{Window, closed_loop},
    report::{Bound, Line, median, with_unit},
};

pub(super) const NAME: &str = "security";

/// The number of distinct instances that are written at random.
const KEYS: u64 = 10_000;
/// The measured combinations of API and number of callers.
const STEPS: [(Api, usize); 4] =
    [(Api::Unary, 1), (Api::Unary, 64), (Api::Pipeline, 64), (Api::Pipeline, 256)];
/// The secure registry's share of the open one's rate.
const SHARE: Bound = Bound::AtLeast { must: 0.7, goal: 0.9 };

#[derive(Clone, Copy, Debug)]
enum Api {
    Unary,
    Pipeline,
}

/// A registry and the connections to its leader.
struct Registry {
    nodes: Nodes,
    token: Token,
    clients: Vec<RegistryClient<Channel>>,
    pipelines: Vec<Pipeline>,
}

pub(super) fn estimate(run: &Run<'_>) -> Duration {
    run.window().mul_f64(1.15) * 2 * run.rounds() * STEPS.len() as u32 + Duration::from_secs(6)
}

pub(super) async fn measure(run: &mut Run<'_>) -> Result<()> {
    let open =
        Registry::connect(run.nodes("security-off").await?, Token::default(), run.connections()).await?;
    let nodes = Nodes::launch_secure(&run.dir.join("security-on"), &run.args.log_store[0]).await?;
    let token = nodes.create_token("register:svc-*").await?;
    let secure = Registry::connect(nodes, token, run.connections()).await?;
    let anonymous =
        Unary::callers(&secure.clients, 1)[0].put(instance(0)).await.map_err(|status| status.code());
    ensure!(anonymous == Err(Code::Unauthenticated), "a write without a token returned {anonymous:?}");

    let registries = [open, secure];
    for (api, callers) in STEPS {
        let mut rates = [Vec::new(), Vec::new()];
        for round in 0..run.rounds() as usize {
            // Each registry goes first in every other round.
            for which in [round % 2, 1 - round % 2] {
                let window = registries[which].write(api, callers, run.window()).await;
                rates[which].push(window.require_success(["open", "secure"][which])?.rate());
            }
        }
        let [open, secure] = rates;
        let what = format!("{api:?}, {callers} callers").to_lowercase();
        let shares = secure.iter().zip(&open).map(|(secure, open)| secure / open).collect();
        let detail = format!(
            "{} with TLS and tokens, {} without",
            with_unit(median(&secure), "/s"),
            with_unit(median(&open), "/s")
        );
        run.line(Line::info(NAME, what, shares, "x").with_bound(SHARE).with_detail(detail));
    }
    for registry in registries {
        drop((registry.pipelines, registry.clients));
        registry.nodes.shutdown().await?;
    }
    Ok(())
}

impl Registry {
    async fn connect(nodes: Nodes, token: Token, connections: usize) -> Result<Registry> {
        let clients = nodes.clients(connections).await?;
        let pipelines = Pipeline::open_with(&token, &clients).await?;
        Ok(Registry { nodes, token, clients, pipelines })
    }

    async fn write(&self, api: Api, callers: usize, window: Duration) -> Window {
        match api {
            Api::Unary => {
                closed_loop(Unary::callers_with(&self.token, &self.clients, callers), KEYS, window).await
            }
            Api::Pipeline => closed_loop(Writes::callers(&self.pipelines, callers), KEYS, window).await,
        }
    }
}
