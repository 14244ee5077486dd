use super::*;

#[test]
fn flapping_and_late_instances_do_not_extend_the_wait() {
    let start = Instant::now();
    let mut wait = BudgetWait::new(start);
    // The minute, the ready instances, and whether the deadline restarts.
    let steps = [
        (0, Some("a"), false),
        (1, Some("a b"), true),
        (2, Some("a"), false),
        (3, Some("a b"), false),
        (61, Some("a c"), false),
        (62, None, true),
        (63, None, false),
    ];
    for (minute, ready, restarts) in steps {
        let ready: Option<Vec<String>> = ready.map(|ids| ids.split(' ').map(str::to_owned).collect());
        let now = start + Duration::from_mins(minute);
        assert_eq!(wait.restarts_deadline(ready.as_deref(), now), restarts, "minute {minute}");
    }
}
