use std::collections::BTreeSet;
use std::time::Duration;

use super::{Plan, Step, plan, preset_plan};
use crate::site_log::{Effect, NEW_HOST, Preset, Role, Service};

const LIMIT: Duration = Duration::from_secs(120);

#[test]
fn seed_determines_the_plan() {
    assert_eq!(plan(7, LIMIT), plan(7, LIMIT));
    assert_ne!(plan(7, LIMIT), plan(27, LIMIT));
}

#[test]
fn faults_end_in_time_and_touch_only_roles_that_exist() {
    for (seed, seconds) in (0..300).zip([10, 30, 120].into_iter().cycle()) {
        let limit = Duration::from_secs(seconds);
        let Plan { layout, faults, .. } = plan(seed, limit);
        assert!(!faults.is_empty());
        for fault in faults {
            assert!(
                fault.during.start + Duration::from_secs(2) <= fault.during.end,
                "seed {seed}: {fault:?}"
            );
            assert!(fault.during.end <= limit, "seed {seed}: {fault:?}");
            // A fault of a whole host names its node, even if it has none.
            let is_of_host = fault.effect.roles().len() == 3 && !matches!(fault.effect, Effect::Links(..));
            let exists = |role: &Role| {
                role.uses_sdk()
                    || role.host() == Some(NEW_HOST)
                    || role.host().is_none_or(|host| {
                        host <= if role.is_node() && !is_of_host { layout.nodes } else { layout.hosts }
                    })
            };
            assert!(fault.effect.roles().iter().all(exists), "seed {seed}: {fault:?} in {layout}");
        }
    }
}

#[test]
fn twenty_consecutive_seeds_have_a_long_fault_of_every_kind() {
    for first in [1, 1_013] {
        let faults = (first..first + 20).flat_map(|seed| plan(seed, LIMIT).faults);
        let long = faults.filter(|fault| fault.during.end - fault.during.start >= Duration::from_secs(45));
        let kinds: BTreeSet<(&str, BTreeSet<&str>)> = long
            .map(|it| (it.effect.name(), it.effect.roles().into_iter().map(Role::kind).collect()))
            .collect();
        assert_eq!(kinds.len(), 20, "{kinds:?}");
    }
}

#[test]
fn twenty_seeds_use_every_command_and_flag() {
    let (mut used, mut kills) = (BTreeSet::new(), 0);
    // About this many steps of each operator fit into a run.
    let steps = (1..=20).flat_map(|seed| plan(seed, LIMIT).operators).flat_map(|it| it.into_iter().take(60));
    for step in steps {
        let (Step::Run(it)
        | Step::Apply(_, it)
        | Step::Insist(it)
        | Step::Drain(_, _, it)
        | Step::DrainHost(_, it)
        | Step::ResumeHost(_, it)
        | Step::Save(it)
        | Step::Restore(it)) = step
        else {
            continue;
        };
        kills += usize::from(it.kill_after.is_some());
        let flags = it.flags.iter().map(|flag| flag.split('=').next().unwrap_or_default().to_owned());
        used.extend(flags.chain([it.verb.to_owned()]));
    }
    let all = "--abort-command --add --add-prefix --alerts --allow-public --allow-status-change --buffer-requests --check --deadline --deploy-only --detach --force --hold \
        --ignore-lost-balancers --internal --keep --manual --max-errors --max-hold --max-latency --max-requests \
        --min-drain --min-ready --min-requests --min-unready --no-pin --only --policy --queue --replace --response-timeout --retry --revert --route --route-timeout \
        --skip-tokens --standby --start-timeout --steps --stop-first --tcp-port --tcp-tag --to --wait --yes apply backup deploy drain \
        hosts drain hosts resume maintenance \
        promote restart rollback service pause service resume service set service stop snapshot restore snapshot save";
    assert_eq!(Vec::from_iter(used).join(" "), all);
    assert!(kills >= 20, "{kills}");
}

#[test]
fn twenty_seeds_have_every_kind_of_traffic_and_event() {
    let plans: Vec<Plan> = (1..=20).map(|seed| plan(seed, LIMIT)).collect();
    let kinds: BTreeSet<_> = plans.iter().flat_map(|plan| &plan.layout.traffic).collect();
    assert_eq!(kinds.len(), 13, "{kinds:?}");
    assert!(plans.iter().any(|plan| plan.layout.has_one_worker));
    let blocked: BTreeSet<_> = plans.iter().map(|plan| &plan.layout.sdk.without_http2).collect();
    assert_eq!(blocked.len(), 4, "{blocked:?}");
    for name in ["restart", "upgrade", "fatal-request", "stop-copy", "exit"] {
        assert!(plans.iter().flat_map(|plan| &plan.faults).any(|it| it.effect.name() == name), "{name}");
    }
}

#[test]
fn forty_seeds_have_every_lasting_change() {
    let plans: Vec<Plan> = (1..=40).map(|seed| plan(seed, LIMIT)).collect();
    let has = |plan: &Plan, name: &str| plan.faults.iter().any(|it| it.effect.name() == name);
    for name in ["stop", "wipe", "reuse-ports", "remove-drained", "remove-dead", "remove-cut-off", "join"] {
        assert!(plans.iter().any(|plan| has(plan, name)), "{name}");
    }
    assert!(plans.iter().any(|plan| plan.leaving_host().is_some() && has(plan, "join")));
    let with_primary = plans.iter().filter(|plan| plan.layout.has_primary);
    let stops_first: BTreeSet<bool> =
        with_primary.map(|plan| plan.layout.placement(Service::Pay).stops_first).collect();
    assert_eq!(stops_first.len(), 2);
}

#[test]
fn no_signal_is_planned_for_a_balancer_that_is_away() {
    for seed in 0..300 {
        let faults = plan(seed, LIMIT).faults;
        for away in &faults {
            let (host, returns) = match away.effect {
                Effect::Stop { host, .. } | Effect::Wipe { host, .. } => (host, away.during.end),
                Effect::Leave { host, .. } => (host, LIMIT),
                _ => continue,
            };
            let signals = [Effect::Restart(host), Effect::Upgrade(host)];
            for signal in faults.iter().filter(|it| signals.contains(&it.effect)) {
                let is_apart = signal.during.end < away.during.start || returns < signal.during.start;
                assert!(is_apart, "seed {seed}: {signal:?} and {away:?}");
            }
        }
    }
}

#[test]
fn presets_have_each_of_their_faults_and_one_at_a_time() {
    for (preset, kinds) in [(Preset::Proxy, 11), (Preset::Deploys, 5)] {
        for seed in 0..50 {
            let faults = preset_plan(preset, seed, LIMIT).faults;
            assert!(faults.is_sorted_by(|one, next| one.during.end < next.during.start), "{faults:?}");
            assert!(faults.iter().all(|fault| fault.during.end <= LIMIT), "{faults:?}");
            let first_round: BTreeSet<(String, Duration)> = faults
                .iter()
                .take(kinds)
                .map(|it| (it.effect.to_string(), it.during.end - it.during.start))
                .collect();
            assert_eq!(first_round.len(), kinds, "{faults:?}");
        }
    }
}
