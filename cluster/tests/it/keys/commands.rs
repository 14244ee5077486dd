//! `registryctl kv`.

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, BufReader};

use super::{client, ctl, one_node, run, run_with, soon};
use crate::support::with_cluster;

#[test]
fn values_keep_their_bytes_and_conditions_have_exit_codes() {
    with_cluster(one_node("kv_commands"), async |cluster| {
        client(cluster).await;
        let mut watch = ctl(cluster, "kv watch a/ -o json").spawn().unwrap();
        let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines();
        assert!(soon(lines.next_line()).await.unwrap().unwrap().contains("reset"));

        run_with(cluster, "kv put a/bytes -", b"\xff\0\r\n").await.ok();
        assert_eq!(run(cluster, "kv get a/bytes").await.ok(), b"\xff\0\r\n");
        let created = run(cluster, "kv put a/n -1 --cas 0 -o json").await.json();
        std::fs::write(cluster.dir().join("large"), vec![0; flux::VALUE_BYTES_MAX + 1]).unwrap();
        for (line, code, message) in [
            ("kv put a/n 2 --cas 0", 6, "revision"),
            ("kv put a/n 2 --lock l --fence 1", 6, "not held"),
            ("kv put a/n -", 2, "nothing was written"),
            ("kv put a/n @large", 2, "--file large"),
            ("kv put a/n --file large", 2, "512 KiB"),
            ("kv delete a/n --cas 1", 6, "revision"),
            ("kv delete --prefix", 2, ""),
            ("kv delete a/", 3, "does not exist"),
            ("kv delete a/", 3, "--prefix"),
            ("kv get /a/n", 3, "leading slash"),
            ("kv get a", 3, "does not exist"),
        ] {
            assert_eq!(run(cluster, line).await.ends(code, message), b"", "{line}");
        }
        assert_eq!(run(cluster, "kv get a/n --stale").await.ok(), b"-1");
        run(cluster, &format!("kv put a/n 2 --cas {}", created["mod_rev"])).await.ok();
        assert_eq!(run(cluster, "kv list a/b -o json").await.json()["entries"][0]["value_bytes"], 4);
        assert_eq!(run(cluster, "kv delete --prefix a/").await.ok(), b"deleted 2 keys\n");

        for expected in [
            json!(["put", "a/bytes", null]),
            json!(["put", "a/n", "-1"]),
            json!(["put", "a/n", "2"]),
            json!(["delete", "a/bytes", null]),
            json!(["delete", "a/n", null]),
        ] {
            let event: Value = soon(lines.next_line()).await.unwrap().unwrap().parse().unwrap();
            assert_eq!(json!([event["type"], event["key"], event["entry"]["value"]]), expected);
        }
    });
}

#[test]
fn import_checks_the_whole_file_and_export_returns_it() {
    with_cluster(one_node("kv_import"), async |cluster| {
        client(cluster).await;
        let record = |key: &str, value: &str| json!({ "key": key, "flags": u64::MAX, "value": value });
        for (bad, message) in [
            (record("z", "not base64"), "is not base64"),
            (record("", ""), "entry 2"),
            (json!(["z", 0, "prod"]), "expected an object"),
        ] {
            let file = json!([record("a", ""), bad]).to_string();
            run_with(cluster, "kv import", file.as_bytes()).await.ends(2, message);
        }
        std::fs::File::create(cluster.dir().join("sparse")).unwrap().set_len(3 << 30).unwrap();
        run(cluster, "kv import sparse").await.ends(2, "larger than the limit of 2 GiB");
        std::fs::remove_file(cluster.dir().join("sparse")).unwrap();
        assert_eq!(run(cluster, "kv export").await.json(), json!([]));

        // More operations and bytes than a transaction takes, and more than a page.
        let size = |nth: usize| if (130..134).contains(&nth) { 500_000 } else { nth * 4 };
        let file: Value =
            (0..140).map(|nth| record(&format!("é/{nth:03}/"), &"/".repeat(size(nth)))).collect();
        let imported =
            run_with(cluster, "kv import --timeout-s 30", format!("\u{feff}{file:#}").as_bytes()).await;
        assert_eq!(imported.ok(), b"imported 140 keys\n");
        assert!(run(cluster, "kv export").await.json() == file, "the export differs");

        let lock = client(cluster).await.lock("leader").ttl(std::time::Duration::from_secs(600)).value("new");
        let _held = lock.acquire().await.unwrap();
        run(cluster, "kv export leader").await.ends(0, "held as a lock");
        let file = json!([record("leader", "AAAA"), record("other", "")]).to_string();
        let imported = run_with(cluster, "kv import", file.as_bytes()).await;
        assert_eq!(imported.ends(0, r#"skipped "leader""#), b"imported 1 key\n");
        assert_eq!(run(cluster, "kv get leader").await.ok(), b"new");
    });
}

#[test]
fn deletion_of_a_prefix_names_its_keys_and_can_be_previewed() {
    with_cluster(one_node("kv_delete"), async |cluster| {
        client(cluster).await;
        let names =
            (0..11).map(|nth| format!("test/{nth:02}")).chain(["test2/a".to_owned(), "other".to_owned()]);
        let file = Value::from_iter(names.map(|key| json!({ "Key": key, "Value": null })));
        run(cluster, &format!("kv import {file}")).await.ok();

        run(cluster, "kv delete --prefix test").await.ends(2, "would also delete");
        run(cluster, "kv delete --prefix *").await.ends(2, "--all");
        let preview = run(cluster, "kv delete --prefix test* --dry-run").await;
        let listed = preview.ok();
        assert!(listed.starts_with(b"test/00\n") && listed.ends_with(b"test2/a\nwould delete 12 keys\n"));
        assert_eq!(run(cluster, "kv delete other --dry-run").await.ok(), b"other\nwould delete 1 key\n");
        run(cluster, "kv delete test --dry-run").await.ends(3, "does not exist");
        run(cluster, "kv delete other --cas 1 --dry-run").await.ends(6, "revision");
        assert_eq!(run(cluster, "kv delete --all --dry-run -o json").await.json()["deleted"], 13);

        let deleted = run(cluster, "kv delete --prefix test/").await;
        assert_eq!(deleted.ends(0, r#""test/09" and 1 more"#), b"deleted 11 keys\n");
        assert_eq!(run(cluster, "kv delete --all -o json").await.json()["keys"], json!(["other", "test2/a"]));
    });
}
