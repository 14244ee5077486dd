//! Tables through the SDK: writes, the feed, reports and barriers. The tests play the balancers.

use std::collections::BTreeMap;
use std::time::Duration;

use flux::tables::{Problem, ProblemKind, RowWrite, Table};
use flux::{Client, Code, Transport};
use tokio::time::timeout;

use super::node::{Cluster, TEST_TIMEOUT, until};

const TABLE: Table = Table::Certificates;

#[tokio::test]
async fn follower_gets_whole_revisions_across_pages_and_a_leader_change() {
    let mut cluster = Cluster::start(3, &[]).await;
    let client = |transport| {
        let builder = Client::builder(cluster.running()).transport(transport).call_timeout(TEST_TIMEOUT);
        builder.build().expect("a client")
    };
    let clients = [Transport::Grpc, Transport::Rest].map(client);
    // These need two pages.
    for number in 0..16 {
        let write = RowWrite::put(format!("row/{number}"), vec![0xff; 20 << 10]).expecting(0);
        clients[number % 2].write_rows(TABLE, vec![write]).await.expect("a write");
    }
    let taken = vec![RowWrite::put("other", "x"), RowWrite::put("row/0", "x").expecting(0)];
    let error = clients[1].write_rows(TABLE, taken).await.expect_err("the row exists");
    assert!(error.code() == Code::Precondition && error.to_string().contains("row/0"), "{error}");

    let mut watches = clients.each_ref().map(|client| client.watch_table(TABLE, "row/"));
    for watch in &mut watches {
        let first = timeout(TEST_TIMEOUT, watch.next()).await.expect("an update");
        assert_eq!((first.reset, first.rows.len(), first.position.revision), (true, 16, 16));
    }
    let leader = cluster.leader().await;
    cluster.nodes[leader].kill();
    let writes = vec![RowWrite::delete("row/1"), RowWrite::put("row/2", "new"), RowWrite::put("other", "x")];
    let written = clients[0].write_rows(TABLE, writes).await.expect("a write");
    assert_eq!((written.revision, written.mod_revs), (19, vec![0, 18, 19]));
    for watch in &mut watches {
        let update = timeout(TEST_TIMEOUT, watch.next()).await.expect("an update");
        let values =
            update.rows.iter().map(|(key, row)| (key.as_str(), row.as_ref().map(|row| &row.value[..])));
        let expected = BTreeMap::from([("row/1", None), ("row/2", Some(&b"new"[..]))]);
        assert_eq!((update.reset, values.collect()), (false, expected));
    }
}

#[tokio::test]
async fn barrier_waits_for_reports_and_names_who_cannot_confirm() {
    let mut cluster = Cluster::start(3, &[]).await;
    let follower = cluster.follower().await;
    let client = Client::connect([&cluster.nodes[follower].rest]).expect("a client");
    let revision =
        client.write_rows(TABLE, vec![RowWrite::put("a.com", "1")]).await.expect("a write").revision;
    let barrier = || client.table_barrier(TABLE, revision).key("a.com");
    let until_shown = async |text: &str| {
        let shown =
            async || barrier().deadline(Duration::ZERO).wait().await.is_ok_and(|it| it.to_string() == text);
        until(text, shown).await;
    };

    let (balancer, _channel) = (client.participate("new", None), client.participate("sdk", Some("web")));
    balancer.report(|report| {
        report.follow_table(TABLE);
    });
    until_shown("waiting for new (serves revision 0 of the certificates, not yet 1)").await;
    let waiting = tokio::spawn(barrier().wait());
    let position = client.read_table(TABLE, "").await.expect("a read").position;
    balancer.report(|report| report.set_table_position(&position));
    assert_eq!(waiting.await.expect("no panic").expect("an outcome").to_string(), "confirmed by 1 balancer");

    let problem = Problem { kind: ProblemKind::Failed, reason: "wrong key".to_owned() };
    balancer.report(|report| report.set_problem(TABLE, "a.com", Some(problem)));
    until_shown("failed at new (wrong key)").await;
    let reports = client.reports(Some(TABLE), "a.").await.expect("a list");
    assert_eq!((&*reports[0].problems[0].reason, reports[0].tables[0].revision), ("wrong key", 1));
}
