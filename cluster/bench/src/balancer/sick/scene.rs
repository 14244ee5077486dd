//! The scenes: when requests arrive, and what each backend does with them. Does no I/O.

use std::{ops::Range, time::Duration};

use clap::ValueEnum;
use http::StatusCode;

/// The index of the backend that gets the fault.
pub(super) const SICK: usize = 1;
pub(super) const PROXIES: usize = 2;
const CLIENT_TIMEOUT: Duration = Duration::from_secs(3);

/// The mean time that a healthy backend works on a request.
const WORK: Duration = Duration::from_millis(100);
const REPORT: Duration = Duration::from_secs(4);
const COLD_REQUESTS: usize = 40;
const PAUSE: Duration = Duration::from_secs(1);
const PAUSE_INTERVAL: Duration = Duration::from_secs(5);

/// What goes wrong. A fifth of the requests are POSTs, and health checks always pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum Scene {
    /// No fault.
    Healthy,
    /// One backend is ten times slower.
    Slow,
    /// One backend answers 500 at once.
    Errors,
    /// One backend never answers.
    Hang,
    /// Like errors, with only POSTs.
    ErrorsPosts,
    /// Like hang, with only POSTs.
    HangPosts,
    /// One backend answers 429.
    Refuses,
    /// One backend closes the connection without a response.
    Closes,
    /// One backend closes the connection in the middle of the body.
    BreaksBody,
    /// One backend sends the start of the body, and nothing more.
    StallsBody,
    /// One of three backends is ten times slower for its first 40 requests.
    Cold,
    /// Each backend has one thread, and one request in 50 takes 4 s.
    Reports,
    /// The last of four chained services answers 503.
    Chain,
    /// Like chain, with Retry-After.
    ChainRetryAfter,
    /// One backend stops for 1 s in every 5.
    Pausing,
    /// 5 % of the requests take ten times as long.
    Costly,
    /// All backends answer 500.
    AllFail,
    /// 20 % of the requests are for a URL that always answers 500.
    BadUrl,
    /// All backends slow down until the load is 1.5 times their capacity.
    Overload,
    /// CPU time of adaptive and round robin at full speed, with 5 and 5,000 instances.
    Cost,
}

impl Scene {
    pub fn title(self) -> &'static str {
        match self {
            Scene::Healthy => "healthy",
            Scene::Slow => "one is ten times slower",
            Scene::Errors => "one answers 500",
            Scene::Hang => "one hangs",
            Scene::ErrorsPosts => "one answers 500, only POSTs",
            Scene::HangPosts => "one hangs, only POSTs",
            Scene::Refuses => "one answers 429",
            Scene::Closes => "one closes the connection",
            Scene::BreaksBody => "one breaks its bodies",
            Scene::StallsBody => "one stalls in its bodies",
            Scene::Cold => "one of three is cold",
            Scene::Reports => "single threads, 2 % take 4 s: the others",
            Scene::Chain => "the last of four services answers 503",
            Scene::ChainRetryAfter => "the same with Retry-After",
            Scene::Pausing => "one pauses for 1 s in 5",
            Scene::Costly => "5 % costly requests: the others",
            Scene::AllFail => "all answer 500",
            Scene::BadUrl => "one URL always fails: the others",
            Scene::Overload => "overload",
            Scene::Cost => "CPU time",
        }
    }

    pub fn backends(self) -> usize {
        if self == Scene::Cold { 3 } else { 5 }
    }

    /// Returns how long a client waits.
    pub fn client_timeout(self) -> Duration {
        if self == Scene::Reports { 10 * CLIENT_TIMEOUT } else { CLIENT_TIMEOUT }
    }

    /// Adapts the common settings to a scene with less capacity, so that the load is about the same share of it.
    fn adapt(self, timing: Timing) -> Timing {
        match self {
            Scene::Cold => Timing { rate: timing.rate * 3 / 5, warm_up: Duration::ZERO, ..timing },
            Scene::Reports => Timing { rate: 12, slots: 1, ..timing },
            Scene::Chain | Scene::ChainRetryAfter => {
                Timing { rate: timing.rate / 4, warm_up: Duration::ZERO, ..timing }
            }
            _ => timing,
        }
    }
}

/// The settings that all scenes share.
#[derive(Clone, Copy)]
pub(super) struct Timing {
    pub rate: u32,
    pub slots: u32,
    pub warm_up: Duration,
    pub fault: Duration,
    pub recovery: Duration,
}

/// One request.
pub(super) struct Arrival {
    pub at: Duration,
    pub proxy: usize,
    pub is_post: bool,
    /// Whether it is for the costly or the failing URL.
    pub is_special: bool,
    work: Duration,
}

/// What a backend does with a request.
pub(super) enum Handling {
    Work(Duration),
    Answer(StatusCode),
    Hang,
    Close,
    BreakBody,
    StallBody,
}

/// A scene with its arrivals. All times count from the start of the load.
pub(super) struct Script {
    pub scene: Scene,
    pub timing: Timing,
    pub fault: Range<Duration>,
    pub end: Duration,
    pub arrivals: Vec<Arrival>,
}

impl Script {
    /// Draws the arrivals of a Poisson process.
    pub fn new(scene: Scene, timing: Timing, seed: u64) -> Script {
        let timing = scene.adapt(timing);
        let fault = timing.warm_up..timing.warm_up + timing.fault;
        let recovers = matches!(scene, Scene::Slow | Scene::Errors | Scene::Hang);
        let end = if recovers { fault.end + timing.recovery } else { fault.end };
        let (posts, special) = match scene {
            Scene::ErrorsPosts | Scene::HangPosts => (1.0, 0.0),
            Scene::Costly => (0.2, 0.05),
            Scene::BadUrl => (0.2, 0.2),
            Scene::Reports => (0.2, 0.02),
            _ => (0.2, 0.0),
        };
        let (mut random, mut at) = (fastrand::Rng::with_seed(seed), Duration::ZERO);
        let next = || {
            at += Duration::from_secs_f64((1.0 - random.f64()).ln().abs() / f64::from(timing.rate));
            (at < end).then(|| Arrival {
                at,
                proxy: random.usize(..PROXIES),
                is_post: random.f64() < posts,
                is_special: random.f64() < special,
                work: WORK.mul_f64(0.8 + 0.4 * random.f64()),
            })
        };
        Script { scene, timing, fault, end, arrivals: std::iter::from_fn(next).collect() }
    }

    /// Decides what `backend` does with `arrival` when it receives it at `now`, after `earlier` other requests.
    pub fn handling(&self, backend: usize, arrival: &Arrival, now: Duration, earlier: usize) -> Handling {
        // Without a recovery, the fault also meets the retries of the last requests.
        let has_recovered = self.end > self.fault.end && now >= self.fault.end;
        match self.scene {
            _ if now < self.fault.start || has_recovered => Handling::Work(arrival.work),
            Scene::Slow if backend == SICK => Handling::Work(arrival.work * 10),
            Scene::Errors | Scene::ErrorsPosts if backend == SICK => {
                Handling::Answer(StatusCode::INTERNAL_SERVER_ERROR)
            }
            Scene::Hang | Scene::HangPosts if backend == SICK => Handling::Hang,
            Scene::Refuses if backend == SICK => Handling::Answer(StatusCode::TOO_MANY_REQUESTS),
            Scene::Closes if backend == SICK => Handling::Close,
            Scene::BreaksBody if backend == SICK => Handling::BreakBody,
            Scene::StallsBody if backend == SICK => Handling::StallBody,
            Scene::Cold if backend == SICK && earlier < COLD_REQUESTS => Handling::Work(arrival.work * 10),
            Scene::Reports if arrival.is_special => Handling::Work(REPORT),
            Scene::Costly if arrival.is_special => Handling::Work(arrival.work * 10),
            Scene::BadUrl if arrival.is_special => Handling::Answer(StatusCode::INTERNAL_SERVER_ERROR),
            Scene::AllFail => Handling::Answer(StatusCode::INTERNAL_SERVER_ERROR),
            Scene::Overload => {
                let capacity =
                    self.scene.backends() as f64 * f64::from(self.timing.slots) / WORK.as_secs_f64();
                Handling::Work(arrival.work.mul_f64(1.5 * capacity / f64::from(self.timing.rate)))
            }
            _ => Handling::Work(arrival.work),
        }
    }

    /// Returns when `backend` finishes `work` for which it has a slot from `start` on.
    pub fn finish(&self, backend: usize, start: Duration, work: Duration) -> Duration {
        let end = start + work;
        if self.scene != Scene::Pausing || backend != SICK || end < self.fault.start {
            return end;
        }
        let last_pause = self.fault.start
            + PAUSE_INTERVAL * (end - self.fault.start).div_duration_f64(PAUSE_INTERVAL) as u32;
        end + (last_pause + PAUSE).saturating_sub(start.max(last_pause))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_delays_only_the_work_that_it_overlaps() {
        let ms = Duration::from_millis;
        let timing = Timing { rate: 40, slots: 2, warm_up: ms(2_000), fault: ms(10_000), recovery: ms(0) };
        let script = Script::new(Scene::Pausing, timing, 1);
        for (start, end) in
            [(0, 100), (1_950, 3_050), (2_500, 3_100), (3_000, 3_100), (6_800, 6_900), (7_000, 8_100)]
        {
            assert_eq!(script.finish(SICK, ms(start), WORK), ms(end));
            assert_eq!(script.finish(SICK + 1, ms(start), WORK), ms(start) + WORK);
        }
    }
}
