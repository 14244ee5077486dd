//! Clients that execute generated operations and record them in the history.

use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::call::{CallError, Reply, Write};
use super::client::RegistryClient;
use super::recorder::Recorder;
use crate::history::{Consistency, Entry, F, Kind, Op, Value};
use crate::plan::workload::{
    BEAT_EVERY, Ending, LeaseGenerator, LockGenerator, MixedGenerator, Step, TTL_FOREVER, TTL_LEASE,
};

/// A client that makes one call at a time and records its invocation and completion.
#[derive(Debug)]
pub(super) struct RecordingClient {
    registry: RegistryClient,
    recorder: Recorder,
    name: String,
    /// The node it is bound to.
    node: Option<String>,
    process: u64,
    seq: u64,
    last: bool,
}

impl RecordingClient {
    pub(super) fn new(
        registry: RegistryClient,
        recorder: &Recorder,
        name: String,
        node: Option<String>,
    ) -> Self {
        let process = recorder.process();
        Self { registry, recorder: recorder.clone(), name, node, process, seq: 0, last: false }
    }

    /// Marks all further calls as final calls, which must succeed.
    pub(super) fn last(mut self) -> Self {
        self.last = true;
        self
    }

    /// Registers, and returns the incarnation if that is known.
    pub(super) async fn register(&mut self, key: &str, value: u64, ttl: Duration) -> Option<u64> {
        let invoke = Op {
            value: Value::Int(value),
            ttl_ms: Some(ttl.as_millis() as u64),
            ..self.op(F::Register, key)
        };
        self.invoke(&invoke);
        let outcome = self.registry.put(&Write::new(key, value, ttl, None)).await;
        self.put_ended(invoke, outcome.map(|found| found.value)).map(|entry| entry.2)
    }

    /// Replaces the last observed record, or its absence, and returns the new record.
    async fn cas(
        &mut self,
        key: &str,
        depends: Option<(u64, u64)>,
        value: u64,
        ttl: Duration,
    ) -> Option<Entry> {
        let expected = depends.map_or(0, |(_, mod_rev)| mod_rev);
        let swap = Value::Swap(depends.map(|(value, _)| value), value);
        let ttl_ms = Some(ttl.as_millis() as u64);
        let invoke = Op { value: swap, expected: Some(expected), ttl_ms, ..self.op(F::Cas, key) };
        self.invoke(&invoke);
        let outcome = self.registry.put(&Write::new(key, value, ttl, Some(expected))).await;
        self.put_ended(invoke, outcome.map(|found| found.value))
    }

    /// Deregisters and returns whether the instance existed, or `None` on error.
    pub(super) async fn deregister(&mut self, key: &str, reg_rev: Option<u64>) -> Option<bool> {
        let invoke = Op { reg_rev, ..self.op(F::Deregister, key) };
        self.invoke(&invoke);
        match self.registry.deregister(key, reg_rev).await {
            Ok(found) => {
                self.ok(Op { value: Value::Bool(found.value), revision: found.revision, ..invoke });
                Some(found.value)
            }
            Err(error) => {
                self.record_error(invoke, &error);
                None
            }
        }
    }

    /// Renews a lease and returns whether it still existed, or `None` on error.
    async fn renew(&mut self, key: &str, reg_rev: u64) -> Option<bool> {
        let invoke = Op { reg_rev: Some(reg_rev), ..self.op(F::Renew, key) };
        self.invoke(&invoke);
        match self.registry.renew(key, reg_rev).await {
            Ok(found) => {
                self.ok(Op { value: Value::Bool(found.value), ..invoke });
                Some(found.value)
            }
            Err(error) => {
                self.record_error(invoke, &error);
                None
            }
        }
    }

    /// Reads one instance. The outer `None` means an error.
    pub(super) async fn read(&mut self, key: &str) -> Option<Option<Entry>> {
        let invoke = Op { consistency: Some(Consistency::Linearizable), ..self.op(F::Read, key) };
        self.invoke(&invoke);
        match self.registry.get(key).await {
            Ok(found) => {
                let (revision, entry) = (found.revision, found.value);
                let op = Op { revision, ..invoke };
                self.ok(match &entry {
                    None => op,
                    Some(Entry(_, value, reg_rev, mod_rev)) => Op {
                        value: value.map_or(Value::None, Value::Int),
                        reg_rev: Some(*reg_rev),
                        mod_rev: Some(*mod_rev),
                        ..op
                    },
                });
                Some(entry)
            }
            Err(error) => {
                self.record_error(invoke, &error);
                None
            }
        }
    }

    /// Lists instances and returns the response's revision, or `None` on error.
    pub(super) async fn list(&mut self, service: Option<&str>, consistency: Consistency) -> Option<u64> {
        let key = service.map(str::to_owned);
        let invoke = Op { key, consistency: Some(consistency), ..self.op(F::List, "") };
        self.invoke(&invoke);
        match self.registry.list(service, consistency).await {
            Ok(Reply { revision, value }) => {
                self.ok(Op { value: Value::List(value), revision, ..invoke });
                revision
            }
            Err(error) => {
                self.record_error(invoke, &error);
                None
            }
        }
    }

    async fn step(&mut self, step: Step, plan: &mut MixedGenerator) {
        let key = step.key.as_deref().unwrap_or_default();
        let value = step.value.unwrap_or_default();
        match step.f {
            F::Register => drop(self.register(key, value, TTL_FOREVER).await),
            F::Deregister => drop(self.deregister(key, None).await),
            F::List => {
                let consistency = step.consistency.unwrap_or(Consistency::Linearizable);
                self.list(step.key.as_deref(), consistency).await;
            }
            F::Cas => {
                if let Some(entry) = self.cas(key, step.depends, value, TTL_FOREVER).await {
                    plan.learn(key, Some((value, entry.3)));
                }
            }
            F::Read => match self.read(key).await {
                Some(None) => plan.learn(key, None),
                Some(Some(Entry(_, Some(value), _, mod_rev))) => plan.learn(key, Some((value, mod_rev))),
                _ => {}
            },
            F::Renew => unreachable!("mixed clients hold no leases"),
        }
    }

    fn put_ended(&mut self, invoke: Op, outcome: Result<Entry, CallError>) -> Option<Entry> {
        match outcome {
            Ok(entry) => {
                let (reg_rev, mod_rev) = (Some(entry.2), Some(entry.3));
                self.ok(Op { revision: mod_rev, reg_rev, mod_rev, ..invoke });
                Some(entry)
            }
            Err(error) => {
                self.record_error(invoke, &error);
                None
            }
        }
    }

    fn op(&mut self, f: F, key: &str) -> Op {
        self.seq += 1;
        Op {
            index: 0,
            time: 0,
            process: self.process,
            kind: Kind::Invoke,
            f,
            key: Some(key.to_owned()),
            value: Value::None,
            expected: None,
            ttl_ms: None,
            consistency: None,
            revision: None,
            reg_rev: None,
            mod_rev: None,
            node: self.node.clone(),
            client: Some(self.name.clone()),
            seq: Some(self.seq),
            error: None,
            last: self.last,
        }
    }

    fn invoke(&self, op: &Op) {
        self.recorder.op(op.clone());
    }

    fn ok(&self, op: Op) {
        self.recorder.op(Op { kind: Kind::Ok, ..op });
    }

    /// Records an error. A failed read never has an effect, so its outcome is `fail` rather than `info`.
    fn record_error(&mut self, op: Op, error: &CallError) {
        let certain = error.no_effect || matches!(op.f, F::Read | F::List);
        let kind = if certain { Kind::Fail } else { Kind::Info };
        self.recorder.op(Op { kind, error: Some(error.message.clone()), ..op });
        if !certain {
            self.process = self.recorder.process();
        }
    }
}

/// Executes `plan` until `stop`, dividing its pauses by `speedup`. The current call is completed.
pub(super) async fn mix(
    mut client: RecordingClient,
    mut plan: MixedGenerator,
    speedup: u32,
    stop: CancellationToken,
) {
    while !stop.is_cancelled() {
        let step = plan.step();
        client.step(step, &mut plan).await;
        let pause = plan.pause() / speedup;
        tokio::select! {
            () = stop.cancelled() => {}
            () = tokio::time::sleep(pause) => {}
        }
    }
}

/// Holds leases until `stop`, then abandons the current one. No new lease starts after `stop_acquiring`.
pub(super) async fn keep(
    mut client: RecordingClient,
    mut plan: LeaseGenerator,
    stop_acquiring: CancellationToken,
    stop: CancellationToken,
) {
    while !stop_acquiring.is_cancelled() {
        let lease = plan.lease();
        let Some(reg_rev) = client.register(&lease.key, lease.value, TTL_LEASE).await else {
            pause(BEAT_EVERY, &stop).await;
            continue;
        };
        let beats = if lease.ending == Ending::Kept { u64::MAX } else { lease.beats };
        if !beat(&mut client, &lease.key, reg_rev, beats, &stop).await {
            continue;
        }
        match lease.ending {
            Ending::Kept | Ending::Abandoned => {}
            Ending::Deregistered => drop(client.deregister(&lease.key, Some(reg_rev)).await),
            Ending::Replaced => {
                if let Some(next) = client.register(&lease.key, plan.again(), TTL_LEASE).await {
                    client.renew(&lease.key, reg_rev).await;
                    beat(&mut client, &lease.key, next, lease.beats, &stop).await;
                }
            }
        }
    }
}

/// Takes locks until `stop_acquiring`. A lock is an instance that is registered only if absent.
pub(super) async fn lock(
    mut client: RecordingClient,
    mut plan: LockGenerator,
    stop_acquiring: CancellationToken,
    stop: CancellationToken,
) {
    while !stop_acquiring.is_cancelled() {
        let claim = plan.claim();
        let Some(Entry(_, _, token, _)) = client.cas(&claim.key, None, claim.value, TTL_LEASE).await else {
            pause(BEAT_EVERY, &stop).await;
            continue;
        };
        if beat(&mut client, &claim.key, token, claim.beats, &stop).await && claim.gives_back {
            client.deregister(&claim.key, Some(token)).await;
        }
    }
}

/// Renews `beats` times, every [`BEAT_EVERY`] or immediately after a slower attempt. Returns `false` if the lease was
/// lost.
async fn beat(
    client: &mut RecordingClient,
    key: &str,
    reg_rev: u64,
    beats: u64,
    stop: &CancellationToken,
) -> bool {
    let mut every = tokio::time::interval(BEAT_EVERY);
    every.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    every.tick().await;
    for _ in 0..beats {
        tokio::select! {
            () = stop.cancelled() => return true,
            _ = every.tick() => {}
        }
        if client.renew(key, reg_rev).await == Some(false) {
            return false;
        }
    }
    true
}

async fn pause(time: Duration, stop: &CancellationToken) {
    tokio::select! {
        () = stop.cancelled() => {}
        () = tokio::time::sleep(time) => {}
    }
}
