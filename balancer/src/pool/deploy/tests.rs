use DeployPhase::{Closed, Step, Trial};
use Side::{New, Old};

use super::*;

const POST: RequestTraits =
    RequestTraits { is_safe: false, has_affinity: false, is_page: false, is_page_code: false };
const GET: RequestTraits = RequestTraits { is_safe: true, ..POST };
const PAGE: RequestTraits = RequestTraits { is_page: true, ..GET };
const SCRIPT: RequestTraits = RequestTraits { is_page_code: true, ..GET };
const STICKY: RequestTraits = RequestTraits { has_affinity: true, ..PAGE };

fn deploy(phase: DeployPhase) -> Deploy {
    Deploy {
        id: 7,
        old: "v1".into(),
        new: "v2".into(),
        phase,
        pins: true,
        allows_status_change: false,
        is_standby: false,
        stops_first: false,
    }
}

#[test]
fn the_phase_the_request_and_its_cookie_select_the_version() {
    let (low, high) = (u64::MAX / 11, u64::MAX / 9);
    let cases = [
        (Closed, GET, Some(New), low, None),
        (Trial(10), GET, None, low, Some(New)),
        (Trial(10), GET, None, high, None),
        (Trial(10), GET, Some(New), high, Some(New)),
        (Trial(10), PAGE, Some(Old), low, Some(Old)),
        (Trial(10), SCRIPT, None, low, Some(Old)),
        (Trial(100), POST, Some(New), low, None),
        (Trial(100), STICKY, Some(New), low, None),
        (Step(50), GET, None, low, None),
        (Step(50), POST, Some(New), high, Some(New)),
        (Step(50), PAGE, Some(Old), low, Some(Old)),
        (Step(50), SCRIPT, None, low, Some(Old)),
        (Step(50), STICKY, Some(New), low, None),
        (Step(100), SCRIPT, Some(Old), low, Some(Old)),
        (Step(100), SCRIPT, None, low, None),
        (Step(100), PAGE, Some(Old), low, None),
    ];
    for (phase, request, cookie, draw, expected) in cases {
        assert_eq!(
            deploy(phase).side_for(&request, cookie, draw),
            expected,
            "{phase:?} {request:?} {cookie:?}"
        );
    }
}

#[test]
fn without_pinning_cookies_are_neither_set_nor_read() {
    let unpinned = Deploy { pins: false, ..deploy(Step(50)) };
    assert_eq!(unpinned.side_for(&SCRIPT, Some(New), 0), None);
    assert!(!unpinned.sets_cookie(&PAGE));
    assert_eq!(
        [PAGE, GET, STICKY].map(|request| deploy(Step(50)).sets_cookie(&request)),
        [true, false, false]
    );
    assert!(!deploy(Closed).sets_cookie(&PAGE));
}
