use super::*;

/// Builds processes from their id, their parent's id and whether they handle the signal.
fn tree(rows: &[(i32, i32, bool)]) -> Vec<Process> {
    let process = |&(pid, parent, handles): &(i32, i32, bool)| Process {
        pid: Pid::from_raw(pid),
        parent: Pid::from_raw(parent),
        group: Pid::from_raw(10),
        session: Pid::from_raw(10),
        name: String::new(),
        started: 0,
        handled: handles.into(),
    };
    rows.iter().map(process).collect()
}

fn handles(process: &Process) -> bool {
    process.handled != 0
}

fn ids(pids: Vec<Pid>) -> Vec<i32> {
    let mut ids: Vec<_> = pids.into_iter().map(Pid::as_raw).collect();
    ids.sort_unstable();
    ids
}

fn is(pid: i32) -> impl Fn(&Process) -> bool {
    move |process| process.pid.as_raw() == pid
}

const NONE: [i32; 0] = [];

#[test]
fn signal_goes_down_to_the_first_handler() {
    // A shell, a master with a worker, and a daemon that has left its parent.
    let processes = tree(&[(10, 1, false), (11, 10, true), (12, 11, true), (13, 1, true)]);
    let (stop, first) = Stop::begin(&processes, handles, is(11));
    assert_eq!((ids(first), ids(stop.held())), (vec![10, 11, 13], vec![]));
}

#[test]
fn orphan_is_signalled_at_once_only_if_it_cannot_be_shutting_down() {
    let (mut stop, first) =
        Stop::begin(&tree(&[(10, 1, true), (11, 10, true), (12, 10, false)]), handles, is(10));
    assert_eq!(ids(first), [10]);
    let left = tree(&[(11, 1, true), (12, 1, false)]);
    assert_eq!(ids(stop.orphans(&left, handles)), [12]);
    assert_eq!(ids(stop.orphans(&left, handles)), NONE);
    assert_eq!(ids(stop.overdue(&left, handles, false)), [11]);
}

#[test]
fn held_orphan_is_signalled_at_once_unless_its_launcher_did_that() {
    let before = tree(&[(10, 1, true), (11, 10, true), (12, 10, true)]);
    let (mut stop, _) = Stop::begin(&before, handles, is(11));
    assert_eq!(ids(stop.held()), [11, 12]);
    let left = tree(&[(11, 1, true), (12, 1, true)]);
    assert_eq!(ids(stop.passed_on(&left, is(11))), [11]);
    assert_eq!(ids(stop.orphans(&left, handles)), [12]);
    assert_eq!(ids(stop.overdue(&left, handles, true)), NONE);
}

#[test]
fn child_of_a_running_launcher_is_signalled_only_if_it_shows_no_sign_of_stopping() {
    let before = tree(&[(10, 1, true), (11, 10, true)]);
    for (still_handles, is_listening, expected) in
        [(true, true, &[11][..]), (true, false, &[]), (false, true, &[])]
    {
        let now = tree(&[(10, 1, true), (11, 10, still_handles)]);
        let (mut stop, _) = Stop::begin(&before, handles, is(11));
        assert_eq!(ids(stop.overdue(&now, handles, is_listening)), expected);
    }
}

#[test]
fn workers_are_left_to_their_server() {
    let processes = tree(&[(10, 1, true), (11, 10, true)]);
    let (mut stop, _) = Stop::begin(&processes, handles, |_| true);
    assert_eq!(ids(stop.overdue(&processes, handles, true)), NONE);
}

#[test]
fn only_an_idle_shell_is_passed_over() {
    let before = tree(&[(10, 1, true), (11, 10, true)]);
    let running_its_trap = tree(&[(10, 1, true), (11, 10, true), (12, 10, false)]);
    for (now, shell, expected) in [(&before, 10, &[11][..]), (&before, 0, &[]), (&running_its_trap, 10, &[])]
    {
        let (mut stop, _) = Stop::begin(&before, handles, is(11));
        assert_eq!(ids(stop.end_hold(now, handles, is(shell))), expected);
        assert_eq!(ids(stop.held()), NONE);
    }
}
