//! `cluster bench sick`: what callers see while one of five instances is slow, fails or hangs.
//!
//! In each scene, every contender gets two new proxies, five backends of its own and the same arrivals.

mod backends;
mod chain;
mod contenders;
mod cost;
mod results;
mod scene;
mod trial;

use std::{
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use clap::{ValueEnum, value_parser};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use nix::sys::resource::{Resource, getrlimit, setrlimit};

use self::{
    contenders::{Contender, Launcher},
    scene::{Scene, Script, Timing},
    trial::Trial,
};
use super::baselines;
use crate::{
    machine,
    report::{Line, Report},
};

/// Contenders and scenes run at the same time while their requests per second add up to no more than this.
const TOTAL_RATE_MAX: usize = 1_600;

/// Arguments of the benchmark with sick instances.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Run only these scenes [default: all].
    #[arg(long, value_enum, value_delimiter = ',', value_name = "SCENE")]
    only: Vec<Scene>,
    /// Run only these contenders [default: all that are installed].
    #[arg(long, value_enum, value_delimiter = ',', value_name = "NAME")]
    contenders: Vec<Contender>,
    /// Requests per second for each contender. Above 800, the contenders run in turn.
    #[arg(long, default_value_t = 40, value_parser = value_parser!(u32).range(10..=5_000))]
    rate: u32,
    /// Duration of the fault. All requests in this time count.
    #[arg(long, default_value_t = 60, value_parser = value_parser!(u64).range(1..=600))]
    seconds: u64,
    /// Duration of the load before the fault.
    #[arg(long, default_value_t = 10, value_parser = value_parser!(u64).range(0..=600))]
    warm_up_seconds: u64,
    /// Duration of the load after the fault, in the scenes slow, errors and hang.
    #[arg(long, default_value_t = 90, value_parser = value_parser!(u64).range(0..=600))]
    recovery_seconds: u64,
    /// Requests that a backend works on at once [default: a twentieth of the rate].
    #[arg(long, value_parser = value_parser!(u32).range(1..=10_000))]
    slots: Option<u32>,
    /// Seed of the arrivals.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The balancer to measure [default: the one built with this program].
    #[arg(long, value_name = "PROGRAM")]
    balancer: Option<PathBuf>,
    /// Fail if a result misses its required bound.
    #[arg(long)]
    pub check: bool,
}

impl Args {
    fn timing(&self) -> Timing {
        Timing {
            rate: self.rate,
            slots: self.slots.unwrap_or(self.rate.div_ceil(20)),
            warm_up: Duration::from_secs(self.warm_up_seconds),
            fault: Duration::from_secs(self.seconds),
            recovery: Duration::from_secs(self.recovery_seconds),
        }
    }

    fn trials_at_once(&self) -> usize {
        (TOTAL_RATE_MAX / self.rate as usize).max(1)
    }
}

/// Returns the `chosen` values in their declared order, or all if none is chosen.
fn selected<T: ValueEnum + PartialEq>(chosen: &[T]) -> Vec<T> {
    T::value_variants().iter().filter(|it| chosen.is_empty() || chosen.contains(it)).cloned().collect()
}

/// Runs the benchmark. `note` receives progress messages.
pub(crate) async fn run(args: &Args, note: fn(&str)) -> Result<Report> {
    let begun = Instant::now();
    let mut report = Report { cores: machine::cores(), peers: baselines::detect(), ..Report::default() };
    let mut contenders = selected(&args.contenders);
    for missing in report.peers.iter().filter(|peer| peer.version.is_none() && args.contenders.is_empty()) {
        note(&format!(
            "{} is not installed: `apt-get install {}`; measuring without it",
            missing.name, missing.package
        ));
        contenders.retain(|contender| !contender.name().starts_with(missing.name));
    }
    if cfg!(debug_assertions) && args.balancer.is_none() {
        note(
            "warning: results from a debug build are not meaningful; use `cargo cluster bench` or --balancer",
        );
    }
    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, hard, hard).context("cannot raise the open file limit")?;
    let launcher = Box::pin(Launcher::new(args.balancer.clone())).await?;
    report.load.push(("before".into(), machine::load_average()));

    let scenes = selected(&args.only);
    let (launcher, contenders) = (&launcher, &contenders);
    let mut results: Vec<(Scene, Result<Vec<Line>>)> =
        stream::iter(scenes.iter().filter(|it| **it != Scene::Cost))
            .map(|&scene| async move {
                note(&format!("{:5.1} s  {}", begun.elapsed().as_secs_f64(), scene.title()));
                (scene, play(launcher, scene, contenders, args).await)
            })
            .buffer_unordered((args.trials_at_once() / contenders.len()).max(1))
            .collect()
            .await;
    if scenes.contains(&Scene::Cost) {
        note(&format!("{:5.1} s  {}", begun.elapsed().as_secs_f64(), Scene::Cost.title()));
        results.push((Scene::Cost, Box::pin(cost::measure(launcher)).await));
    }
    results.sort_by_key(|(scene, _)| *scene);
    for (scene, result) in results {
        match result {
            Ok(lines) => report.lines.extend(lines),
            Err(error) => report.failed.push(format!("{}: {error:#}", scene.title())),
        }
    }
    report.load.push(("after".into(), machine::load_average()));
    report.method.extend([
        format!(
            "{} random arrivals a second over two proxies; {} s of warm-up, then {} s with the fault; five backends \
             that each work on {} requests at once for 80 to 120 ms",
            args.rate, args.warm_up_seconds, args.seconds, args.timing().slots
        ),
        "latency runs from the scheduled arrival; a failed request counts as the client's timeout of 3 s".into(),
    ]);
    report.seconds = begun.elapsed().as_secs_f64();
    Ok(report)
}

async fn play(launcher: &Launcher, scene: Scene, contenders: &[Contender], args: &Args) -> Result<Vec<Line>> {
    let script = Arc::new(Script::new(scene, args.timing(), args.seed));
    if matches!(scene, Scene::Chain | Scene::ChainRetryAfter) {
        let chains =
            stream::iter(contenders).map(|&contender| Box::pin(chain::run(launcher, contender, &script)));
        return chains.buffered(args.trials_at_once()).try_collect().await;
    }
    let trials: Vec<Trial> = stream::iter(contenders)
        .map(|&contender| Box::pin(trial::run(launcher, contender, &script)))
        .buffered(args.trials_at_once())
        .try_collect()
        .await?;
    Ok(results::lines(&script, &trials))
}
