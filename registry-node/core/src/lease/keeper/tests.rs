use registry_catalog::{ServiceName, Spec};

use super::*;
use crate::{
    config::Config,
    consensus::{EncodedProposal, test_support::SingleNode},
};

const TTL: Duration = Duration::from_secs(10);

/// Long enough that the test's own run time does not affect the result.
const ELECTION_MAX: Duration = Duration::from_secs(6);

/// A timeout that allows for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A single-node leader and its lease keeper. The test drives the ticks.
struct TestLeader {
    keeper: LeaseKeeper,
    term: u64,
    _dir: tempfile::TempDir,
}

impl TestLeader {
    async fn lead() -> TestLeader {
        let mut config = Config::default();
        config.timers.election_max = ELECTION_MAX;
        let SingleNode { consensus, watchable, metrics, term, dir, .. } = SingleNode::start(config).await;
        let (keeper, _queue) = LeaseKeeper::new(consensus, watchable, metrics);
        TestLeader { keeper, term, _dir: dir }
    }

    async fn register(&self, id: &str) -> Beat {
        let service = ServiceName::new("web").expect("valid");
        let mut spec = Spec::new(instance(id), service, "http://127.0.0.1:1");
        spec.ttl_ms = TTL.as_millis() as u32;
        let command = Command::Register { spec: spec.into(), expected: None };
        let encoded =
            EncodedProposal::new(Proposal { command, cause: Arc::default(), origin: None, guard: None });
        let done = self.keeper.0.consensus.propose(encoded, Instant::now() + TIMEOUT).await;
        let Outcome::Registered(record) = done.expect("the node is the leader").outcome else {
            panic!("not registered")
        };
        (instance(id), Some(record.reg_rev))
    }

    /// Runs a tick at `now` that is delayed by `late`.
    fn tick(&self, late: Duration, now: Instant) -> Vec<InstanceId> {
        let victims = self.keeper.0.tick(self.term, late, now, true);
        victims.into_iter().map(|(id, _)| id).collect()
    }

    async fn renew(&self, beats: &[Beat]) -> Vec<bool> {
        let deadline = Instant::now() + TIMEOUT;
        self.keeper.renew_here(beats, deadline).await.expect("the node is the leader")
    }
}

fn instance(id: &str) -> InstanceId {
    InstanceId::new(id).expect("valid")
}

/// An expiry stuck on a stalled disk makes only that lease's heartbeat fail.
#[tokio::test]
async fn pending_expiry_does_not_block_other_heartbeats() {
    let node = TestLeader::lead().await;
    let beats = [node.register("hangs").await, node.register("lives").await];
    assert_eq!(node.renew(&beats).await, [true, true]);
    // Mark both leases as expiring without proposing the expiry.
    let later = Instant::now() + TTL;
    let mut both = node.tick(Duration::ZERO, later);
    both.sort();
    assert_eq!(both, [instance("hangs"), instance("lives")]);
    assert_eq!(node.keeper.renew_now(&beats), None, "renewal must wait for the pending expiry");
    let lives = [(instance("lives"), beats[1].1.expect("the heartbeat has an incarnation"))];
    node.keeper.0.table().lessor.expiry_failed(&lives, later.into_std());
    assert_eq!(node.renew(&beats).await, [false, true], "only the expiring instance must register again");
    // A new incarnation has a new lease.
    let again = node.register("hangs").await;
    assert_eq!(node.renew(&[again, beats[1].clone()]).await, [true, true]);
}

#[tokio::test]
async fn stall_extends_lease_deadlines() {
    let node = TestLeader::lead().await;
    node.register("a").await;
    assert_eq!(node.tick(Duration::ZERO, Instant::now()), vec![]);
    // The lease was granted before this instant.
    let due = Instant::now() + TTL;
    assert_eq!(node.tick(STALL, due - TTL / 2), vec![], "a short delay expires nothing");
    let late = ELECTION_MAX / 2;
    assert_eq!(node.tick(late, due), vec![], "the deadline is extended by the delay");
    // A stall longer than the election timeout grants the same grace period as a leader change.
    let armed = Instant::now();
    assert_eq!(node.tick(ELECTION_MAX + TICK, due + late), vec![]);
    let grace = TTL + TTL / 3 + ELECTION_MAX;
    assert_eq!(node.tick(Duration::ZERO, armed + grace - Duration::from_millis(1)), vec![]);
    assert_eq!(node.tick(Duration::ZERO, Instant::now() + grace), [instance("a")]);
}

/// An instance registered in the current term was not delayed by an election, even if it precedes the first tick.
#[tokio::test]
async fn registration_before_first_tick_gets_no_grace() {
    let node = TestLeader::lead().await;
    node.register("a").await;
    assert_eq!(node.tick(Duration::ZERO, Instant::now()), vec![]);
    assert_eq!(node.tick(Duration::ZERO, Instant::now() + TTL), [instance("a")]);
}

#[tokio::test]
async fn delay_is_added_once() {
    let node = TestLeader::lead().await;
    node.register("a").await;
    assert_eq!(node.tick(Duration::ZERO, Instant::now()), vec![]);
    let due = Instant::now() + TTL;
    let late = ELECTION_MAX / 2;
    assert_eq!(node.tick(late, due), vec![]);
    assert_eq!(node.tick(Duration::ZERO, due + late), [instance("a")]);
}

/// Short delays are ignored, because a busy machine delays every tick slightly.
#[tokio::test]
async fn stall_threshold_is_200_ms() {
    let node = TestLeader::lead().await;
    node.register("a").await;
    assert_eq!(node.tick(Duration::ZERO, Instant::now()), vec![]);
    let due = node.keeper.0.table().lessor.next_due().expect("there is a lease");
    let (due, late) = (Instant::from_std(due), Duration::from_millis(201));
    assert_eq!(node.tick(late, due), vec![]);
    assert_eq!(node.tick(Duration::from_millis(200), due + late), [instance("a")]);
}

#[tokio::test]
async fn new_term_restores_expiring_leases() {
    let node = TestLeader::lead().await;
    let (id, reg_rev) = node.register("a").await;
    let victim = (id, reg_rev.expect("the heartbeat has an incarnation"));
    assert_eq!(node.tick(Duration::ZERO, Instant::now()), vec![]);
    let due = Instant::now() + TTL;
    assert_eq!(node.tick(Duration::ZERO, due), [instance("a")]);
    let inner = &node.keeper.0;
    let tick = |now| inner.tick(node.term + 1, Duration::ZERO, now, true);
    assert_eq!(tick(due), vec![], "the lease has the grace period of a leader change");
    assert_eq!(tick(Instant::now() + TTL + TTL / 3 + ELECTION_MAX), [victim]);
}

/// The heartbeat was delayed while the node lost and regained leadership.
#[tokio::test]
async fn stale_term_heartbeat_does_not_renew_expiring_lease() {
    let node = TestLeader::lead().await;
    let (id, reg_rev) = node.register("a").await;
    let (inner, next) = (&node.keeper.0, node.term + 1);
    assert_eq!(inner.tick(next, Duration::ZERO, Instant::now(), true), vec![]);
    let due = Instant::now() + TTL + TTL / 3 + ELECTION_MAX;
    assert_eq!(inner.tick(next, Duration::ZERO, due, true).len(), 1);
    // A tick from the earlier term that is late enough to rebuild the table does not renew the lease either.
    inner.tick(node.term, 2 * ELECTION_MAX, due, false);
    for term in [node.term, next] {
        let renewal = inner.up_to_date(term).lessor.renew(&id, reg_rev, due.into_std());
        assert_eq!(renewal, Renewal::Expiring, "in term {term}");
    }
}

#[test]
fn unknown_expiry_outcome_never_restores_leases() {
    assert_eq!(after(false, true), ExpiryAction::Rearm);
    assert_eq!(after(false, false), ExpiryAction::Rearm);
    assert_eq!(after(true, true), ExpiryAction::Retry);
    assert_eq!(after(true, false), ExpiryAction::Abandon);
}

/// Returns a forwarding request with `beats` heartbeats and the receiver for its result.
fn forward(beats: usize) -> (Forward, oneshot::Receiver<Result<Vec<bool>, Error>>) {
    let beats = (0..beats).map(|number| (instance(&format!("i-{number}")), Some(1))).collect();
    let (reply, answer) = oneshot::channel();
    (Forward { beats, deadline: Instant::now() + TIMEOUT, reply }, answer)
}

#[tokio::test]
async fn forwarded_heartbeats_are_batched() {
    let (sender, mut queue) = mpsc::channel(FORWARD_QUEUE);
    let mut answers = Vec::new();
    for _ in 0..FORWARD_MAX + 88 {
        let (forward, answer) = forward(1);
        sender.try_send(forward).expect("the queue has capacity");
        answers.push(answer);
    }
    assert_eq!(gather(&mut queue).await.map(|batch| batch.len()), Some(FORWARD_MAX));
    assert_eq!(gather(&mut queue).await.map(|batch| batch.len()), Some(88), "a partial batch is sent");
    drop(sender);
    assert!(gather(&mut queue).await.is_none());
}

#[test]
fn each_caller_receives_its_own_results() {
    let sizes = [2, 0, 3];
    let results = vec![true, false, false, true, true];
    let (batch, answers): (Vec<_>, Vec<_>) = sizes.into_iter().map(forward).unzip();
    distribute_results(batch, Ok(results));
    let mut received =
        answers.into_iter().map(|mut answer| answer.try_recv().expect("answered").expect("renewed"));
    assert_eq!(received.next(), Some(vec![true, false]));
    assert_eq!(received.next(), Some(vec![]));
    assert_eq!(received.next(), Some(vec![false, true, true]));
    let (batch, answers): (Vec<_>, Vec<_>) = sizes.into_iter().map(forward).unzip();
    distribute_results(batch, Err(Error::NoLeader));
    for mut answer in answers {
        assert!(matches!(answer.try_recv(), Ok(Err(Error::NoLeader))));
    }
}
