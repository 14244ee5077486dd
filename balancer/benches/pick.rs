//! Measures the cost of a pick: `cargo bench -p balancer --bench pick`.
//!
//! Prints the median nanoseconds per pick for each strategy but `adaptive` at 10, 100 and 1,000 endpoints. Endpoints have requests in
//! flight and latencies, as under load, and every pick has a different turn, draw and key. With `--bound`, meant for a
//! quiet machine, it fails if a median at 1,000 endpoints exceeds its limit. `cargo test` runs a few picks as a smoke
//! test.

#![allow(clippy::unwrap_used)] // A panic is how a benchmark fails.

use std::hint::black_box;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use balancer::attempts::AttemptCounters;
use balancer::picker::{self, Key, PickRequest, Session, Settings, Strategy};
use balancer::pool::{Address, Endpoint, Entry, HealthStatus, InFlight, Pool, RotationRules};
use flux_client::attempts::RequestKind;

const ROUNDS: usize = 41;
const PICKS: u64 = 4_000;

/// Picks per round in the smoke test, which may be unoptimised.
const PICKS_IN_TESTS: u64 = 50;

const SIZES: [usize; 3] = [10, 100, 1000];

/// Maximum nanoseconds per pick at 1,000 endpoints. `least_connections` scans all endpoints and gets the higher limit.
const BOUND: f64 = 100.0;
const BOUND_FULL_SCAN: f64 = 2_000.0;

fn pool(n: usize, rng: &mut fastrand::Rng) -> (Pool, Vec<InFlight>) {
    let now = Instant::now();
    let mut held = Vec::new();
    let entries = (0..n).map(|i| {
        let address = Address { host: "127.0.0.1".into(), port: 80, base_path: String::new(), is_tls: false };
        let endpoint = Arc::new(Endpoint::new(i as u64 + 1, &format!("web-{i:04}"), "web", address));
        held.extend((0..rng.usize(1..6)).map(|_| endpoint.begin()));
        endpoint.observe(Duration::from_micros(rng.u64(500..50_000)), false, now);
        Entry::new(endpoint, 100, HealthStatus::Up, String::new())
    });
    (Pool::new(1, entries.collect()), held)
}

enum Keys {
    None,
    Hashed,
    Signed,
}

fn cases() -> Vec<(&'static str, Settings, Keys)> {
    let plain = |strategy: Strategy| Settings::from(strategy);
    let bounded = Settings { balance: Some(150), ..plain(Strategy::ConsistentHash) };
    let limited = Settings { requests_max: 1000, ..plain(Strategy::LeastRequest) };
    vec![
        ("round_robin", plain(Strategy::RoundRobin), Keys::None),
        ("random", plain(Strategy::Random), Keys::None),
        ("least_request", plain(Strategy::LeastRequest), Keys::None),
        ("least_request, limited", limited, Keys::None),
        ("peak_ewma", plain(Strategy::PeakEwma), Keys::None),
        ("consistent_hash, unbounded", plain(Strategy::ConsistentHash), Keys::Hashed),
        ("consistent_hash", bounded, Keys::Hashed),
        ("sticky_sessions", plain(Strategy::StickySessions), Keys::Hashed),
        ("sticky_sessions, signed", plain(Strategy::StickySessions), Keys::Signed),
        ("least_connections", plain(Strategy::LeastConnections), Keys::None),
    ]
}

/// Returns the mean nanoseconds per pick over one round.
fn round(settings: &Settings, keys: &Keys, pool: &Pool, picks: u64, rng: &mut fastrand::Rng) -> f64 {
    let ids: Vec<u64> = pool.entries().iter().map(|e| e.endpoint.id_hash).collect();
    let key = |rng: &mut fastrand::Rng| match keys {
        Keys::None => None,
        Keys::Hashed => Some(Key::Hash(picker::mix(rng.u64(..)))),
        Keys::Signed => {
            Some(Key::Sticky(Session { endpoint: ids[rng.usize(..ids.len())], issued: rng.u64(..) }))
        }
    };
    let input: Vec<(u64, Option<Key>)> = (0..picks).map(|_| (rng.u64(..), key(rng))).collect();
    let now = Instant::now();
    for (turn, (draw, key)) in input.into_iter().enumerate() {
        let request = PickRequest { turn, draw, now, key, tried: &[], opens_stream: false, is_safe: true };
        black_box(picker::pick(settings, pool, black_box(&request)).map(|e| e.endpoint.key).ok());
    }
    now.elapsed().as_nanos() as f64 / picks as f64
}

/// Returns the mean nanoseconds to count an attempt for the registry, over the 500 ms between two collections at 50,000
/// requests a second. It includes the collection.
fn counting_round(pool: &Pool, attempts: u64, rng: &mut fastrand::Rng) -> f64 {
    let counters = Arc::<AttemptCounters>::default();
    let (local, entries) = (counters.local(), pool.entries());
    let draw = |_| (rng.usize(..entries.len()), Duration::from_micros(rng.u64(500..50_000)));
    let input: Vec<(usize, Duration)> = (0..attempts).map(draw).collect();
    let began = Instant::now();
    for (index, latency) in input {
        local.attempt(&entries[index].endpoint, RequestKind::Safe, Some(latency), false);
    }
    black_box(counters.take_all());
    began.elapsed().as_nanos() as f64 / attempts as f64
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let has = |flag: &str| arguments.iter().any(|a| a == flag);
    // Only `cargo bench` passes `--bench`. `cargo test` passes its filters and flags to every test binary.
    let is_test = !has("--bench");
    let is_other = arguments.first().is_some_and(|name| !name.starts_with('-') && name != "pick");
    if is_test && (is_other || has("--list")) {
        return ExitCode::SUCCESS;
    }
    let checks = has("--bound");
    let (rounds, picks) = if is_test { (1, PICKS_IN_TESTS) } else { (ROUNDS, PICKS) };
    let mut rng = fastrand::Rng::with_seed(7);
    let pools: Vec<(Pool, Vec<InFlight>)> = SIZES.iter().map(|&n| pool(n, &mut rng)).collect();
    println!("ns per pick, median of {rounds} rounds of {picks}\n");
    println!("{:<28}{:>8}{:>8}{:>8}", "endpoints", SIZES[0], SIZES[1], SIZES[2]);
    let mut over = false;
    for (name, settings, keys) in cases() {
        let figures: Vec<f64> = pools
            .iter()
            .map(|(pool, _held)| {
                // A warm-up round builds the lazily initialised tables.
                round(&settings, &keys, pool, picks, &mut rng);
                median((0..rounds).map(|_| round(&settings, &keys, pool, picks, &mut rng)).collect())
            })
            .collect();
        println!("{name:<28}{:>8.0}{:>8.0}{:>8.0}", figures[0], figures[1], figures[2]);
        let bound = if settings.strategy == Strategy::LeastConnections { BOUND_FULL_SCAN } else { BOUND };
        over |= figures[2] > bound;
    }
    let attempts = if is_test { PICKS_IN_TESTS } else { 25_000 };
    print!("{:<28}", "counting an attempt");
    for (pool, _held) in &pools {
        print!("{:>8.0}", median((0..rounds).map(|_| counting_round(pool, attempts, &mut rng)).collect()));
    }
    println!();
    let began = Instant::now();
    let fresh = pool(1000, &mut rng).0;
    let build = began.elapsed();
    black_box(fresh.owner(1));
    let table = began.elapsed() - build;
    println!("\nMaglev table for 1000 endpoints: built in {:.1} ms", table.as_secs_f64() * 1e3);
    let (many, _held) = pool(10_000, &mut rng);
    let rebuilds = (0..rounds).map(|i| {
        let entries = many.entries().to_vec();
        let began = Instant::now();
        black_box(Pool::with_rules(&RotationRules::default(), i as u64, entries, Some(&many)));
        began.elapsed().as_secs_f64() * 1e3
    });
    println!("pool of 10000 endpoints: rebuilt in {:.2} ms", median(rebuilds.collect()));
    if over && checks {
        eprintln!(
            "a pick at 1000 endpoints exceeds the limit of {BOUND} ns ({BOUND_FULL_SCAN} ns for least_connections)"
        );
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}
