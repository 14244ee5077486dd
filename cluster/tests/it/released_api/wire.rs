//! Uses the released gRPC clients and the backup format of `proto` directly.

use std::io;

use cluster::Options;
use proto::{
    backup::{self, Encoder, Summary},
    legacy::{self, service_registry_client::ServiceRegistryClient},
    registry::v1::{self as pb, admin_client::AdminClient, registry_client::RegistryClient},
};

use crate::support::{only_nodes, rest_urls, with_cluster};

#[test]
fn released_grpc_clients_work() {
    with_cluster(Options { nodes: 1, ..only_nodes("released_grpc") }, async |cluster| {
        let url = rest_urls(cluster).remove("node-1").expect("the cluster has one node");
        let mut original = ServiceRegistryClient::connect(url.clone()).await.expect("the node is running");
        let instance = Some(legacy::GrpcServiceInstance {
            id: "pay-1".into(),
            service_name: "pay".into(),
            host: "127.0.0.1".into(),
            port: 9,
            url: "http://127.0.0.1:9".into(),
            health_path: "/health".into(),
        });
        let registered = original.register_service(legacy::RegisterServiceRequest { instance }).await;
        assert!(registered.expect("the call succeeds").into_inner().success);

        let mut registry = RegistryClient::connect(url.clone()).await.expect("the node is running");
        let consistency = pb::Consistency::Linearizable.into();
        let request = pb::ListRequest { service: "pay".into(), consistency, min_revision: 0, at_revision: 0 };
        let pb::ListResponse { header, instances } =
            registry.list(request).await.expect("a list").into_inner();
        assert_eq!((instances.len(), instances[0].status()), (1, pb::instance::Status::Up));

        let mut admin = AdminClient::connect(url).await.expect("the node is running");
        let status = admin.status(pb::StatusRequest {}).await.expect("the call succeeds").into_inner();
        assert_eq!(status.node.map(|node| node.id), header.map(|header| header.node_id));
    });
}

#[test]
fn released_backup_api_works() {
    let written = pb::BackupHead { cluster_id: "ours".into(), ..pb::BackupHead::default() };
    let (mut encoder, mut file): (Encoder, Vec<u8>) = Encoder::begin(&written);
    let chunk: Option<Vec<u8>> = encoder.record(pb::Instance::default());
    let end: Vec<u8> = encoder.finish();
    file.extend(chunk.into_iter().flatten().chain(end));
    assert!(file.starts_with(backup::MAGIC));
    assert_eq!((backup::VERSION, backup::PAYLOAD_BYTES_MAX), (1_u32, 1_usize << 20));

    let read: Result<Summary, backup::Error> = backup::read(&file[..], |_: pb::Instance| ());
    let expected = Summary { head: written, records: 1_u64, bytes: file.len() as u64 };
    assert_eq!(read.expect("the backup is intact"), expected);
    let found: Result<(u64, String), io::Error> = match backup::read(&file[1..], drop).expect_err("no magic")
    {
        backup::Error::Damaged { offset, what } => Ok((offset, what)),
        backup::Error::Io(error) => Err(error),
    };
    assert!(matches!(found, Ok((0, _))), "{found:?}");
}
