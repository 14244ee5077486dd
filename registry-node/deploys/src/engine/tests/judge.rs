//! The judge and the holds on seeded counts. They print the figures of "Verdicts" in `docs/internals/benchmarks.md`.

mod site;

use std::cell::Cell;

use self::site::{End, Reply, Site, steady};
use super::*;
use crate::engine::judge::Measured;

const QUIET: Site = Site { interval: 10.0, posts: 0.0, pinned: false, scanned: false };
const QUIET_SITES: [Site; 5] = [
    QUIET,
    Site { pinned: true, ..QUIET },
    Site { scanned: true, ..QUIET },
    Site { posts: 0.2, pinned: true, scanned: true, ..QUIET },
    Site { posts: 1.0, ..QUIET },
];

fn started(plan: DeployPlan) -> Deploy {
    let mut world = World::new(&["a"]);
    world.deploy("v2", plan).unwrap();
    world.latest()
}

/// Returns how many deploys are promoted, are rolled back and wait.
fn ends(name: &str, seeds: u64, deploy: impl Fn(u64) -> End) -> [u32; 3] {
    let [mut promoted, mut rolled_back, mut waiting] = [0; 3];
    for seed in 0..seeds {
        match deploy(seed) {
            End::Promoted => promoted += 1,
            End::RolledBack(_) => rolled_back += 1,
            End::Waits => waiting += 1,
        }
    }
    println!("{name}: {promoted} promoted, {rolled_back} rolled back, {waiting} waiting");
    [promoted, rolled_back, waiting]
}

/// Returns a failure share from 0 to 20 %.
fn any_share(seed: u64) -> f64 {
    (seed % 21) as f64 / 100.0
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
fn equal_versions_with_steady_traffic_are_promoted() {
    let deploy = started(DeployPlan::default());
    for (load, limit) in [((50, 1), 2), ((10, 10), 22)] {
        let equal = |seed, share| steady(&deploy, seed, load, |_| [[share; 2]; 2]);
        let [_, rolled_back, _] =
            ends(&format!("{load:?}, up to 20 %"), 10_000, |seed| equal(seed, any_share(seed)));
        let [promoted, ..] = ends(&format!("{load:?}, 1 %"), 2_000, |seed| equal(seed, 0.01));
        assert!(rolled_back <= limit && promoted > 1_980);
    }
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
fn equal_versions_of_a_quiet_site_are_promoted() {
    let deploy = started(DeployPlan::default());
    for site in QUIET_SITES {
        let equal = |seed, share| site.deploy(&deploy, seed, share, |_| Reply::Success);
        let [_, rolled_back, _] =
            ends(&format!("{site:?}, up to 20 %"), 2_000, |seed| equal(seed, any_share(seed)));
        let [promoted, ..] = ends(&format!("{site:?}, 1 %"), 5_000, |seed| equal(seed, 0.01));
        assert!(rolled_back < 20 && promoted > 4_950);
    }
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
fn a_broken_release_of_a_quiet_site_is_not_promoted() {
    let deploy = started(DeployPlan::default());
    for site in QUIET_SITES {
        for reply in [Reply::Error, Reply::NotFound, Reply::Redirect, Reply::Timeout, Reply::Silence] {
            let [promoted, ..] = ends(&format!("{site:?}, {reply:?}"), 1_000, |seed| {
                site.deploy(&deploy, seed, 0.0, |_| reply)
            });
            assert!(promoted < 10);
        }
    }
}

#[test]
fn a_monitor_that_succeeds_does_not_hide_the_pages_that_fail() {
    let (deploy, site) = (started(DeployPlan::default()), Site { interval: 5.0, ..QUIET });
    for reply in [Reply::Error, Reply::Timeout] {
        let release = |visits: u32| if visits.is_multiple_of(2) { Reply::Success } else { reply };
        let [promoted, ..] =
            ends(&format!("every other {reply:?}"), 1_000, |seed| site.deploy(&deploy, seed, 0.0, release));
        assert!(promoted < 10);
    }
}

#[test]
fn a_slow_start_a_removed_page_and_a_site_without_visitors_are_promoted() {
    let deploy = started(DeployPlan::default());
    for site in QUIET_SITES {
        let cold = |visits| if visits == 0 { Reply::Timeout } else { Reply::Success };
        let removed = |visits| if visits % 5 == 4 { Reply::NotFound } else { Reply::Success };
        let empty = Site { interval: f64::INFINITY, ..site };
        assert!(ends("slow start", 500, |seed| site.deploy(&deploy, seed, 0.0, cold))[0] > 495);
        assert!(ends("removed page", 500, |seed| site.deploy(&deploy, seed, 0.0, removed))[0] > 495);
        assert_eq!(
            ends("no visitor", 100, |seed| empty.deploy(&deploy, seed, 0.0, |_| Reply::Success))[0],
            100
        );
    }
}

#[test]
fn other_statuses_pass_only_if_they_are_allowed() {
    for posts in [0.0, 1.0] {
        let end = |allow_status_change, reply| {
            let deploy = started(DeployPlan { allow_status_change, ..DeployPlan::default() });
            Site { interval: 0.5, posts, ..QUIET }.deploy(&deploy, 1, 0.0, |_| reply)
        };
        for reply in [Reply::NotFound, Reply::Redirect] {
            assert_eq!([end(false, reply), end(true, reply)], [End::RolledBack(0), End::Promoted]);
        }
        for reply in [Reply::Error, Reply::Timeout, Reply::Silence] {
            assert!(matches!(end(true, reply), End::RolledBack(_)), "{posts} {reply:?}");
        }
    }
}

#[test]
fn a_version_that_runs_alone_is_rolled_back_if_most_requests_fail() {
    let mut deploy = started(DeployPlan { steps: vec![100], ..DeployPlan::default() });
    deploy.plan.stop_first = true;
    let end = |reply| {
        Site { interval: 1.0, scanned: reply == Reply::Success, ..QUIET }.deploy(&deploy, 1, 0.0, |_| reply)
    };
    assert_eq!([end(Reply::Error), end(Reply::Success)], [End::RolledBack(14), End::Promoted]);
}

#[test]
fn a_quiet_service_rolls_back_a_version_that_fails_half_of_the_posts() {
    let deploy = started(DeployPlan::default());
    let [_, rolled_back, _] =
        ends("half of the posts", 1_000, |seed| steady(&deploy, seed, (10, 10), |_| [[0.0; 2], [0.0, 0.5]]));
    assert!(rolled_back > 950);
}

#[test]
fn a_version_that_fails_everything_is_found_within_five_requests() {
    let end = steady(&started(DeployPlan::default()), 0, (10, 1), |_| [[0.0; 2], [1.0; 2]]);
    assert!(matches!(end, End::RolledBack(..=5)), "{end:?}");
}

#[test]
fn a_version_that_fails_three_in_ten_posts_is_found_within_fifteen_failures() {
    let deploy = started(DeployPlan::default());
    for seed in 0..500 {
        let end = steady(&deploy, seed, (20, 1), |_| [[0.0; 2], [0.0, 0.3]]);
        assert!(matches!(end, End::RolledBack(..=15)), "seed {seed}: {end:?}");
    }
}

#[test]
fn an_outage_of_both_versions_is_not_blamed_on_the_release() {
    let deploy = started(DeployPlan::default());
    for share in [0.2, 0.5, 1.0] {
        // The outage begins at each look in turn, and so in every stage.
        let outage = |seed: u64, length: u64| {
            let looks = seed % 160..seed % 160 + length;
            steady(&deploy, seed, (50, 1), |look| {
                [[if looks.contains(&look.into()) { share } else { 0.0 }; 2]; 2]
            })
        };
        assert!(ends("lasting outage", 320, |seed| outage(seed, 10_000))[1] <= 3, "{share}");
        assert!(ends("passing outage", 320, |seed| outage(seed, 20))[0] >= 317, "{share}");
    }
}

#[test]
fn an_old_version_that_fails_loses_its_traffic_within_seconds() {
    let deploy = started(DeployPlan::default());
    for (load, share, limit) in [((50, 1), 0.75, 1.0), ((10, 2), 0.75, 10.0), ((50, 1), 0.2, 10.0)] {
        let mut seconds = Vec::from_iter((0..500).map(|seed| {
            let last = Cell::new(0);
            let end = steady(&deploy, seed, load, |looks| {
                last.set(looks);
                [[share; 2], [0.0; 2]]
            });
            assert_eq!(end, End::Promoted);
            // The last step keeps its hold.
            f64::from(last.get() + load.1) / 2.0 - 20.0
        }));
        seconds.sort_by(f64::total_cmp);
        println!(
            "{load:?}, the old version fails {share}: moved after {} s, and {} s at the 95th percentile",
            seconds[250], seconds[475]
        );
        assert!(seconds[250] <= limit);
    }
}

#[test]
fn of_two_versions_that_fail_the_worse_one_does_not_return() {
    let deploy = started(DeployPlan::default());
    for (old, new) in [(0.75, 0.2), (0.75, 0.02), (0.2, 0.75)] {
        let both = |seed| steady(&deploy, seed, (50, 1), |_| [[old; 2], [new; 2]]);
        let [_, rolled_back, _] = ends(&format!("the old version fails {old}, the new one {new}"), 500, both);
        assert_eq!(rolled_back, if old > new { 0 } else { 500 });
    }
}

#[test]
fn a_version_that_breaks_only_under_the_full_load_is_found() {
    let deploy = started(DeployPlan::default());
    for new in [[0.3, 0.0], [0.0, 0.3], [0.3, 0.3]] {
        let shares = |looks: u32| [[0.0; 2], if looks >= 130 { new } else { [0.0; 2] }];
        assert!(matches!(steady(&deploy, 1, (50, 1), shares), End::RolledBack(_)), "{new:?}");
    }
}

#[test]
fn the_margin_and_the_latency_limit_decide() {
    let counts = Measured {
        old: [tally(0, 9_000), tally(0, 0)],
        new: [tally(50, 1_000), tally(0, 0)],
        ..Default::default()
    };
    let findings = |counts: Measured, deploy: &Deploy| (counts.proof(deploy, 0), counts.doubt(deploy));
    assert!(counts.proof(&started(plan()), 0).is_some());
    assert_eq!(findings(counts, &started(DeployPlan { max_errors_ppm: 50_000, ..plan() })), (None, None));

    let limited = started(DeployPlan { max_latency_ms: 500, ..plan() });
    let timed = |deploy: &Deploy, slow: u64| {
        let mut counts = Counts { safe: tally(0, 200), ..Counts::default() };
        counts.latency.record(Duration::from_millis(400), 200 - slow);
        counts.latency.record(Duration::from_millis(600), slow);
        Measured::of(deploy, deploy.side("v2", 0), &counts)
    };
    assert_eq!(findings(timed(&limited, 10), &limited), (None, None));
    assert_eq!(findings(timed(&started(plan()), 200), &started(plan())), (None, None));
    let evidence = "v2 took over 500 ms for 40 of 200 requests, so its p95 is above that limit";
    assert_eq!(timed(&limited, 40).proof(&limited, 0).as_deref(), Some(evidence));

    // The holds together are shorter than the warm-up.
    let end = |slow_looks| {
        site::run(&limited, |deploy, looks| Some(timed(deploy, if looks < slow_looks { 200 } else { 0 })))
    };
    assert_eq!([end(20), end(u32::MAX)], [End::Promoted, End::RolledBack(0)]);
}
