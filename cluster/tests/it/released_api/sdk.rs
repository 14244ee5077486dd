//! Calls every released method of `flux` against a cluster. The type annotations are the released signatures.

use std::{collections::BTreeMap, io::Write, sync::Arc, time::Duration};

use cluster::Options;
use flux::{
    Answer, Backup, Builder, Client, Code, Error, EventKind, History, Instance, Member, NodeStatus, Pipeline,
    Registration, RegistrationState, Role, ServiceSummary, ShutdownOptions, Status, Transport, Update, View,
    Watch, WatchStatus, WriteOptions,
};
use hyper::body::Bytes;
use tokio::{sync::watch::Receiver, time::timeout};
use tokio_util::sync::CancellationToken;

use super::send;
use crate::support::{TIMEOUT, only_nodes, rest_urls, with_cluster};

#[track_caller]
fn value<T>(result: Result<Answer<T>, Error>) -> T {
    result.expect("the call succeeds").map(|value: T| value).value
}

fn instance(id: &str) -> Instance {
    Instance::new("pay", "127.0.0.1", 9).id(id).ttl(Duration::from_secs(600))
}

#[test]
fn released_sdk_program_works() {
    with_cluster(Options { nodes: 1, ..only_nodes("released_sdk") }, async |cluster| {
        let url = &rest_urls(cluster)["node-1"];
        for transport in [Transport::Grpc, Transport::Rest] {
            let builder: Builder =
                Client::builder([url]).call_timeout(TIMEOUT).name("program").transport(transport);
            let client: Result<Client, Error> = builder.metrics(&prometheus::Registry::new()).build();
            let client: Client = client.expect("the settings are valid").because("testing");
            records(&client, &format!("record-{transport}")).await;
            registration(&client).await;
            if transport == Transport::Grpc {
                pipeline(client.pipeline()).await;
            }
            administration(&client).await;
        }
        let client: Result<Client, Error> = Client::connect(vec![url.clone()]);
        backup(&client.expect("the URL is valid")).await;
        registryctl(url).await;
    });
}

async fn records(client: &Client, id: &str) {
    let options = WriteOptions { expected_revision: Some(0), by: "me".into(), why: String::new() };
    let stored = value::<Instance>(send(client.put(&instance(id), options.clone())).await);
    let conflict: Error = client.put(&instance(id), options).await.expect_err("the instance exists");
    let verdict: (Code, bool, bool) = (conflict.code(), conflict.is_retryable(), conflict.had_no_effect());
    assert_eq!(verdict, (Code::Precondition, false, true));

    assert!(value::<bool>(send(client.heartbeat(id, stored.reg_rev)).await));
    assert_eq!(value::<Instance>(send(client.get(id)).await), stored);
    let only = vec![stored.clone()];
    assert_eq!(value::<Vec<Instance>>(send(client.list(Some("pay"))).await), only);
    assert_eq!(value::<Vec<Instance>>(send(client.list_stale(Some("pay"))).await), only);
    let services = value::<Vec<ServiceSummary>>(send(client.services()).await);
    assert_eq!(services, [ServiceSummary { name: "pay".into(), instances: 1, up: 1 }]);

    let drained =
        value::<Instance>(send(client.set_status(id, Status::Draining, Some(stored.reg_rev))).await);
    assert_eq!(drained.status, Status::Draining);
    assert!(value::<bool>(send(client.deregister(id, Some(stored.reg_rev))).await));
    assert_eq!(value::<Vec<Instance>>(send(client.list_at(Some("pay"), stored.mod_rev)).await), only);
    let history = value::<History>(send(client.history(id, 10_u32)).await);
    assert_eq!(history.changes.len(), 3, "{history:?}");
    assert!(history.changes.iter().any(|change| change.kind == EventKind::Delete && change.why == "testing"));
}

/// Applies updates until the view has the instance `id` with `status`, or without a status until it lacks it.
async fn follow(watch: &mut Watch, view: &mut View, id: &str, status: Option<Status>) {
    loop {
        let instances: &BTreeMap<String, Arc<Instance>> = view.instances();
        if instances.get(id).map(|instance| instance.status) == status {
            return;
        }
        let update: Update = timeout(TIMEOUT, send(watch.next())).await.expect("an update arrives");
        let _changed: bool = view.apply(&update);
    }
}

async fn registration(client: &Client) {
    let (mut watch, mut view): (Watch, View) = (client.watch(Some("pay")), View::default());
    let registered: Result<Registration, Error> = send(client.register(instance("kept"))).await;
    let registration = registered.expect("the registration succeeds");
    let (own, reg_rev): (Arc<Instance>, u64) = (registration.instance(), registration.reg_rev());
    let state: Receiver<RegistrationState> = registration.state();
    assert_eq!(*state.borrow(), RegistrationState::Registered { reg_rev });
    follow(&mut watch, &mut view, &own.id, Some(Status::Up)).await;
    let status: Receiver<WatchStatus> = watch.status();
    assert!(status.borrow().connected && view.revision() >= reg_rev);

    let changed: Result<(), Error> = send(registration.set_status(Status::Maintenance)).await;
    changed.expect("the status changes");
    follow(&mut watch, &mut view, &own.id, Some(Status::Maintenance)).await;
    let stopped: Result<(), Error> =
        send(registration.shutdown(ShutdownOptions { drain: Duration::ZERO })).await;
    stopped.expect("the shutdown succeeds");
    follow(&mut watch, &mut view, &own.id, None).await;

    let () = client.register(instance("abandoned")).await.expect("the registration succeeds").abandon();
    client.deregister("abandoned", None).await.expect("the call succeeds");
}

async fn pipeline(pipeline: Pipeline) {
    let stored =
        value::<Instance>(send(pipeline.register(&instance("piped"), WriteOptions::default())).await);
    assert!(value::<bool>(send(pipeline.heartbeat("piped", stored.reg_rev)).await));
    let drained =
        value::<Instance>(send(pipeline.set_status("piped", Status::Draining, Some(stored.reg_rev))).await);
    assert_eq!(drained.status, Status::Draining);
    assert!(value::<bool>(send(pipeline.deregister("piped", Some(stored.reg_rev))).await));
}

async fn administration(client: &Client) {
    let status = value::<NodeStatus>(send(client.status()).await);
    assert!(status.ready && status.role == Role::Leader, "{status:?}");
    let members = value::<Vec<Member>>(send(client.members()).await);
    assert_eq!(value::<Vec<Member>>(send(client.add_learner(&members[0])).await), members);
    let promoted: Result<Answer<Vec<Member>>, Error> = send(client.promote(9_u64)).await;
    let removed: Result<Answer<Vec<Member>>, Error> = send(client.remove_member(members[0].id)).await;
    let transferred: Result<Answer<()>, Error> = send(client.transfer_leadership(Some(9_u64))).await;
    for refused in [promoted.err(), removed.err(), transferred.err()] {
        assert_eq!(refused.map(|error| error.code()), Some(Code::Precondition));
    }
    assert!(value::<u64>(send(client.take_snapshot()).await) >= status.applied_index);
    assert_eq!(value::<u64>(send(client.release_leases()).await), 0);
}

async fn backup(client: &Client) {
    client.put(&instance("saved"), WriteOptions::default()).await.expect("the write succeeds");
    let backup: Result<Backup, Error> = send(client.backup()).await;
    let (mut backup, mut file) = (backup.expect("the backup starts"), Vec::new());
    while let Some::<Result<Bytes, Error>>(chunk) = send(backup.next()).await {
        file.extend_from_slice(&chunk.expect("the backup continues"));
    }
    let mut ids = Vec::new();
    proto::backup::read(&file[..], |instance| ids.push(instance.id)).expect("the backup is intact");
    assert_eq!(ids, ["saved"]);
}

async fn registryctl(url: &str) {
    let (mut out, mut err) = (Vec::new(), Vec::new());
    let streams: (&mut dyn Write, &mut dyn Write) = (&mut out, &mut err);
    let args = ["registryctl", "--endpoints", url, "instances"];
    let code: u8 = flux::cli::run::<&str>(args, streams.0, streams.1, CancellationToken::new()).await;
    assert_eq!(code, 0, "{}", String::from_utf8_lossy(&err));
    assert!(String::from_utf8_lossy(&out).contains("saved"));
}
