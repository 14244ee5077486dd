//! The interval between the probes of a failing endpoint.

use super::*;

#[test]
fn interval_grows_with_the_outage_until_a_probe_passes_or_the_instance_registers() {
    let (policy, start) = (Policy::default(), Instant::now());
    let endpoint = Endpoint::new(1, "a", "web", crate::pool::Address::parse("http://a:80").unwrap());
    let mut member = EndpointState::new(endpoint, record("a", None), None, &policy, start);
    let at = |seconds: u64| start + Duration::from_secs(seconds);
    let probe = |member: &mut EndpointState, seconds: u64, result: ProbeResult| {
        member.apply_probe(result, &policy, at(seconds));
        member.probe_interval(&policy, at(seconds)).as_millis()
    };
    let intervals = [0, 9, 30, 150, 900].map(|seconds| probe(&mut member, seconds, ProbeResult::Refused));
    assert_eq!(intervals, [300, 300, 1000, 5000, 5000]);
    assert_eq!(probe(&mut member, 905, ProbeResult::Healthy), 300);

    assert_eq!([906, 966].map(|seconds| probe(&mut member, seconds, ProbeResult::Refused)), [300, 2000]);
    member.update(Record { incarnation: 2, ..record("a", None) }, at(967));
    assert_eq!(probe(&mut member, 967, ProbeResult::Refused), 300);
}
