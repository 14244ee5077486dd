use std::collections::BTreeSet;

use super::*;
use crate::telemetry::metrics::{REFUSAL_REASONS, RETRY_REASONS};

#[test]
fn reference_lists_every_reason() {
    const PAGE: &str = include_str!("../../../../../docs/reference/balancer.md");
    let table = PAGE.split("\n| Reason |").nth(1).expect("the page has a table of reason codes");
    let rows = table.lines().skip(2).map_while(|line| line.strip_prefix("| `"));
    let documented: BTreeSet<&str> = rows.filter_map(|row| row.split('`').next()).collect();
    let all: BTreeSet<&str> = Reason::ALL.iter().map(|reason| reason.name()).collect();
    assert_eq!(documented, all);
    assert_eq!(all.len(), Reason::ALL.len());
    assert!(REFUSAL_REASONS.iter().chain(&RETRY_REASONS).all(|name| all.contains(name)));
}
