//! Log rotation, and other signals that must not end a node.

use nix::sys::signal::Signal;

use super::Secured;
use crate::node::until;

#[tokio::test]
async fn sigusr1_reopens_the_audit_log_and_other_signals_are_survived() {
    let secured = Secured::start(1, &[]).await;
    let log = secured.file("audit.log");
    std::fs::rename(&log, secured.file("audit.log.1")).expect("the log exists");
    for signal in [Signal::SIGUSR2, Signal::SIGALRM, Signal::SIGPWR, Signal::SIGUSR1] {
        secured.cluster.nodes[0].signal(signal);
    }
    let mut changes = 0;
    until("a change is in the new file", async || {
        changes += 1;
        secured.token(&format!("rotated-{changes}"), &["read"]).await;
        std::fs::read_to_string(&log).is_ok_and(|text| text.contains("rotated-"))
    })
    .await;
}
