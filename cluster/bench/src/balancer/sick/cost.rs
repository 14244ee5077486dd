//! Compares the CPU time of `adaptive` with that of round robin, at full speed and with backends that do no work.

use std::time::Duration;

use anyhow::Result;

use super::{contenders::Launcher, scene::Scene};
use crate::{
    balancer::{
        at_most,
        baselines::{Proxy, Setup},
        load::{Backend, GET},
        of_side, ratios,
        rounds::{self, Sample, Side},
    },
    report::{Line, median},
};

const ROUNDS: usize = 7;
const WINDOW: Duration = Duration::from_secs(1);

pub(super) async fn measure(launcher: &Launcher) -> Result<Vec<Line>> {
    let (backend, mut lines) = (Backend::start().await?, Vec::new());
    for count in [5, 5_000] {
        // The balancer uses only one record per URL, so each instance has its own base path.
        let service =
            launcher.register((0..count).map(|n| format!("{}/{n}", backend.address)).collect()).await?;
        let mut proxies = Vec::new();
        for strategy in ["adaptive", "round_robin"] {
            // Health checks would add the same time to both, and hide a difference.
            let settings = format!("strategy: {strategy}\nhealthCheckInterval: 1h");
            let running = launcher.balancer(&service, &settings).await?;
            proxies.push(Proxy::adopt(strategy, Setup::Bare, [running.address.port(); 2], running.process)?);
        }
        let sides: Vec<Side<'_>> = proxies.iter().map(Side::from).collect();
        // This round opens the connections.
        rounds::round(&sides, &GET, WINDOW).await?;
        let mut rounds = Vec::new();
        for _ in 0..ROUNDS {
            rounds.push(rounds::round(&sides, &GET, WINDOW).await?);
        }
        let [ours, plain] = [0, 1].map(|side| of_side(&rounds, side, Sample::micros));
        let what = format!("adaptive vs round_robin, {count} instances");
        let line = Line::info(Scene::Cost.title(), what, ratios(&ours, &plain), "x");
        let shown = format!("{:.1} µs and {:.1} µs a request", median(&ours), median(&plain));
        lines.push(line.with_bound(at_most(1.1, 1.1)).with_detail(shown));
    }
    Ok(lines)
}
