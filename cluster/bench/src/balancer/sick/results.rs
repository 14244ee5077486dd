//! Turns the trials of a scene into figures, and compares those of `adaptive` with its targets. Does no I/O.

use std::time::Duration;

use super::{
    contenders::Contender,
    scene::{PROXIES, SICK, Scene, Script},
    trial::Trial,
};
use crate::{
    balancer::at_most,
    report::{Bound, Line, quantile},
};

/// The end of the recovery, over which the sick backend's share is measured.
const SHARE_WINDOW: Duration = Duration::from_secs(10);
/// A generator that sends later than this, at p99, measures the machine more than the proxies.
const LAG_MS_MAX: f64 = 25.0;
/// The balancer's retry budget: an initial balance, a share of the requests, and a number each second.
const BUDGET_INITIAL: f64 = 100.0;
const BUDGET_SHARE: f64 = 0.2;
const BUDGET_PER_SECOND: f64 = 10.0;

/// One contender's results during the fault. Latencies and failures leave out the costly or failing URL.
struct Figures<'a> {
    trial: &'a Trial,
    p95_ms: f64,
    p99_ms: f64,
    failed_percent: f64,
    gets_failed_percent: Option<f64>,
    posts_failed_percent: Option<f64>,
    /// The requests that backends received beyond the first of each arrival, in the whole trial.
    extra: usize,
    posts_repeated: usize,
    specials_repeated: usize,
    /// The sick backend's requests at the end of the recovery or of its cold start, as a percentage of an even share.
    recovered_percent: Option<f64>,
}

/// Returns the percentage of `cases` that are true, or `None` if there are none.
fn percent(cases: impl Iterator<Item = bool>) -> Option<f64> {
    let (part, all) = cases.fold((0, 0_u32), |(part, all), case| (part + u32::from(case), all + 1));
    (all > 0).then(|| 100.0 * f64::from(part) / f64::from(all))
}

impl<'a> Figures<'a> {
    fn of(script: &Script, trial: &'a Trial) -> Figures<'a> {
        let counted = || {
            let all = script.arrivals.iter().zip(&trial.outcomes);
            all.filter(|(arrival, _)| script.fault.contains(&arrival.at) && !arrival.is_special)
        };
        let millis: Vec<f64> = counted()
            .map(|(_, it)| it.latency.unwrap_or(script.scene.client_timeout()).as_secs_f64() * 1e3)
            .collect();
        let failed = |is_post: bool| {
            percent(counted().filter(|(it, _)| it.is_post == is_post).map(|(_, it)| it.latency.is_none()))
        };
        let received = || script.arrivals.iter().zip(&trial.receivers);
        let recovery = if script.scene == Scene::Cold { Duration::ZERO } else { script.fault.end };
        let from = script.end.saturating_sub(SHARE_WINDOW).max(recovery);
        let share = percent(received().filter(|(it, _)| it.at >= from).map(|(_, by)| by.contains(&SICK)));
        Figures {
            trial,
            p95_ms: quantile(&millis, 0.95),
            p99_ms: quantile(&millis, 0.99),
            failed_percent: percent(counted().map(|(_, it)| it.latency.is_none())).unwrap_or(f64::NAN),
            gets_failed_percent: failed(false),
            posts_failed_percent: failed(true),
            extra: trial.receivers.iter().map(|by| by.len().saturating_sub(1)).sum(),
            posts_repeated: received().filter(|(it, by)| it.is_post && by.len() > 1).count(),
            specials_repeated: received().filter(|(it, by)| it.is_special && by.len() > 1).count(),
            recovered_percent: share.map(|share| share * script.scene.backends() as f64),
        }
    }

    fn line(&self, scene: Scene) -> Line {
        let (what, value, unit) = match scene {
            Scene::Healthy | Scene::Slow | Scene::Pausing | Scene::Costly | Scene::Cold | Scene::Reports => {
                ("p95", self.p95_ms, "ms")
            }
            _ => ("failed", self.failed_percent, "%"),
        };
        let details = [
            Some(format!("p99 {:.0} ms", self.p99_ms)),
            self.gets_failed_percent.map(|it| format!("GETs failed {it:.2} %")),
            self.posts_failed_percent.map(|it| format!("POSTs failed {it:.2} %")),
            Some(format!("{} extra requests", self.extra)),
            (scene == Scene::Reports).then(|| format!("{} long requests ran twice", self.specials_repeated)),
            self.trial.ejections.map(|it| format!("{it} ejections")),
            self.recovered_percent.map(|it| format!("share regained {it:.0} %")),
        ];
        Line::info(scene.title(), format!("{}: {what}", self.trial.contender.name()), vec![value], unit)
            .with_detail(Vec::from_iter(details.into_iter().flatten()).join(", "))
    }
}

/// Returns a line for each contender and each target.
pub(super) fn lines(script: &Script, trials: &[Trial]) -> Vec<Line> {
    let all: Vec<Figures<'_>> = trials.iter().map(|trial| Figures::of(script, trial)).collect();
    let mut lines: Vec<Line> = all.iter().map(|figures| figures.line(script.scene)).collect();
    if let Some(ours) = all.iter().find(|it| it.trial.contender == Contender::Adaptive) {
        lines.extend(targets(script, ours, &all));
    }
    let lag = |trial: &Trial| {
        let counted =
            script.arrivals.iter().zip(&trial.outcomes).filter(|(it, _)| script.fault.contains(&it.at));
        quantile(&Vec::from_iter(counted.map(|(_, it)| it.lag.as_secs_f64() * 1e3)), 0.99)
    };
    let worst = trials.iter().map(lag).fold(0.0, f64::max);
    let line = Line::info(script.scene.title(), "load generator: p99 of its lag", vec![worst], "ms");
    lines.push(line.with_bound(at_most(LAG_MS_MAX, LAG_MS_MAX)));
    lines
}

/// Leaves out a target whose contenders have not run.
fn targets(script: &Script, ours: &Figures<'_>, all: &[Figures<'_>]) -> Vec<Line> {
    let line = |what: &str, value: f64, unit: &'static str| {
        Line::info(script.scene.title(), format!("adaptive: {what}"), vec![value], unit)
    };
    let target = |what: &str, value: f64, unit: &'static str, max: f64| {
        line(what, value, unit).with_bound(at_most(max, max))
    };
    let mut others: Vec<&Figures<'_>> = all
        .iter()
        .filter(|it| !matches!(it.trial.contender, Contender::Adaptive | Contender::AdaptiveLimited))
        .collect();
    others.sort_by(|a, b| a.p95_ms.total_cmp(&b.p95_ms));
    let against = |what: &str, rank: usize| {
        let other = others.get(rank)?;
        Some(target(what, ours.p95_ms / other.p95_ms, "x", 1.25).with_detail(other.trial.contender.name()))
    };
    let mut lines = Vec::new();
    match script.scene {
        Scene::Healthy | Scene::Slow | Scene::Pausing => lines.extend(against("p95 vs the best other", 0)),
        Scene::Costly => lines.extend(against("p95 vs the third best other", 2)),
        Scene::Errors | Scene::Hang | Scene::ErrorsPosts | Scene::HangPosts => {
            lines.extend(ours.gets_failed_percent.map(|it| target("failed GETs", it, "%", 0.3)));
            lines.extend(ours.posts_failed_percent.map(|it| target("failed POSTs", it, "%", 2.0)));
        }
        Scene::AllFail | Scene::BadUrl => {
            let budget = BUDGET_SHARE * script.arrivals.len() as f64
                + PROXIES as f64 * (BUDGET_INITIAL + BUDGET_PER_SECOND * ours.trial.uptime.as_secs_f64());
            lines.extend(ours.trial.ejections.map(|it| target("ejections", it as f64, "", 0.0)));
            lines.push(target("extra requests", ours.extra as f64, "", budget));
        }
        Scene::Refuses | Scene::Closes | Scene::BreaksBody | Scene::StallsBody => {
            lines.push(target("failed requests", ours.failed_percent, "%", 2.0));
            lines.push(target(
                "balancers that give no reason",
                (PROXIES - ours.trial.explanations) as f64,
                "",
                0.0,
            ));
        }
        Scene::Reports => {
            lines.push(target("long requests that ran twice", ours.specials_repeated as f64, "", 0.0));
            let plain = others.iter().find(|it| it.trial.contender == Contender::LeastConnections);
            lines.extend(plain.map(|it| {
                line("p95 vs least_connections", ours.p95_ms / it.p95_ms, "x").with_bound(at_most(1.3, 1.0))
            }));
        }
        Scene::Cold | Scene::Chain | Scene::ChainRetryAfter | Scene::Overload | Scene::Cost => {}
    }
    if script.scene == Scene::Slow {
        for other in
            others.iter().filter(|it| matches!(it.trial.contender, Contender::Haproxy | Contender::Nginx))
        {
            let what = format!("p99 vs {}", other.trial.contender.name());
            lines.push(line(&what, ours.p99_ms / other.p99_ms, "x").with_bound(at_most(1.0, 0.25)));
        }
    }
    lines.push(target("POSTs sent twice", ours.posts_repeated as f64, "", 0.0));
    if let Some(share) = ours.recovered_percent {
        let after = if script.scene == Scene::Cold { script.timing.fault } else { script.timing.recovery };
        let what = format!("share regained after {} s", after.as_secs());
        lines.push(line(&what, share, "%").with_bound(Bound::AtLeast { must: 50.0, goal: 75.0 }));
    }
    lines
}
