//! Simulated clients. They write, read, send heartbeats and watch, and report every response to the checker.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use registry_catalog::{InstanceId, Origin, ServiceName, Spec, Status};
use registry_core::registry::{Caller, Consistency, Error, Source, Update};
use tokio::time::{sleep, timeout};

use crate::{
    checker::{Checker, Claim, Filter},
    cluster::{Cluster, Process},
    injected_fault::InjectedFault,
    params::TTL,
    trace::Trace,
};

/// Default call timeout. The outcome of a call that times out is unknown.
const CALL_TIMEOUT: Duration = Duration::from_secs(6);
/// Call timeout of a client that retries with a new request.
const SHORT_TIMEOUT: Duration = Duration::from_secs(1);

/// Number of instances that several clients write to.
const SHARED: u64 = 3;

/// A simulated client.
pub struct Client {
    pub number: u64,
    pub cluster: Cluster,
    pub trace: Trace,
    pub rng: fastrand::Rng,
    pub stop: Arc<AtomicBool>,
    seq: u64,
    call_timeout: Duration,
    retry: RetryPolicy,
    /// The highest revision that this client has received.
    seen: u64,
}

#[derive(Clone)]
enum Write {
    Register { id: InstanceId, expected: Option<u64> },
    Deregister { id: InstanceId, reg_rev: Option<u64> },
    SetStatus { id: InstanceId, status: Status },
}

/// The retry policy for a write with an unknown outcome.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum RetryPolicy {
    /// The write has no sequence number, so it is not retried.
    Never,
    Node,
    /// The client retries every write, and the node also retries half of them.
    Client,
}

/// A write with its sequence number.
struct WriteRequest {
    write: Write,
    service: &'static str,
    repeats: bool,
    seq: u64,
    client: String,
    /// The highest acknowledged revision when the write was first sent, at time `called`.
    floor: u64,
    called: Duration,
}

/// The acknowledgement of a write.
struct WriteAck {
    revision: u64,
    claim: Claim,
    granted: Option<(InstanceId, u64)>,
}

fn id(text: String) -> InstanceId {
    InstanceId::new(text).expect("a valid id")
}

fn name(service: &str) -> ServiceName {
    ServiceName::new(service).expect("a valid name")
}

fn spec(id: &InstanceId, service: &str) -> Spec {
    let mut spec = Spec::new(id.clone(), name(service), "http://u");
    spec.ttl_ms = TTL.as_millis() as u32;
    spec
}

impl Client {
    pub fn new(
        number: u64,
        cluster: Cluster,
        trace: Trace,
        rng: fastrand::Rng,
        stop: Arc<AtomicBool>,
    ) -> Self {
        Self {
            number,
            cluster,
            trace,
            rng,
            stop,
            seq: 0,
            call_timeout: CALL_TIMEOUT,
            retry: RetryPolicy::Client,
            seen: 0,
        }
    }

    fn checker(&self) -> Checker {
        self.cluster.checker().clone()
    }

    fn stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    async fn think(&mut self, most: Duration) {
        let micros = self.rng.u64(1_000..=most.as_micros() as u64);
        sleep(Duration::from_micros(micros)).await;
    }

    fn some_node(&mut self) -> Option<Process> {
        let processes = self.cluster.processes();
        (!processes.is_empty()).then(|| processes[self.rng.usize(..processes.len())].clone())
    }

    /// Writes and reads until `stop` is set.
    pub async fn write_and_read(mut self) {
        while !self.stopped() {
            self.think(Duration::from_millis(60)).await;
            let Some(node) = self.some_node() else { continue };
            match self.rng.u32(..10) {
                0..=3 => drop(self.write_something(&node).await),
                4..=5 => drop(self.list(&node, Consistency::Linearizable).await),
                6..=7 => self.get(&node).await,
                8 => drop(self.list(&node, Consistency::Stale).await),
                _ => drop(self.write_something(&node).await),
            }
        }
    }

    /// Registers an instance through `node` and never renews it. Sets `registered` on success.
    pub async fn abandon(mut self, node: Process, registered: Arc<AtomicBool>) {
        let own = id(format!("left-{}", self.number));
        if self.write(&node, Write::Register { id: own, expected: None }).await {
            registered.store(true, Ordering::Relaxed);
        }
    }

    /// Registers a shared instance and returns whether that was acknowledged.
    pub async fn register(mut self, node: &Process, retry: RetryPolicy) -> bool {
        self.retry = retry;
        let id = id(format!("shared-{}", self.rng.u64(..SHARED)));
        self.write(node, Write::Register { id, expected: None }).await
    }

    /// Sends a random write and returns whether it was acknowledged.
    pub async fn write_something(&mut self, node: &Process) -> bool {
        let id = id(format!("shared-{}", self.rng.u64(..SHARED)));
        let registered = self.checker().registered();
        let current = registered.iter().find(|record| record.spec.id == id).map(|record| record.mod_rev);
        let write = match self.rng.u32(..8) {
            0..=1 => Write::Register { id, expected: None },
            2 => Write::Register { id, expected: Some(0) },
            6..=7 => Write::Register { id, expected: current },
            3 => Write::Deregister { id, reg_rev: None },
            4 => Write::SetStatus { id, status: Status::Draining },
            _ => Write::SetStatus { id, status: Status::Up },
        };
        self.write(node, write).await
    }

    /// Sends a write and returns whether it was acknowledged. A write with an unknown outcome may be resent through
    /// another node, and must take effect at most once.
    async fn write(&mut self, node: &Process, write: Write) -> bool {
        self.seq += 1;
        let (checker, seq) = (self.checker(), self.seq);
        let client = format!("client-{}", self.number);
        let service = if self.rng.bool() { "a" } else { "b" };
        let asked = WriteRequest {
            write,
            service,
            repeats: match self.retry {
                RetryPolicy::Never => false,
                RetryPolicy::Node => true,
                RetryPolicy::Client => self.rng.bool(),
            },
            seq,
            client: client.clone(),
            floor: checker.floor(),
            called: self.trace.now(),
        };
        checker.count(|counts| counts.writes += 1);
        let mut outcome = self.send(node, &asked).await;
        let unknown = outcome.as_ref().is_none_or(|o| o.as_ref().is_err_and(|error| !error.had_no_effect()));
        // A client with the short timeout sends a new request instead.
        if unknown
            && self.retry == RetryPolicy::Client
            && self.call_timeout == CALL_TIMEOUT
            && !self.stopped()
            && let Some(other) = self.some_node()
        {
            checker.count(|counts| counts.sent_again += 1);
            // Even if the retry is rejected, the first attempt may have taken effect.
            outcome = self.send(&other, &asked).await.filter(Result::is_ok);
        }
        match outcome {
            Some(Ok(ack)) => {
                checker.answered(asked.floor, true, ack.claim);
                if let Some((id, reg_rev)) = ack.granted {
                    // The lease starts when the write is applied, so the send time is a lower bound.
                    checker.granted(&id, reg_rev, asked.called);
                }
                self.seen = self.seen.max(ack.revision);
                true
            }
            Some(Err(error)) if error.had_no_effect() => {
                checker.had_no_effect(&client, seq);
                false
            }
            _ => {
                checker.count(|counts| counts.unknown += 1);
                false
            }
        }
    }

    /// Sends a write to `node`. Returns `None` if there is no response.
    async fn send(&self, node: &Process, asked: &WriteRequest) -> Option<Result<WriteAck, Error>> {
        let WriteRequest { client, seq, floor, repeats, .. } = asked;
        let (registry, seq, after) = (node.registry.clone(), *seq, *floor);
        let (origin, why) = match self.retry {
            RetryPolicy::Never => (None, seq.to_string()),
            _ => (Some(Origin { client: client.as_str().into(), seq }), String::new()),
        };
        let caller = Caller { by: client.clone(), why, origin, repeats: *repeats };
        let took = |revision, client| Claim::Took { after, revision, client, seq };
        let call = async {
            match asked.write.clone() {
                Write::Register { id, expected } => {
                    let record = registry.register(spec(&id, asked.service), expected, caller).await?.value;
                    let revision = record.mod_rev;
                    let claim = Claim::Write { revision, client: client.clone(), seq };
                    Ok(WriteAck { revision, claim, granted: Some((id, record.reg_rev)) })
                }
                Write::Deregister { id, reg_rev } => {
                    let answer = registry.deregister(id, reg_rev, caller).await?;
                    let (revision, by) = (answer.header.revision, answer.value.then(|| client.clone()));
                    Ok(WriteAck { revision, claim: took(revision, by), granted: None })
                }
                Write::SetStatus { id, status } => {
                    let revision = registry.set_status(id, status, None, caller).await?.header.revision;
                    Ok(WriteAck { revision, claim: took(revision, None), granted: None })
                }
            }
        };
        let outcome = timeout(self.call_timeout, node.call(call)).await.ok().flatten();
        self.trace.note(&[8, self.number, node.id, seq], result(&outcome));
        outcome
    }

    /// Lists all instances and returns whether the call succeeded.
    pub async fn list(&mut self, node: &Process, consistency: Consistency) -> bool {
        let (checker, floor) = (self.checker(), self.checker().floor());
        let at_least = if self.rng.bool() { self.seen } else { 0 };
        let asked = match self.cluster.fault() {
            Some(InjectedFault::UnconfirmedReads) => Consistency::Stale,
            _ => consistency,
        };
        let registry = node.registry.clone();
        let call = registry.list(None, asked, at_least);
        let outcome = timeout(self.call_timeout, node.call(call)).await.ok().flatten();
        self.trace.note(&[9, self.number, node.id], result(&outcome));
        let Some(Ok(answer)) = outcome else { return false };
        let revision = answer.header.revision;
        if revision < at_least {
            checker
                .violated(format!("S4: a read returned revision {revision}, expected at least {at_least}"));
        }
        checker.count(|counts| counts.reads += 1);
        let claim = Claim::Records { revision, of: Filter::All, records: answer.value };
        checker.answered(floor, consistency == Consistency::Linearizable, claim);
        self.seen = self.seen.max(revision);
        true
    }

    async fn get(&mut self, node: &Process) {
        let (checker, floor) = (self.checker(), self.checker().floor());
        let id = id(format!("shared-{}", self.rng.u64(..SHARED)));
        let registry = node.registry.clone();
        let call = registry.get(id.clone(), Consistency::Linearizable, 0);
        let outcome = timeout(self.call_timeout, node.call(call)).await.ok().flatten();
        self.trace.note(&[10, self.number, node.id], result(&outcome));
        let Some(Ok(answer)) = outcome else { return };
        checker.count(|counts| counts.reads += 1);
        let records = answer.value.into_iter().collect();
        checker.answered(
            floor,
            true,
            Claim::Records { revision: answer.header.revision, of: Filter::Instance(id), records },
        );
    }

    /// Repeatedly registers an instance and renews it, then lets it expire, deregisters it or replaces it.
    pub async fn keep_alive(mut self) {
        let own = id(format!("own-{}", self.number));
        while !self.stopped() {
            self.think(Duration::from_millis(200)).await;
            let Some(mut node) = self.some_node() else { continue };
            self.write(&node, Write::Register { id: own.clone(), expected: None }).await;
            let registered = self.checker().registered();
            let Some(reg_rev) = registered.iter().find(|r| r.spec.id == own).map(|r| r.reg_rev) else {
                continue;
            };
            for _ in 0..self.rng.u32(1..8) {
                self.think(TTL / 3).await;
                if self.stopped() {
                    return;
                }
                match self.beat(&node, &own, reg_rev).await {
                    Some(true) => {}
                    Some(false) => break,
                    None => match self.some_node() {
                        Some(other) => node = other,
                        None => continue,
                    },
                }
            }
            match self.rng.u32(..3) {
                // Stop the heartbeats, so that the lease expires.
                0 => sleep(TTL * 2).await,
                1 => drop(
                    self.write(&node, Write::Deregister { id: own.clone(), reg_rev: Some(reg_rev) }).await,
                ),
                _ => {}
            }
        }
    }

    /// Registers an instance and sends heartbeats to all nodes, regardless of their responses, until `stop` is set.
    /// Counts successful renewals in `kept`.
    pub async fn keep_trying(mut self, kept: Arc<AtomicUsize>) {
        self.call_timeout = SHORT_TIMEOUT;
        let (own, reg_rev) = loop {
            if self.stopped() {
                return;
            }
            self.think(Duration::from_millis(50)).await;
            let Some(node) = self.some_node() else { continue };
            // Use a new id for each attempt: one with an unknown outcome could otherwise replace a later registration.
            let own = id(format!("kept-{}", self.seq));
            if self.write(&node, Write::Register { id: own.clone(), expected: None }).await {
                break (own, self.seen);
            }
        };
        self.checker().keep(&own, true);
        while !self.stopped() {
            let nodes = self.cluster.processes();
            if self.cluster.fault() != Some(InjectedFault::SilentClient) {
                for node in nodes {
                    let (own, kept) = (own.clone(), kept.clone());
                    let (checker, trace, number) = (self.checker(), self.trace.clone(), self.number);
                    tokio::spawn(async move {
                        let (floor, called) = (checker.floor(), trace.now());
                        let call = node.registry.heartbeat(vec![(own.clone(), Some(reg_rev))]);
                        let outcome = timeout(SHORT_TIMEOUT, node.call(call)).await.ok().flatten();
                        trace.note(&[16, number, node.id], result(&outcome));
                        if let Some(Ok(answer)) = outcome
                            && answer.value == [true]
                        {
                            checker.renewed(&own, reg_rev, called, floor);
                            kept.fetch_add(1, Ordering::Relaxed);
                        }
                    });
                }
            }
            sleep(TTL / 4).await;
        }
        self.checker().keep(&own, false);
    }

    /// Sends a heartbeat and returns whether the lease was renewed, or `None` if the outcome is unknown.
    async fn beat(&mut self, node: &Process, own: &InstanceId, reg_rev: u64) -> Option<bool> {
        let (checker, floor, called) = (self.checker(), self.checker().floor(), self.trace.now());
        let registry = node.registry.clone();
        let call = registry.heartbeat(vec![(own.clone(), Some(reg_rev))]);
        let outcome = timeout(self.call_timeout, node.call(call)).await.ok().flatten();
        self.trace.note(&[11, self.number, node.id], result(&outcome));
        let injected = self.cluster.fault() == Some(InjectedFault::EmptyRenewals);
        let renewed = injected || *outcome?.ok()?.value.first()?;
        if renewed {
            checker.renewed(own, reg_rev, called, floor);
        }
        Some(renewed)
    }

    /// Watches one service or all services, reconnecting to random nodes.
    pub async fn follow(mut self) {
        let service = [None, Some(name("a")), Some(name("b"))][self.rng.usize(..3)].clone();
        let mut cursor = None;
        while !self.stopped() {
            self.think(Duration::from_millis(50)).await;
            let Some(node) = self.some_node() else { continue };
            let resume = match self.rng.u32(..20) {
                // Occasionally act as a client that has lost its cursor.
                0..=1 => None,
                2 => {
                    self.watch_future_revision(&node).await;
                    continue;
                }
                _ => cursor,
            };
            let early =
                u64::from(self.cluster.fault() == Some(InjectedFault::EarlyResume) && resume > Some(1));
            let (registry, cluster_id) = (node.registry.clone(), node.consensus.cluster_id());
            let from = resume.map(|revision| revision - early);
            // A restarted watch must not begin before a revision that the client has received.
            let least = if resume.is_none() { self.seen } else { 0 };
            let opened = node
                .call(registry.watch(
                    service.clone(),
                    Source { cluster_id: &cluster_id, history: None },
                    from,
                    least,
                    None,
                ))
                .await;
            self.trace.note(&[12, self.number, node.id, resume.unwrap_or(0)], result(&opened));
            let Some(Ok(mut watcher)) = opened else { continue };
            let mut held = resume;
            for _ in 0..self.rng.u32(1..40) {
                let Some(Ok(update)) = node.call(watcher.next()).await else { break };
                if self.stopped() {
                    return;
                }
                let revision = update.revision();
                if revision < least {
                    self.checker()
                        .violated(format!("W10: a watch from {least} began at revision {revision}"));
                }
                self.check_update(held, update, &service);
                (held, cursor) = (Some(revision), Some(revision));
                self.seen = self.seen.max(revision);
                // Act as a slow consumer, whose unread events may be compacted meanwhile.
                if self.rng.u32(..10) == 0 {
                    self.think(Duration::from_millis(1_500)).await;
                }
            }
        }
    }

    /// Resumes a watch from each revision before `newest`, until the node responds with a reset.
    pub async fn resume_until_reset(self, node: Process, newest: u64) {
        let (registry, cluster_id) = (node.registry.clone(), node.consensus.cluster_id());
        for from in (1..newest).rev() {
            let source = Source { cluster_id: &cluster_id, history: None };
            let opened = node.call(registry.watch(None, source, Some(from), 0, None)).await;
            let Some(Ok(mut watcher)) = opened else { return };
            let Some(Ok(update)) = node.call(watcher.next()).await else { return };
            let is_reset = matches!(update, Update::Reset { .. });
            self.check_update(Some(from), update, &None);
            if is_reset {
                return;
            }
        }
    }

    /// W9: a watch cannot resume from a future revision. It is refused, or starts with a reset.
    async fn watch_future_revision(&self, node: &Process) {
        let (registry, cluster_id) = (node.registry.clone(), node.consensus.cluster_id());
        let ahead = self.checker().floor() + 1_000;
        let opened = node
            .call(registry.watch(
                None,
                Source { cluster_id: &cluster_id, history: None },
                Some(ahead),
                0,
                None,
            ))
            .await;
        self.trace.note(&[15, self.number, node.id], result(&opened));
        // Only a watcher that has a revision can report progress.
        if matches!(opened, Some(Ok(watcher)) if watcher.current_progress().is_ok()) {
            self.checker().violated(format!("W9: a watch resumed from future revision {ahead}"));
        }
    }

    fn check_update(&self, held: Option<u64>, update: Update, service: &Option<ServiceName>) {
        let checker = self.checker();
        self.trace.note(&[13, self.number, held.unwrap_or(0), update.revision()], "hears");
        if Some(update.revision()) < held {
            return checker
                .violated(format!("W1: a watcher at revision {held:?} received {}", update.revision()));
        }
        checker.count(|counts| counts.watched += 1);
        let events = |after: Option<u64>, upto, batches| {
            after.map(|after| Claim::Events { after, upto, service: service.clone(), batches })
        };
        let claim = match update {
            Update::Reset { snapshot, .. } => {
                checker.count(|counts| counts.resets += u64::from(held.is_some()));
                let records = (0..snapshot.parts()).flat_map(|part| snapshot.part(part).to_vec()).collect();
                let of = service.clone().map_or(Filter::All, Filter::Service);
                Some(Claim::Records { revision: snapshot.revision, of, records })
            }
            Update::Events { revision, batches } => {
                let batches = batches.iter().map(|shared| shared.batch());
                let batches = batches.map(|batch| (batch.revision, batch.events.clone())).collect();
                events(held, revision, batches)
            }
            Update::Progress { revision } => events(held, revision, Vec::new()),
        };
        match claim {
            Some(claim) => checker.answered(0, false, claim),
            None => checker.violated("W9: a new watch did not begin with a reset".into()),
        }
    }

    /// Sends a write and a read through `node` and returns whether both succeed. Uses the short timeout, so that it
    /// does not wait for messages that were lost before the faults ended.
    pub async fn try_all(&mut self, node: &Process) -> bool {
        self.call_timeout = SHORT_TIMEOUT;
        let id = id(format!("shared-{}", self.rng.u64(..SHARED)));
        self.write(node, Write::Register { id, expected: None }).await
            && self.list(node, Consistency::Linearizable).await
    }
}

fn result<T>(outcome: &Option<Result<T, Error>>) -> &'static str {
    match outcome {
        None => "no answer",
        Some(Ok(_)) => "ok",
        Some(Err(error)) => error.code(),
    }
}
