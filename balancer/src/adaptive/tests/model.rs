//! A seeded discrete-event model of two balancers and their backends. Each backend has some workers and a queue.

use std::collections::BTreeMap;

use crate::adaptive::vitals::{MILLISECOND, SECOND};
use crate::adaptive::{Baseline, Candidate, Micros, Observation, Request, Vitals, choose};

/// The fault lasts from `ONSET` until `RECOVERY`.
const ONSET: Micros = 20 * SECOND;
const RECOVERY: Micros = ONSET + 60 * SECOND;
const REPORT: Micros = 4 * SECOND;
const CLIENT_TIMEOUT: Micros = 3 * SECOND;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Contender {
    Adaptive,
    RoundRobin,
    LeastConnections,
    PeakEwma,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Fault {
    None,
    // These affect the first backend.
    Slow,
    Pauses,
    Fails(f64),
    FailsPosts,
    Hangs,
    Refuses,
    /// Its first 40 requests of the whole run take ten times as long.
    Cold,
    /// All its requests take ten times as long, and they are counted from the first.
    SlowFromStart,
    // These affect a share of the requests, at any backend.
    Costly(f64),
    /// They take 4 s, and clients wait for 30 s.
    Reports(f64),
    BadUrl(f64),
    /// The bad requests are in step with the turns.
    PeriodicBadUrl,
    HangingUrl(f64),
    LongPolls(f64),
}

#[derive(Clone, Copy, Debug)]
pub struct Scene {
    pub fault: Fault,
    pub backends: usize,
    pub workers: usize,
    pub rate: f64,
    pub post_share: f64,
    /// Whether the requests from 70 to 90 s after the fault are counted, instead of those during it.
    pub measures_recovery: bool,
}

impl Scene {
    fn counted_from(&self) -> Micros {
        match self.fault {
            _ if self.measures_recovery => RECOVERY + 70 * SECOND,
            Fault::SlowFromStart => 0,
            _ => ONSET,
        }
    }
}

/// The sums of several runs. Pairs have POSTs first.
#[derive(Default)]
pub struct Totals {
    latencies: Vec<Micros>,
    requests: [u32; 2],
    failures: [u32; 2],
    at_first: u32,
    repeats: u32,
    /// Those that were running when they were repeated, and those that were queued.
    pub repeated_reports: [u32; 2],
    pub ejections: u32,
}

impl Totals {
    pub fn percentile_ms(&self, percent: usize) -> f64 {
        self.latencies.get(self.latencies.len() * percent / 100).map_or(f64::NAN, |time| *time as f64 / 1e3)
    }

    pub fn failed_percent(&self) -> [f64; 2] {
        [0, 1].map(|kind| 100.0 * f64::from(self.failures[kind]) / f64::from(self.requests[kind].max(1)))
    }

    pub fn share_of_first(&self) -> f64 {
        f64::from(self.at_first) / f64::from(self.requests[0] + self.requests[1])
    }

    pub fn repeated_share(&self) -> f64 {
        f64::from(self.repeats) / f64::from(self.requests[0] + self.requests[1])
    }
}

/// SplitMix64.
struct Random(u64);

impl Random {
    fn unit(&mut self) -> f64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        ((mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb) >> 11) as f64 / (1u64 << 53) as f64
    }

    fn below(&mut self, limit: usize) -> usize {
        (self.unit() * limit as f64) as usize
    }
}

#[derive(Default)]
struct Endpoint {
    vitals: Vitals,
    in_flight: u32,
    peak: (Micros, f64),
    ejections: u64,
    ejected_until: Micros,
}

impl Endpoint {
    fn decay(&self, now: Micros) -> f64 {
        (-((now - self.peak.0) as f64) / 1e7).exp()
    }
}

#[derive(Clone, Copy)]
struct Call {
    arrived: Micros,
    balancer: usize,
    turn: usize,
    is_safe: bool,
    work: Micros,
    /// Selects the requests that a fault affects.
    lot: f64,
    tried: Option<usize>,
}

struct Attempt {
    call: Call,
    backend: usize,
    started: Micros,
    ends: Micros,
    /// `None` if the client gives up.
    status: Option<u16>,
    observation: Observation,
}

enum Event {
    Arrival(Call),
    Progress(Attempt),
    Review,
}

struct Model<'a> {
    scene: Scene,
    contender: Contender,
    random: Random,
    events: BTreeMap<(Micros, u64), Event>,
    scheduled: u64,
    balancers: [Vec<Endpoint>; 2],
    /// When each worker of each backend becomes free.
    free_at: Vec<Vec<Micros>>,
    served_by_first: u32,
    totals: &'a mut Totals,
}

/// Runs `scene` once for each seed. All contenders get the same arrivals.
pub fn run(scene: Scene, contender: Contender, seeds: u64) -> Totals {
    let mut totals = Totals::default();
    for seed in 0..seeds {
        let mut model = Model {
            scene,
            contender,
            random: Random(seed),
            events: BTreeMap::new(),
            scheduled: 0,
            balancers: [(); 2].map(|()| (0..scene.backends).map(|_| Endpoint::default()).collect()),
            free_at: vec![vec![0; scene.workers]; scene.backends],
            served_by_first: 0,
            totals: &mut totals,
        };
        model.schedule_arrivals();
        while let Some(((now, _), event)) = model.events.pop_first() {
            match event {
                Event::Arrival(call) => model.send(call, now),
                Event::Progress(attempt) => model.progress(attempt, now),
                Event::Review => {
                    model.balancers.iter_mut().for_each(|it| model.totals.ejections += review(it, now))
                }
            }
        }
    }
    totals.latencies.sort_unstable();
    totals
}

fn group(endpoints: &[Endpoint]) -> Vec<&Vitals> {
    endpoints.iter().map(|endpoint| &endpoint.vitals).collect()
}

/// Returns the number of new ejections.
fn review(endpoints: &mut [Endpoint], now: Micros) -> u32 {
    let peers = group(endpoints);
    let is_outlier = |it: &Endpoint| Baseline::ejection(&it.vitals, &peers, it.ejected_until, now).is_some();
    let Some(index) = endpoints.iter().position(is_outlier) else { return 0 };
    endpoints[index].ejections += 1;
    endpoints[index].ejected_until = now + 5 * SECOND * endpoints[index].ejections;
    1
}

impl Model<'_> {
    fn schedule(&mut self, at: Micros, event: Event) {
        self.scheduled += 1;
        self.events.insert((at, self.scheduled), event);
    }

    fn schedule_arrivals(&mut self) {
        let end = RECOVERY + if self.scene.measures_recovery { 90 * SECOND } else { 0 };
        let (mut arrived, mut turns) = (1, [0; 2]);
        while arrived < end {
            let random = &mut self.random;
            let (balancer, is_safe) = (random.below(2), random.unit() >= self.scene.post_share);
            let (work, lot) = (80 * MILLISECOND + random.below(40_000) as Micros, random.unit());
            turns[balancer] += 1;
            let call = Call { arrived, balancer, turn: turns[balancer], is_safe, work, lot, tried: None };
            self.schedule(arrived, Event::Arrival(call));
            arrived += (-(1.0 - self.random.unit()).ln() / self.scene.rate * 1e6) as Micros;
        }
        if self.contender == Contender::Adaptive {
            (1..end / SECOND).for_each(|second| self.schedule(second * SECOND, Event::Review));
        }
    }

    fn pick(&mut self, call: Call, now: Micros) -> usize {
        let all = &self.balancers[call.balancer];
        let rotation: Vec<usize> = (0..all.len()).filter(|index| all[*index].ejected_until <= now).collect();
        let len = rotation.len();
        let (turn, drawn) = (call.turn % len, self.random.below(len));
        match self.contender {
            Contender::RoundRobin => turn,
            Contender::LeastConnections => {
                (turn..len).chain(0..turn).min_by_key(|at| all[*at].in_flight).unwrap()
            }
            Contender::PeakEwma => {
                let other = (drawn + 1 + self.random.below(len - 1)) % len;
                let cost = |it: &Endpoint| it.peak.1 * it.decay(now) * f64::from(it.in_flight + 1);
                if cost(&all[other]) < cost(&all[drawn]) { other } else { drawn }
            }
            Contender::Adaptive => {
                let is_available = |at: usize| Some(rotation[at]) != call.tried;
                let candidate = |at: usize| Candidate {
                    vitals: &all[rotation[at]].vitals,
                    weight: 1,
                    is_available: is_available(at),
                };
                let lot = self.random.below(1 << 16) as u16;
                let request = Request {
                    is_safe: call.is_safe,
                    opens_stream: false,
                    is_retry: call.tried.is_some(),
                    lot,
                    now,
                };
                let any = if is_available(turn) { turn } else { (turn + 1) % len };
                rotation[choose(len, candidate, [turn, drawn], request).unwrap_or(any)]
            }
        }
    }

    /// Returns the end of an attempt and its status.
    fn serve(&mut self, call: Call, backend: usize, now: Micros) -> (Micros, Option<u16>) {
        let fault = if (ONSET..RECOVERY).contains(&now) { self.scene.fault } else { Fault::None };
        let patience =
            if matches!(self.scene.fault, Fault::Reports(_)) { 30 * SECOND } else { CLIENT_TIMEOUT };
        let (error, timeout) = ((now + MILLISECOND, Some(500)), (call.arrived + patience, None));
        self.served_by_first += u32::from(backend == 0);
        let free_at = self.free_at[backend].iter_mut().min().unwrap();
        let start = now.max(*free_at);
        let phase = (start + call.work) % (5 * SECOND);
        let work = match (fault, backend) {
            (Fault::Fails(share), 0) if call.lot < share => return error,
            (Fault::FailsPosts, 0) if !call.is_safe => return error,
            (Fault::BadUrl(share), _) if call.lot < share => return error,
            (Fault::PeriodicBadUrl, _) if call.turn.is_multiple_of(self.scene.backends) => return error,
            (Fault::Hangs, 0) => return timeout,
            (Fault::HangingUrl(share), _) if call.lot < share => return timeout,
            (Fault::LongPolls(share), _) if call.lot < share => return (now + 20 * SECOND, Some(200)),
            (Fault::Refuses, 0) => return (now + MILLISECOND, Some(429)),
            (_, 0) if self.scene.fault == Fault::Cold && self.served_by_first <= 40 => 10 * call.work,
            (_, 0) if self.scene.fault == Fault::SlowFromStart => 10 * call.work,
            (Fault::Reports(share), _) if call.lot < share => REPORT,
            (Fault::Slow, 0) => 10 * call.work,
            (Fault::Costly(share), _) if call.lot < share => 10 * call.work,
            (Fault::Pauses, 0) if phase < SECOND + call.work => {
                call.work + SECOND.min(SECOND + call.work - phase)
            }
            _ => call.work,
        };
        *free_at = start + work;
        timeout.min((*free_at, Some(200)))
    }

    fn send(&mut self, call: Call, now: Micros) {
        let backend = self.pick(call, now);
        let (ends, status) = self.serve(call, backend, now);
        let (ends, endpoint) = (ends.max(now), &mut self.balancers[call.balancer][backend]);
        endpoint.in_flight += 1;
        let observation = endpoint.vitals.begin(call.is_safe, now);
        let attempt = Attempt { call, backend, started: now, ends, status, observation };
        self.schedule(ends.min(now + Observation::FIRST_CHECK), Event::Progress(attempt));
    }

    fn progress(&mut self, attempt: Attempt, now: Micros) {
        let Attempt { call, backend, started, ends, status, .. } = attempt;
        let endpoints = &mut self.balancers[call.balancer];
        let vitals = &endpoints[backend].vitals;
        let may_repeat = self.contender == Contender::Adaptive && call.is_safe && call.tried.is_none();
        match status {
            _ if now < ends => {
                let next = now + attempt.observation.keep_waiting(vitals, now);
                if vitals.may_be_running(started)
                    || !may_repeat
                    || !Baseline::hangs(vitals, &group(endpoints), now - started, now)
                {
                    return self.schedule(ends.min(next), Event::Progress(attempt));
                }
                attempt.observation.give_up(vitals, now);
            }
            Some(status) => attempt.observation.respond(vitals, status, now),
            None => attempt.observation.abandon(vitals, now),
        }
        attempt.observation.end(vitals);
        let endpoint = &mut endpoints[backend];
        let (took, kept) = ((now - started) as f64, endpoint.decay(now));
        let average = endpoint.peak.1 * kept;
        endpoint.peak = (now, if took >= average { took } else { average + took * (1.0 - kept) });
        endpoint.in_flight -= 1;
        if may_repeat && (now < ends || status == Some(500)) {
            if matches!(self.scene.fault, Fault::Reports(share) if call.lot < share && started >= ONSET) {
                self.totals.repeated_reports[usize::from(now + REPORT < ends)] += 1;
            }
            self.send(Call { tried: Some(backend), ..call }, now);
        } else if call.arrived >= self.scene.counted_from() {
            self.count(&attempt, now);
        }
    }

    fn count(&mut self, Attempt { call, backend, status, .. }: &Attempt, now: Micros) {
        let totals = &mut *self.totals;
        totals.requests[usize::from(call.is_safe)] += 1;
        totals.failures[usize::from(call.is_safe)] += u32::from(*status != Some(200));
        totals.at_first += u32::from(call.tried.unwrap_or(*backend) == 0);
        totals.repeats += u32::from(call.tried.is_some());
        if !matches!(self.scene.fault, Fault::Costly(share) | Fault::Reports(share) | Fault::LongPolls(share) if call.lot < share)
        {
            totals.latencies.push(now - call.arrived);
        }
    }
}
