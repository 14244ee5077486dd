//! Valid and invalid histories, written as scripts. Each invalid one models a possible registry bug.

mod append;
mod availability;
mod coverage;
mod disks;
mod durability;
mod leases;
mod ledger;
mod linear;
mod nodes;
mod random;
mod revisions;
mod script;
mod watches;
mod wgl;

use expect_test::Expect;

use script::Script;

/// Asserts the violations of a [`Script`], one per line.
#[track_caller]
fn check(script: &str, expected: Expect) {
    let story = Script::parse(script);
    let report = super::analyze(&story.history, &story.transcripts, &[]).expect("scripts are well-formed");
    let lines: Vec<String> = report.violations.iter().map(|it| format!("{}: {}", it.rule, it.what)).collect();
    expected.assert_eq(&lines.join("\n"));
}
