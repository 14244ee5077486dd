//! Large catalogs: paging, compression and the size of a scrape.

use std::io::Read;

use flate2::read::GzDecoder;
use prost::Message;
use proto::registry::v1 as pb;
use proto::registry::v1::admin_client::AdminClient;
use proto::registry::v1::catalog_client::CatalogClient;
use proto::registry::v1::registry_client::RegistryClient;
use serde_json::{Value, json};
use tonic::codec::CompressionEncoding::Gzip;

use super::node::Cluster;
use super::wire::{call, call_with_headers};

/// Registers the instances `i-000` and up, each with `padding` bytes of metadata. Even ones belong to `even`.
async fn fill(node: &str, count: usize, padding: usize) {
    let mut admin =
        AdminClient::connect(node.to_owned()).await.expect("the node should accept the connection");
    let instance = |number: usize| pb::Instance {
        id: format!("i-{number:03}"),
        service: ["even", "odd"][number % 2].to_owned(),
        url: "http://127.0.0.1:1".to_owned(),
        ttl_ms: 600_000,
        metadata: [("padding".to_owned(), "x".repeat(padding))].into(),
        ..Default::default()
    };
    for instances in (0..count).map(instance).collect::<Vec<_>>().chunks(50) {
        let request = pb::RestoreRequest {
            instances: instances.to_vec(),
            mode: pb::restore_request::Mode::Keep.into(),
        };
        admin.restore(request).await.expect("restored");
    }
}

fn gunzip(bytes: &[u8]) -> Vec<u8> {
    let mut plain = Vec::new();
    GzDecoder::new(bytes).read_to_end(&mut plain).expect("valid gzip");
    plain
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pages_show_one_revision_on_any_node_while_the_catalog_changes() {
    let cluster = Cluster::start(2, &[]).await;
    let first = &cluster.nodes[0].rest;
    fill(first, 40, 0).await;
    let mut rng = fastrand::Rng::with_seed(1);
    for path in ["instances?", "services/even?", "instances?service=odd&"] {
        let whole = call("GET", &format!("{first}/v1/{path}"), "").await.json();
        assert_eq!(whole.get("nextPageToken"), None);
        let (mut listed, mut token) = (Vec::new(), String::new());
        for node in cluster.nodes.iter().cycle().take(100) {
            let page =
                call("GET", &format!("{}/v1/{path}pageSize=4&pageToken={token}", node.rest), "").await.json();
            assert_eq!(page["header"]["revision"], whole["header"]["revision"], "{page}");
            let instances = page["instances"].as_array().expect("no page is empty");
            listed.extend(instances.iter().cloned());
            let Some(next) = page["nextPageToken"].as_str() else { break };
            assert_eq!(instances.len(), 4);
            token = next.to_owned();
            for _ in 0..4 {
                let url =
                    format!("{first}/v1/instances/i-{:03}{}", rng.usize(..40), ["", "a"][rng.usize(..2)]);
                let service = ["even", "odd"][rng.usize(..2)];
                let body =
                    json!({ "service": service, "url": "http://127.0.0.1:2", "ttlMs": 600_000 }).to_string();
                let changed = if rng.u8(..3) == 0 {
                    call("DELETE", &url, "").await
                } else {
                    call("PUT", &url, &body).await
                };
                assert!(changed.status < 300, "{changed:?}");
            }
        }
        assert_eq!(Value::from(listed), whole["instances"], "{path}");
        for query in [
            format!("instances?page_token={}", &token[1..]),
            format!("instances?page_token={token}&service=other"),
            format!("{path}page_token={token}&at=1"),
        ] {
            let refused = call("GET", &format!("{first}/v1/{query}"), "").await;
            assert!(
                refused.status == 400 && refused.json()["detail"].to_string().contains("page_token"),
                "{refused:?}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grpc_pages_fit_the_default_message_limit() {
    let cluster = Cluster::start(1, &[]).await;
    let node = &cluster.nodes[0].grpc;
    fill(node, 300, 16_000).await;
    let mut registry =
        RegistryClient::connect(node.clone()).await.expect("the node should accept the connection");
    registry.list(pb::ListRequest::default()).await.expect_err("the whole list exceeds 4 MiB");
    let mut catalog =
        CatalogClient::connect(node.clone()).await.expect("the node should accept the connection");
    let first =
        catalog.list_instances(pb::ListInstancesRequest::default()).await.expect("a page").into_inner();
    let request = pb::ListInstancesRequest { page_token: first.next_page_token, ..Default::default() };
    let second = catalog.list_instances(request).await.expect("a page").into_inner();
    assert_eq!(second.next_page_token, "");
    let ids = first.instances.iter().chain(&second.instances).map(|instance| instance.id.clone());
    assert!(ids.eq((0..300).map(|number| format!("i-{number:03}"))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_responses_are_compressed_for_clients_that_accept_gzip() {
    let cluster = Cluster::start(1, &[]).await;
    let node = &cluster.nodes[0].rest;
    fill(node, 100, 1_000).await;
    let get = async |path: &str, accept: &str, http2| {
        call_with_headers("GET", &format!("{node}/{path}"), &[("accept-encoding", accept)], b"", http2).await
    };
    for path in ["v1/instances", "v1/instances?pageSize=100", "v1/watch", "api/v1/services", "metrics"] {
        for (accept, http2) in [("gzip", false), ("br, GZIP;q=0.5", true), ("*", false)] {
            let reply = get(path, accept, http2).await;
            assert_eq!(
                (reply.header("content-encoding"), reply.header("vary")),
                ("gzip", "accept-encoding"),
                "{path}"
            );
            let plain = String::from_utf8(gunzip(&reply.body)).expect("text");
            assert!(plain.contains("i-099") && reply.body.len() < plain.len() / 2, "{path}");
            assert!(path == "metrics" || serde_json::from_str::<Value>(&plain).is_ok(), "{path}");
        }
        for accept in ["", "br", "gzip;q=0, *"] {
            assert_eq!(get(path, accept, false).await.header("content-encoding"), "", "{path} {accept}");
        }
    }
    assert_eq!(get("v1/services", "gzip", false).await.header("content-encoding"), "");

    let headers = [("content-type", "application/grpc"), ("grpc-accept-encoding", "identity,gzip")];
    let list =
        call_with_headers("POST", &format!("{node}/registry.v1.Registry/List"), &headers, &[0; 5], true)
            .await;
    assert_eq!((list.header("grpc-status"), list.header("grpc-encoding"), list.body[0]), ("0", "gzip", 1));
    assert_eq!(pb::ListResponse::decode(&gunzip(&list.body[5..])[..]).expect("a list").instances.len(), 100);

    let client = RegistryClient::connect(node.clone()).await.expect("the node should accept the connection");
    let mut client = client.send_compressed(Gzip).accept_compressed(Gzip);
    assert_eq!(
        client.list(pb::ListRequest::default()).await.expect("a list").into_inner().instances.len(),
        100
    );
    let small = client.list_services(pb::ListServicesRequest::default()).await.expect("a list");
    assert!(small.metadata().get("grpc-encoding").is_none() && small.get_ref().services.len() == 2);
    let invalid = client.list(pb::ListRequest { consistency: 9, ..Default::default() }).await;
    assert_eq!(invalid.expect_err("no such consistency").code(), tonic::Code::InvalidArgument);
    let open = pb::WatchRequest { kind: Some(pb::watch_request::Kind::Open(pb::WatchOpen::default())) };
    let mut watch = client.watch(tokio_stream::iter([open])).await.expect("a watch").into_inner();
    assert!(watch.message().await.expect("a reset").is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn series_per_instance_can_be_turned_off() {
    let cluster = Cluster::start(1, &["--no-instance-metrics"]).await;
    let node = &cluster.nodes[0].rest;
    fill(node, 3, 0).await;
    let scrape = call("GET", &format!("{node}/metrics"), "").await;
    let text = String::from_utf8_lossy(&scrape.body);
    assert!(
        text.contains("\nservice_registry_registered_services 3\n") && !text.contains("instance_alive"),
        "{text}"
    );
}
