//! The table workload: writers that move a counter from row to row with compare-and-set, and a follower of the table.
//!
//! It checks the invariant T1: each revision that a reader gets has exactly one counter, no number is written twice, and a
//! follower's counter never goes back.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, atomic::AtomicBool},
    time::Duration,
};

use registry_catalog::{
    Origin,
    tables::{Change, RowWrite, Table},
};
use registry_core::registry::{Caller, Registry, RowsPage, RowsRequest};
use tokio::time::sleep;

use crate::{actor::Actor, cluster::Cluster, trace::Trace};

/// One in this many seeds runs the workload. They are not the seeds of the deploy and check workloads.
const EVERY: u64 = 5;

/// Starts the workload if `seed` has one. It runs until `stop` is set.
pub fn start(seed: u64, cluster: &Cluster, trace: &Trace, stop: &Arc<AtomicBool>) {
    if seed % EVERY != 2 {
        return;
    }
    let (mut actor, written) = (Actor::new(800, seed, cluster, trace, stop), Arc::default());
    for number in [801, 802] {
        tokio::spawn(write(actor.fork(number), Arc::clone(&written)));
    }
    tokio::spawn(follow(actor));
}

async fn read(actor: &mut Actor, cursor: &str, wait: Duration) -> Option<RowsPage> {
    let request = RowsRequest {
        table: Table::Certificates,
        prefix: String::new(),
        cursor: cursor.into(),
        wait,
        with_deleted: false,
        history: String::new(),
    };
    let read = async |registry: Registry| registry.read_rows(request, None).await;
    Some(actor.call("read rows", wait, read).await?.value)
}

/// The key of a row is its number.
fn number(key: &str) -> u64 {
    key.parse().expect("only this workload writes the table")
}

async fn write(mut actor: Actor, written: Arc<Mutex<BTreeSet<u64>>>) {
    for seq in 1.. {
        sleep(actor.up_to_ms(200)).await;
        if actor.stopped() {
            return;
        }
        let newest = written.lock().expect("no panic").last().copied().unwrap_or(0);
        let Some(page) = read(&mut actor, "", Duration::ZERO).await else { continue };
        let (current, mut writes) = match &page.changes[..] {
            // The first row stays, so that the counter cannot start twice.
            [] => (0, vec![RowWrite::put("0", []).expecting(0)]),
            [_, row] => (number(&row.key), vec![RowWrite::delete(row.key.clone()).expecting(row.revision)]),
            rows => return actor.checker().violated(format!("T1: a read has the rows {rows:?}")),
        };
        if current < newest {
            actor.checker().violated(format!("T1: a read has {current} after {newest} was acknowledged"));
        }
        writes.push(RowWrite::put((current + 1).to_string(), []));
        let origin = Some(Origin { client: format!("rows-{}", actor.number).into(), seq });
        let caller = Caller { origin, repeats: true, ..Caller::default() };
        let write =
            async |registry: Registry| registry.write_own_rows(Table::Certificates, writes, caller).await;
        if actor.call("write rows", Duration::ZERO, write).await.is_some()
            && !written.lock().expect("no panic").insert(current + 1)
        {
            actor.checker().violated(format!("T1: two writers moved the counter from {current}"));
        }
    }
}

async fn follow(mut actor: Actor) {
    let (mut rows, mut cursor, mut newest) = (BTreeMap::new(), String::new(), 0);
    while !actor.stopped() {
        sleep(actor.up_to_ms(300)).await;
        let Some(page) = read(&mut actor, &cursor, Duration::from_millis(200)).await else { continue };
        if page.reset {
            rows.clear();
        }
        for Change { key, value, .. } in page.changes {
            match value {
                Some(value) => rows.insert(number(&key), value),
                None => rows.remove(&number(&key)),
            };
        }
        match rows.keys().copied().collect::<Vec<_>>()[..] {
            [] if newest == 0 => {}
            [0, current] if current >= newest => newest = current,
            ref keys => {
                actor.checker().violated(format!("T1: after {newest}, a follower has the rows {keys:?}"))
            }
        }
        cursor = page.cursor;
    }
}
