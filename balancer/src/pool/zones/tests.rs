use std::sync::Arc;

use super::*;
use crate::pool::{Address, Endpoint, HealthStatus, Pool, RotationRules};
use proptest::prelude::*;

/// Returns the share of traffic that stays in the local zone `a`, for endpoints given as zone, health and weight.
fn local_share(endpoints: &[(&str, HealthStatus, u32)]) -> f64 {
    let entries = endpoints.iter().enumerate().map(|(i, &(zone, health, weight))| {
        let address = Address { host: "127.0.0.1".into(), port: 80, base_path: String::new(), is_tls: false };
        let endpoint = Arc::new(Endpoint::new(i as u64, &format!("{i:03}"), "web", address));
        Entry { zone: zone.into(), ..Entry::new(endpoint, weight, health, String::new()) }
    });
    let rules = RotationRules {
        zones: Some(Zones { own: "a".into(), healthy_min_percent: 70 }),
        ..RotationRules::default()
    };
    let pool = Pool::with_rules(&rules, 1, entries.collect(), None);
    pool.shares().filter(|(e, _)| *e.zone == *"a").map(|(_, share)| share).sum()
}

#[test]
fn healthy_zone_keeps_all_traffic() {
    use HealthStatus::{Down, Up};
    assert_eq!(local_share(&[("a", Up, 1), ("b", Up, 1), ("c", Up, 1)]), 1.0);
    let a_third_down = [("a", Up, 1), ("a", Up, 1), ("a", Up, 1), ("a", Down, 1), ("b", Up, 9)];
    assert_eq!(local_share(&a_third_down), 1.0);
}

#[test]
fn traffic_spills_over_in_proportion_to_failures() {
    use HealthStatus::{Down, Draining, Up};
    let half = [("a", Up, 1), ("a", Down, 1), ("b", Up, 9), ("c", Up, 1)];
    assert!((local_share(&half) - 0.5 / 0.7).abs() < 1e-5, "{}", local_share(&half));
    let by_weight = [("a", Up, 1), ("a", Down, 3), ("b", Up, 9)];
    assert!((local_share(&by_weight) - 0.25 / 0.7).abs() < 1e-5);
    // A draining endpoint does not count as failed.
    assert_eq!(local_share(&[("a", Up, 1), ("a", Draining, 1), ("b", Up, 1)]), 1.0);
    assert_eq!(local_share(&[("a", Down, 1), ("b", Up, 1)]), 0.0);
    assert_eq!(local_share(&[("", Up, 1), ("b", Up, 1)]), 0.0);
}

#[test]
fn other_zones_are_on_standby() {
    let entry = |i: u64, zone: &str| {
        let address = Address { host: "127.0.0.1".into(), port: 80, base_path: String::new(), is_tls: false };
        let endpoint = Arc::new(Endpoint::new(i, &format!("{i}"), "web", address));
        Entry { zone: zone.into(), ..Entry::new(endpoint, 100, HealthStatus::Up, String::new()) }
    };
    let rules = RotationRules {
        zones: Some(Zones { own: "a".into(), healthy_min_percent: 70 }),
        ..RotationRules::default()
    };
    let pool = Pool::with_rules(&rules, 1, vec![entry(1, "b"), entry(2, "a")], None);
    let keys = |entries: Vec<&Entry>| entries.iter().map(|e| e.endpoint.key).collect::<Vec<_>>();
    assert_eq!(keys(pool.rotation().collect()), [2]);
    assert_eq!(keys(pool.fallbacks().collect()), [1]);
}

proptest! {
    /// The local share never grows as local endpoints go down, and is zero once all are down.
    #[test]
    fn local_share_falls_monotonically(n in 1usize..20, others in 1usize..20) {
        let mut before = 1.0;
        for down in 0..=n {
            let own = (0..n).map(|i| ("a", if i < down { HealthStatus::Down } else { HealthStatus::Up }, 100));
            let all: Vec<_> = own.chain((0..others).map(|_| ("b", HealthStatus::Up, 100))).collect();
            let now = local_share(&all);
            prop_assert!(now <= before + 1e-4 && (down < n || now == 0.0), "{now} after {before}");
            before = now;
        }
    }
}
