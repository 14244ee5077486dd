//! Routine probes start in groups.

use super::*;

/// Runs for `length` with endpoints that pass at once, apart from `sick`. Returns each group with its time.
fn groups(endpoints: usize, length: Duration) -> Vec<(Duration, Vec<String>)> {
    let mut script = Script::new(Policy::default());
    let ids = Vec::from_iter((1..endpoints).map(|number| format!("i{number}")).chain(["sick".to_owned()]));
    script.line(&format!("0 reset {}", ids.join(" ")));
    let (mut now, mut groups) = (script.start, Vec::new());
    while now < script.start + length {
        let started = std::mem::take(&mut script.tickets);
        for (id, ticket) in &started {
            let result =
                if id == "sick" { ProbeResult::Unhealthy("status 500".into()) } else { ProbeResult::Healthy };
            script.state.probed(ticket, result, now, &mut script.rng);
        }
        groups.push((now - script.start, started.into_keys().collect()));
        now = script.state.next_deadline().expect("a probe is planned");
        script.state.tick(now);
        script.state.due(now, usize::MAX).into_iter().for_each(|order| _ = script.order(order));
    }
    groups.retain(|(_, ids): &(_, Vec<String>)| !ids.is_empty());
    groups
}

fn pauses(groups: &[(Duration, Vec<String>)], id: &str) -> Vec<Duration> {
    let times = groups.iter().filter(|(_, ids)| ids.iter().any(|it| it == id)).map(|(at, _)| *at);
    Vec::from_iter(times).windows(2).map(|pair| pair[1] - pair[0]).collect()
}

#[test]
fn probes_of_healthy_endpoints_share_wake_ups_and_keep_their_interval() {
    let (interval, groups) = (Policy::default().interval, groups(90, Duration::from_mins(10)));
    let probes: usize = groups.iter().map(|(_, ids)| ids.len()).sum();
    assert!(probes > 6 * groups.len(), "{probes} probes in {} groups", groups.len());
    for pause in pauses(&groups, "i1") {
        assert!((0.79..1.11).contains(&pause.div_duration_f64(interval)), "{pause:?}");
    }
}

#[test]
fn probe_of_a_failing_endpoint_never_starts_early() {
    let pauses = pauses(&groups(90, Duration::from_secs(60)), "sick");
    assert!(pauses.len() > 10);
    assert!(
        pauses.iter().all(|pause| pause.div_duration_f64(Policy::default().fast_interval) > 0.89),
        "{pauses:?}"
    );
}
