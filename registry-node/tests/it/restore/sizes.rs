//! Large backups.

use std::path::Path;

use flux::Client;
use flux::tables::{RowWrite, Table};
use proto::backup::{Encoder, Extras, PAYLOAD_BYTES_MAX, read};
use proto::registry::v1 as pb;
use serde_json::json;

use crate::ctl::ctl;
use crate::node::Cluster;

/// Returns a valid row whose key and value have `bytes` in all.
fn row(table: Table, number: usize, bytes: usize) -> pb::TableRow {
    let key = match table {
        Table::Routes => format!("s{:06}\t{number:032}", number / 10),
        Table::Deploys if !number.is_multiple_of(20) => format!("s{:06}\t{}", number / 20, number % 20),
        Table::Deploys => format!("s{:06}", number / 20),
        Table::Certificates => format!("name/h{number}.test/00000000"),
        Table::Hosts => format!("host/h{number}"),
        Table::Pauses => format!("s{number:06}"),
        Table::Jobs => format!("s{number:06}"),
        Table::Placements | Table::Orders => format!("s{:06}\th{}", number / 10, number % 10),
        Table::Claims => format!("x\t{number}"),
    };
    let value = |fill: String| match table {
        Table::Routes => {
            json!({ "match": { "host": format!("h{number}.test") }, "respond": { "body": fill, "status": 200 } })
        }
        Table::Deploys => {
            json!({ "current": "", "previous": fill, "latest": 0, "running": null, "has_candidate": false, "losers": [] })
        }
        Table::Hosts => json!({ "host": { "name": format!("h{number}"), "services": [fill] } }),
        Table::Pauses => json!({ "state": "stopped", "message": fill }),
        Table::Placements => json!({ "profile": { "installed": true }, "owner": fill }),
        Table::Jobs => json!({ "schedule": fill, "next_ms": 0, "covered_ms": 0, "runs": [] }),
        Table::Orders => json!({ "order": { "weight": 5 }, "run": 1, "fill": fill }),
        _ => json!({ "name": format!("h{number}.test"), "last_error": fill }),
    };
    let start = if table == Table::Deploys { "\u{2}" } else { "" };
    let room = bytes - key.len() - start.len() - value(String::new()).to_string().len();
    let mut row = pb::TableRow::default();
    (row.key, row.value) = (key, format!("{start}{}", value("x".repeat(room))).into_bytes());
    row
}

/// Writes a backup. Each table has a number of rows, and of bytes in all.
fn write(file: &str, tables: &[(Table, usize, usize)], instances: usize) {
    let mut extras = Extras::default();
    for &(table, rows, bytes) in tables {
        let mut saved = pb::BackupRows::default();
        (saved.table, saved.rows) =
            (table.to_string(), (0..rows).map(|at| row(table, at, bytes / rows)).collect());
        extras.tables.push(saved);
    }
    let (mut encoder, mut bytes) = Encoder::begin(&pb::BackupHead::default(), &extras);
    for number in 0..instances {
        let (id, service) = (format!("i{number:06}"), format!("s{:06}", number / 10));
        let url = "http://127.0.0.1:1".to_owned();
        let instance = pb::Instance { id, service, url, ttl_ms: 3_600_000, ..Default::default() };
        bytes.extend(encoder.record(instance).unwrap_or_default());
    }
    bytes.extend(encoder.finish());
    std::fs::write(file, bytes).expect("writable");
}

/// Restores a backup into an empty cluster, saves it again, and restores that into the same cluster.
async fn round_trip(dir: &Path, tables: &[(Table, usize, usize)], instances: usize) -> Cluster {
    let cluster = Cluster::start(1, &[]).await;
    let (node, file) = (&cluster.nodes[0].rest, &dir.join("backup").display().to_string());
    write(file, tables, instances);
    ctl(node, &["snapshot", "restore", file]).await.expect(0, "");
    ctl(node, &["snapshot", "save", "--force", file]).await.expect(0, "");
    for flags in [&["--keep"][..], &["--replace", "--yes"]] {
        let done = ctl(node, &[&["snapshot", "restore", file, "-o", "json"], flags].concat()).await;
        assert_eq!(done.expect(0, "").json()["skipped"], 0);
    }
    let (client, mut bytes) = (Client::connect([node]).expect("a client"), Vec::new());
    let mut chunks = client.backup().await.expect("a backup");
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk.expect("a chunk");
        assert!(chunk.len() <= PAYLOAD_BYTES_MAX, "{} bytes", chunk.len());
        bytes.extend_from_slice(&chunk);
    }
    let (summary, extras) = read(&bytes[..], drop).expect("an intact backup");
    assert_eq!((summary.records, extras.tables.len()), (instances as u64, tables.len()));
    for (saved, (table, rows, _)) in extras.tables.iter().zip(tables) {
        let read = client.read_table(*table, "").await.expect("a read").rows;
        assert_eq!((saved.rows.len(), read.len()), (*rows, *rows), "{table}");
    }
    cluster
}

#[tokio::test]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
async fn rows_above_4_mib_come_in_small_chunks() {
    let dir = tempfile::tempdir().expect("a directory");
    let tables = [(Table::Certificates, 250, 5 << 20), (Table::Orders, 3, 300), (Table::Jobs, 3, 300)];
    round_trip(dir.path(), &tables, 3).await;
}

#[tokio::test]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
async fn restore_that_does_not_fit_changes_nothing() {
    let (dir, cluster) = (tempfile::tempdir().expect("a directory"), Cluster::start(1, &[]).await);
    let (node, file) = (&cluster.nodes[0].rest, &dir.path().join("backup").display().to_string());
    let client = Client::connect([node]).expect("a client");
    client.write_rows(Table::Certificates, vec![RowWrite::put("own", "1")]).await.expect("a write");
    write(file, &[(Table::Certificates, Table::Certificates.limits().rows, 4 << 20)], 1);
    ctl(node, &["snapshot", "restore", file]).await.expect(6, "40001 records of certificates");
    assert_eq!(client.read_table(Table::Certificates, "").await.expect("a read").rows.len(), 1);
}

#[tokio::test]
#[ignore = "writes 220 MiB; `.ci/run --full` runs it"]
async fn every_table_at_its_limit() {
    let dir = tempfile::tempdir().expect("a directory");
    // The routes fill the claims.
    let tables = Table::ALL.into_iter().filter(|table| *table != Table::Claims);
    let tables: Vec<_> =
        tables.map(|table| (table, table.limits().rows, table.limits().total_bytes)).collect();
    let cluster = round_trip(dir.path(), &tables, 100_000).await;
    for command in ["routes", "deploys", "certs", "hosts", "services", "instances"] {
        let listed = ctl(&cluster.nodes[0].rest, &[command, "-o", "json"]).await;
        assert_eq!(listed.code, 0, "{command}: {}", listed.err);
    }
}
