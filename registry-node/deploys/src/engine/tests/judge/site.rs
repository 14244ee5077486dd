//! A seeded site whose counts go to the real judge and holds.

use std::time::Duration;

use registry_catalog::{InstanceId, deploys::Phase};

use crate::{
    engine::{
        judge::{KINDS, Measured, OTHER, SAFE, WarmUp},
        record::{Deploy, Stage},
        running::hold::{Hold, Verdict},
    },
    traffic::{Counts, Tally},
};

/// The time between two reports, and the number of them in one of the judge's periods.
const LOOK: Duration = Duration::from_millis(500);
const PERIOD_LOOKS: u32 = 60;
/// A balancer reports a request that hangs after this many looks, and samples this many requests in each.
const OVERDUE_LOOKS: u32 = 10;
const SAMPLE_MAX: u32 = 5;

/// SplitMix64.
pub struct Random(u64);

impl Random {
    pub fn new(seed: u64) -> Random {
        Random(mix(seed))
    }

    fn uniform(&mut self) -> f64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        (mix(self.0) >> 11) as f64 / (1u64 << 53) as f64
    }

    fn chance(&mut self, chance: f64) -> bool {
        chance > 0.0 && self.uniform() < chance
    }

    /// Draws the failures among `attempts`, by inverting the binomial distribution.
    pub fn tally(&mut self, attempts: u64, share: f64) -> Tally {
        if share >= 1.0 {
            return Tally { attempts, failures: attempts };
        }
        let (mut left, mut failures, mut chance) = (self.uniform(), 0, (1.0 - share).powi(attempts as i32));
        while left >= chance && failures < attempts {
            left -= chance;
            chance *= (attempts - failures) as f64 / (failures + 1) as f64 * share / (1.0 - share);
            failures += 1;
        }
        Tally { attempts, failures }
    }
}

/// How a deploy ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    Promoted,
    /// With the new version's failures in the last stage.
    RolledBack(u64),
    Waits,
}

/// Runs the stages of `start`. `traffic` returns the counts of a look, given the number of looks so far.
pub fn run(start: &Deploy, mut traffic: impl FnMut(&Deploy, u32) -> Option<Measured>) -> End {
    let (mut deploy, mut warm_up, mut looks) = (start.clone(), WarmUp::default(), 0);
    let copy = InstanceId::new("new").expect("valid");
    while let (phase @ (Phase::Trial | Phase::Steps), share) = deploy.next_stage() {
        deploy.stages.push(Stage { phase, share, ..deploy.stage() });
        let (mut whole, mut period) = (Measured::default(), Measured::default());
        for held in 1.. {
            let (counts, now) = (traffic(&deploy, looks), LOOK * looks);
            looks += 1;
            if held % PERIOD_LOOKS == 0 {
                period = Measured::default();
            }
            if let Some(counts) = counts {
                let counts = warm_up.excuse(&copy, counts, now);
                whole += counts;
                period += counts;
                let number = held / PERIOD_LOOKS;
                if whole.proof(&deploy, 0).is_some()
                    || (number > 0 && period.proof(&deploy, number).is_some())
                {
                    return match whole.cost_of_rollback(&deploy) {
                        None => End::RolledBack(whole.totals().1.failures),
                        Some(_) => End::Waits,
                    };
                }
                deploy.findings.lead = deploy.findings.lead.or_else(|| whole.lead(&deploy));
            }
            let overtime = (LOOK * held).checked_sub(deploy.planned_hold());
            let Some(overtime) = overtime.filter(|it| counts.is_some() || it.as_millis() % 5_000 == 0) else {
                continue;
            };
            let hold = Hold {
                deploy: &deploy,
                measured: &whole,
                warm_up: &warm_up,
                inherited: [false; 2],
                now,
                overtime,
            };
            match hold.decide(hold.doubt()) {
                Verdict::Pass => break,
                Verdict::Extend(_) => {}
                Verdict::Await(_) => return End::Waits,
            }
        }
        whole.close_stage(&mut deploy);
    }
    End::Promoted
}

/// Returns the new version's percentage of a kind of request.
fn share(deploy: &Deploy, kind: usize) -> u32 {
    if (deploy.stage().phase, kind) == (Phase::Trial, OTHER) { 0 } else { deploy.stage().share }
}

/// Runs a deploy with `requests` of each kind in every `interval` looks. `shares` returns the failure shares of the old
/// and the new version's safe and other requests, given the number of looks so far.
pub fn steady(
    start: &Deploy,
    seed: u64,
    (requests, interval): (u64, u32),
    shares: impl Fn(u32) -> [[f64; 2]; 2],
) -> End {
    let mut random = Random::new(seed);
    run(start, |deploy, looks| {
        looks.is_multiple_of(interval).then(|| {
            let ([old, new], mut measured) = (shares(looks), Measured::default());
            for kind in KINDS {
                let to_new = requests * u64::from(share(deploy, kind)) / 100;
                measured.new[kind] = random.tally(to_new, new[kind]);
                measured.old[kind] = random.tally(requests - to_new, old[kind]);
                if kind == SAFE {
                    measured.repeated = random.tally(measured.new[SAFE].failures, old[SAFE]);
                }
            }
            measured
        })
    })
}

/// What a version does with a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reply {
    Success,
    Error,
    NotFound,
    Redirect,
    Timeout,
    /// A stream or a TCP connection on which nothing arrives.
    Silence,
}

/// Visitors who arrive at random.
#[derive(Clone, Copy, Debug)]
pub struct Site {
    /// The mean number of seconds between two visits.
    pub interval: f64,
    /// The fraction of the requests that are not safe.
    pub posts: f64,
    /// Whether one browser makes all visits, and keeps its cookie.
    pub pinned: bool,
    /// Whether a scanner asks for 30 missing paths at once, about twice a minute.
    pub scanned: bool,
}

impl Site {
    /// Both versions fail the share `failures` of all requests. The new one answers other visits with `release`, given the
    /// number of visits that it has had.
    pub fn deploy(self, start: &Deploy, seed: u64, failures: f64, release: impl Fn(u32) -> Reply) -> End {
        let (mut random, mut cookie, mut visits) = (Random::new(seed), None, 0);
        let mut overdue = Vec::<(u32, usize, Reply)>::new();
        run(start, |deploy, looks| {
            // Each has its kind, whether the new version gets it, that version's reply and the old one's.
            let due = overdue.extract_if(.., |it| it.0 == looks);
            let mut requests: Vec<_> =
                due.map(|(_, kind, reply)| (kind, true, reply, Reply::Success)).collect();
            let draw = |random: &mut Random, kind| random.chance(f64::from(share(deploy, kind)) / 100.0);
            for _ in 0..if self.scanned && random.chance(1.0 / 60.0) { 30 } else { 0 } {
                let kind = usize::from(random.chance(0.2));
                let [new, old] =
                    [Reply::NotFound; 2].map(|it| if random.chance(failures) { Reply::Error } else { it });
                requests.push((kind, draw(&mut random, kind), new, old));
            }
            if random.chance(LOOK.as_secs_f64() / self.interval) {
                let kind = usize::from(random.chance(self.posts));
                let follows = self.pinned && (1..100).contains(&share(deploy, kind));
                let is_new = cookie.filter(|_| follows).unwrap_or_else(|| draw(&mut random, kind));
                let [new, old] = [release(visits), Reply::Success]
                    .map(|it| if random.chance(failures) { Reply::Error } else { it });
                visits += u32::from(is_new);
                if kind == SAFE {
                    cookie = Some(is_new && !matches!(new, Reply::Error | Reply::Timeout));
                }
                if is_new && matches!(new, Reply::Timeout | Reply::Silence) {
                    overdue.push((looks + OVERDUE_LOOKS, kind, new));
                } else {
                    requests.push((kind, is_new, new, old));
                }
            }
            (!requests.is_empty()).then(|| report(deploy, &requests))
        })
    }
}

/// Counts `requests` as a balancer does.
fn report(deploy: &Deploy, requests: &[(usize, bool, Reply, Reply)]) -> Measured {
    let (mut counts, mut sampled) = ([Counts::default(), Counts::default()], 0);
    let attempt = |reply| Tally {
        attempts: u64::from(reply != Reply::Silence),
        failures: u64::from(matches!(reply, Reply::Error | Reply::Timeout)),
    };
    for &(kind, is_new, new, old) in requests {
        let (own, reply) = (&mut counts[usize::from(is_new)], if is_new { new } else { old });
        *(if kind == SAFE { &mut own.safe } else { &mut own.other }) += attempt(reply);
        let observed = own.observations.get_or_insert_default();
        let responses = &mut observed.responses[kind];
        match reply {
            Reply::Success => responses.succeeded += 1,
            Reply::NotFound => responses.refused += 1,
            Reply::Redirect => responses.redirected += 1,
            Reply::Timeout => responses.timed_out += 1,
            Reply::Silence => responses.silent += 1,
            Reply::Error => {}
        }
        if is_new && kind == SAFE && !deploy.plan.stop_first {
            sampled += 1;
            match (new, old) {
                (Reply::Error | Reply::Timeout, _) => counts[0].repeated += attempt(old),
                _ if sampled > SAMPLE_MAX || new == Reply::Silence => {}
                (Reply::Success, _) => observed.served += 1,
                (_, Reply::Success) => observed.lost += 1,
                _ => observed.unserved += 1,
            }
        }
    }
    let mut measured = Measured::of(deploy, deploy.side(&deploy.from, 0), &counts[0]);
    measured += Measured::of(deploy, deploy.side(&deploy.to, 0), &counts[1]);
    measured
}

/// The finalizer of SplitMix64.
fn mix(value: u64) -> u64 {
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}
