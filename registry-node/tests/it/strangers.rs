//! A client whose list of addresses includes a node of another cluster.

use std::time::Duration;

use flux::{Client, Code, Instance, Transport, Update};
use tokio::time::timeout;

use super::node::{Cluster, TEST_TIMEOUT, until};
use super::offline::registry_node;
use super::wire::call;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_ignores_a_stranger_and_follows_the_recovery_of_its_own_cluster() {
    for transport in [Transport::Grpc, Transport::Rest] {
        let (mut own, other) = (Cluster::start(1, &[]).await, Cluster::start(1, &[]).await);
        let (own, other) = (&mut own.nodes[0], &other.nodes[0]);
        let builder = Client::builder([own.rest.clone(), other.rest.clone()]).transport(transport);
        let client = builder.call_timeout(Duration::from_secs(1)).build().expect("a client");
        let home = until("the node responds", async || client.members().await).await.cluster_id;
        let mut watch = client.watch(None);
        let _registration =
            client.register(Instance::new("web", "127.0.0.1", 1)).await.expect("a registration");

        own.kill();
        let refused = client.keys().put("key", "value").await.expect_err("only the stranger runs");
        assert!(matches!(refused.code(), Code::Unavailable | Code::Timeout), "{refused}");

        let recovered = registry_node(&["recover", own.dir().to_str().expect("a plain path"), "--yes"]);
        assert!(recovered.status.success(), "{recovered:?}");
        own.spawn();
        own.wait_ready().await;
        let follow =
            async { while !matches!(watch.next().await, Update::Reset { revision: 1_000_000_000.., .. }) {} };
        timeout(TEST_TIMEOUT, follow).await.expect("the watch follows the recovery");
        let members = until("the node responds", async || client.members().await).await;
        assert!(members.cluster_id != home && members.value[0].rest == own.rest, "{members:?}");
        let keys =
            Client::connect([other.rest.clone()]).expect("a client").keys().list("").await.expect("a list");
        let status = call("GET", &format!("{}/v1/status", other.rest), "").await.json();
        assert!(keys.value.is_empty() && status["header"]["revision"].is_null(), "{keys:?} {status}");
    }
}
