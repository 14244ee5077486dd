use std::collections::BTreeSet;

use super::*;
use crate::telemetry::metrics::{REFUSAL_REASONS, RETRY_REASONS};

#[test]
fn codes_are_distinct_and_cover_the_metric_labels() {
    let all: BTreeSet<&str> = Reason::ALL.iter().map(|reason| reason.name()).collect();
    assert_eq!(all.len(), Reason::ALL.len());
    assert!(REFUSAL_REASONS.iter().chain(&RETRY_REASONS).all(|name| all.contains(name)));
}
