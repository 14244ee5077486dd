//! What `flux`, `flux::cli` and the backup format gained in commit 789f6c7. Only the tests are run.

use std::{
    collections::BTreeMap,
    fmt::Debug,
    fs::File,
    time::{Duration, Instant},
};

use flux::{
    Acquisition, Answer, Client, CopyReport, Deploy, DeployChange, DeployOptions, DeployRouting, Error,
    FailedCheck, Follower, KeyChange, KeyEntry, KeySelector, KeyUpdate, KeyWatch, Keys, Lock, LockGuard,
    OperationResult, Placement, RoutesChange, RoutesChanged, ServiceDeploys, ServiceSettings, SettingsChange,
    SettingsWatch, Transaction, TransactionOutcome,
};
use proto::{
    backup::{self, Part, Reader, SavedKey},
    registry::v1 as wire,
};
use serde::{Serialize, de::DeserializeOwned};

use super::{assert_commands_exist, send};

implement!([Sync]: Acquisition, KeyWatch, LockGuard);
implement!([Clone + Sync]: Keys, Lock, Transaction);
implement!([Clone + Sync + Eq]: FailedCheck, KeyChange, KeyEntry, KeySelector, KeyUpdate, OperationResult);
implement!([Clone + Sync + Eq + Default + Serialize + DeserializeOwned]: Placement);
implement!([Clone + Sync + PartialEq]: Part);

fields! {
    KeyEntry {
        key: String, value: Vec<u8>, value_bytes: usize, flags: u64, create_rev: u64, mod_rev: u64,
        session: Option<String>, fence: u64
    }
    KeyUpdate { cluster_id: String, revision: u64, reset: bool, changes: Vec<KeyChange> }
    KeyChange { revision: u64, key: String, entry: Option<KeyEntry> }
    OperationResult { entries: Vec<KeyEntry>, mod_rev: u64, deleted: u64 }
    FailedCheck { index: usize, message: String, current_revision: u64 }
    Placement {
        service: String, host: String, installed: bool, worker: bool, version: String, copies: u32, ready: u32,
        problem: String, unreported: bool
    }
    Deploy {
        restart: bool, unchanged: bool, workers: bool, stop_first: bool, standby: Duration, output: String,
        output_host: String
    }
    DeployRouting { allow_status_change: bool, stop_first: bool }
    ServiceDeploys { standby_version: String }
    ServiceSettings { standby_version: Option<String>, internal: bool, max_requests: u32 }
    RoutesChanged { skipped: Vec<String> }
    CopyReport { others: u32 }
}

const _: fn(&str) -> Result<(), Error> = flux::check_key;
const _: fn(&Follower) = Follower::give_up;
const _: fn(&SettingsWatch) -> &str = SettingsWatch::cluster_id;
const _: fn(SettingsChange, bool) -> SettingsChange = SettingsChange::internal;
const _: fn(SettingsChange, u32) -> SettingsChange = SettingsChange::max_requests;
const _: fn(RoutesChange) -> RoutesChange = RoutesChange::allow_public;
const _: fn(RoutesChange) -> RoutesChange = RoutesChange::add_removed;

#[expect(dead_code, reason = "it only has to compile")]
async fn keys(client: &Client) -> Result<(), Error> {
    let keys: Keys = client.keys().stale();
    let _: Answer<Option<KeyEntry>> = send(keys.get("key")).await?;
    let _: Answer<Vec<KeyEntry>> = send(keys.list("prefix/")).await?;
    let _: Answer<Vec<KeyEntry>> = send(keys.list_without_values("prefix/")).await?;
    let _: Answer<u64> = send(keys.put("key", "text")).await?;
    let _: Answer<Option<u64>> = send(keys.compare_and_set("key", 1_u64, vec![0_u8])).await?;
    let _: Answer<bool> = send(keys.delete("key")).await?;
    let _: Answer<u64> = send(keys.delete_prefix("prefix/")).await?;
    let _: Answer<u64> = send(keys.delete_all()).await?;

    let checks: Transaction = keys.transaction().check_revision("key", 1_u64).check_fence("lock", 1_u64);
    let reads = checks.get("key").list("prefix/");
    let puts = reads.put("a", "text").put_with_flags("b", "text", 1_u64).put_unless_held("c", "text", 1_u64);
    let answer: Answer<TransactionOutcome> = send(puts.delete("d").delete_prefix("e/").commit()).await?;
    let _: Result<Vec<OperationResult>, Vec<FailedCheck>> = answer.value;
    Ok(())
}

#[expect(dead_code, reason = "it only has to compile")]
async fn watches(keys: &Keys, copy: &mut BTreeMap<String, KeyEntry>) -> Result<(), Error> {
    let _: KeyWatch = keys.watch(KeySelector::key("key"));
    let mut watch: KeyWatch = keys.watch_after(KeySelector::prefix(String::new()), "cluster", 1_u64);
    let _: tokio::sync::watch::Receiver<Option<Error>> = watch.outage();
    let update: KeyUpdate = send(watch.next()).await?;
    let () = update.apply_to(copy);
    Ok(())
}

#[expect(dead_code, reason = "it only has to compile")]
async fn locks(client: &Client, time: Duration) -> Result<(), Error> {
    let lock: Lock = client.lock("lock").ttl(time).min_hold(time).value("text");
    let _: Acquisition = send(lock.acquire_until(tokio::time::sleep(time))).await?;
    match send(lock.try_acquire()).await? {
        Acquisition::Acquired(guard) => send(guard.release_now()).await?,
        Acquisition::Unavailable(reason) => drop::<String>(reason),
    }
    let guard: LockGuard = send(lock.acquire()).await?;
    let _: (u64, &str, bool, Instant) = (guard.fence(), guard.session(), guard.is_held(), guard.deadline());
    let _: Error = send(guard.in_doubt(time)).await;
    let _: Error = send(guard.lost()).await;
    send(guard.release()).await
}

#[expect(dead_code, reason = "it only has to compile")]
async fn restarts(client: &Client, time: Duration) -> Result<(), Error> {
    let options = DeployOptions::default().checks([String::new()]).allow_status_change();
    let _: Answer<DeployChange> =
        send(client.restart("web", options.standby(time).stop_first().queue())).await?;
    let _: Answer<Vec<Placement>> = send(client.placements(Some("web"))).await?;
    let _: Answer<bool> = send(client.remove_placement("web", "host")).await?;
    Ok(())
}

#[expect(dead_code, reason = "it only has to compile")]
fn backups(file: File, encoder: &mut backup::Encoder) -> Result<(), backup::Error> {
    let mut reader: Reader<File> = Reader::open(file)?;
    let _: &wire::BackupHead = reader.head();
    match reader.next_part()? {
        Some(Part::Instances(instances)) => drop::<Vec<wire::Instance>>(instances),
        Some(Part::Rows(table)) => {
            let _: Option<Vec<u8>> = encoder.rows(&table.table, &mut table.rows.into_iter());
        }
        None => {}
    }
    let _: (backup::Summary, backup::Extras) = reader.finish()?;

    let _: wire::TableRow = SavedKey::State { revision: 1_u64, lifetime_ms: 1_u32 }.to_row();
    let row = SavedKey::Entry { key: "key", flags: 1_u64, value: b"text" }.to_row();
    match SavedKey::read(&row) {
        Some(SavedKey::State { .. } | SavedKey::Entry { .. }) | None => Ok(()),
    }
}

#[test]
fn constants_keep_their_values() {
    assert_eq!((backup::VERSION_WITH_INTERNAL, backup::KEYS_TABLE), (5_u32, "keys"));
    assert_eq!((backup::SHARED_ROUTE, backup::REMOVED_ROUTE), (&b"shared "[..], "x\t"));
}

// A later release may accept more.
const _: () = assert!(flux::KEY_BYTES_MAX >= 1_024_usize && flux::VALUE_BYTES_MAX >= 512_usize << 10);

#[tokio::test]
async fn command_line_has_its_commands() {
    assert_commands_exist("kv lock restart logs upgrade backup recover reset exec prometheus").await;
}
