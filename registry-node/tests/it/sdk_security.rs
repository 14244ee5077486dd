//! The SDK against nodes with TLS and tokens: both protocols, rejected certificates, and files that change.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;

use flux::{
    Builder, Client, Code, Instance, ParticipantState, RegistrationState, Transport, View, Watch,
    WriteOptions,
};
use flux_tls::issue::Request;
use tokio::time::timeout;

use super::node::{Cluster, Node, TEST_TIMEOUT, until};
use super::pki::Pki;

pub const ROOT: &str = "root-secret-0123456789abcdef0123456789abcdef";

/// Nodes that require TLS and tokens.
pub struct Secured {
    pub cluster: Cluster,
    pub pki: Pki,
}

impl Secured {
    pub async fn start(count: usize) -> Secured {
        let secured = Secured::spawn(count, Pki::new(), &[]);
        for node in &secured.cluster.nodes {
            let client = Client::builder([https(node)]).ca_file(secured.pki.ca()).token(ROOT);
            until_ready(&client.build().expect("a client")).await;
        }
        secured
    }

    fn spawn(count: usize, pki: Pki, extra: &[String]) -> Secured {
        let root = pki.dir().join("root.token");
        fs::write(&root, ROOT).expect("a write");
        let root = [format!("--root-token-file={}", root.display())];
        let mut cluster = Cluster::prepare(count, |id| [&pki.flags(id), &root[..], extra].concat());
        cluster.nodes.iter_mut().for_each(Node::spawn);
        Secured { cluster, pki }
    }

    pub fn endpoints(&self) -> String {
        self.cluster.nodes.iter().map(https).collect::<Vec<_>>().join(",")
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.pki.dir().join(name)
    }

    /// Returns a builder with the CA and no token. Its calls would outlast the test if they waited for their timeout.
    pub fn builder(&self) -> Builder {
        Client::builder([self.endpoints()]).ca_file(self.pki.ca()).call_timeout(10 * TEST_TIMEOUT)
    }

    pub fn root(&self) -> Client {
        self.builder().token(ROOT).build().expect("a client")
    }

    async fn token(&self, name: &str, grants: &[&str]) -> String {
        self.root().create_token(name, grants.iter().copied(), None).await.expect("a token").value.secret
    }
}

pub fn https(node: &Node) -> String {
    node.rest.replace("http:", "https:")
}

async fn until_ready(client: &Client) {
    until("a ready node", async || client.status().await.is_ok_and(|status| status.value.ready)).await;
}

fn instance(service: &str) -> Instance {
    Instance::new(service, "127.0.0.1", 9).id(service).ttl(Duration::from_secs(600))
}

fn replace(path: &Path, contents: impl AsRef<[u8]>) {
    fs::write(path.with_extension("new"), contents).expect("a write");
    fs::rename(path.with_extension("new"), path).expect("a rename");
}

/// Asserts that a call fails before its timeout with an access error, and returns the message.
async fn denied<T>(code: Code, call: impl Future<Output = Result<T, flux::Error>>) -> String {
    let result = timeout(TEST_TIMEOUT, Box::pin(call)).await.expect("an error before the call's timeout");
    let error = result.map(drop).expect_err("no access");
    let facts = (error.code(), error.is_retryable(), error.had_no_effect());
    assert_eq!(facts, (code, false, true), "{error}");
    error.to_string()
}

/// Applies updates until the view has exactly the instances `ids`.
async fn until_view_is(watch: &mut Watch, view: &mut View, ids: &[&str]) {
    let follow = async {
        while !view.instances().values().map(|instance| instance.id.as_str()).eq(ids.iter().copied()) {
            view.apply(&watch.next().await);
        }
    };
    timeout(TEST_TIMEOUT, follow).await.unwrap_or_else(|_| panic!("expected {ids:?} in {view:?}"));
}

#[tokio::test]
async fn both_protocols_use_tls_and_report_denials_at_once() {
    let mut secured = Secured::start(3).await;
    let web = secured.token("web", &["register:web"]).await;
    let write = WriteOptions::default;
    for transport in [Transport::Grpc, Transport::Rest] {
        let build = |builder: Builder| builder.transport(transport).build().expect("a client");
        let client = build(secured.builder().token(&web));
        let record = client.put(&instance("web"), write()).await.expect("a granted write").value;
        assert!(client.heartbeat("web", record.reg_rev).await.expect("a heartbeat").value);
        until_view_is(&mut client.watch(Some("web")), &mut View::default(), &["web"]).await;
        assert_eq!(client.whoami().await.expect("an identity").value.name, "web");
        let history = client.history("web", 1).await.expect("a history").value;
        assert_eq!(history.changes[0].identity.as_deref(), Some("web"));

        let message = denied(Code::PermissionDenied, client.put(&instance("pay"), write())).await;
        assert!(message.contains("register:pay"), "{message}");
        denied(Code::PermissionDenied, client.backup()).await;
        denied(Code::Unauthenticated, build(secured.builder()).register(instance("web"))).await;
        let unknown = build(secured.builder().token("flux_wrong"));
        assert!(!denied(Code::Unauthenticated, unknown.list(None)).await.contains("flux_wrong"));

        let other_ca = Pki::new();
        let stranger = build(secured.builder().token(&web).ca_file(other_ca.ca()));
        let message = denied(Code::Certificate, stranger.list(None)).await;
        assert!(message.contains("not signed by a trusted CA"), "{message}");
        denied(Code::Certificate, stranger.pipeline().register(&instance("web"), write())).await;

        let root = build(secured.builder().token(ROOT));
        root.create_token("brief", ["read"], Some(Duration::from_secs(60))).await.expect("a token");
        let tokens = root.tokens().await.expect("the tokens").value;
        assert!(tokens[0].name == "brief" && tokens[0].expires_at_ms.is_some(), "{tokens:?}");
        assert!(root.revoke_token("brief").await.expect("a revocation").value);
    }

    let pipeline = secured.builder().token(&web).build().expect("a client").pipeline();
    denied(Code::PermissionDenied, pipeline.register(&instance("pay"), write())).await;
    pipeline.register(&instance("web"), write()).await.expect("a granted write");
    let anonymous = secured.builder().build().expect("a client").pipeline();
    denied(Code::Unauthenticated, anonymous.register(&instance("web"), write())).await;

    let plain = Client::builder([&secured.cluster.nodes[0].rest]).call_timeout(10 * TEST_TIMEOUT);
    let message = denied(Code::Certificate, plain.build().expect("a client").list(None)).await;
    assert!(message.contains("use https://"), "{message}");

    // A client that knows one node discovers the others, and reaches them over TLS.
    let first = https(&secured.cluster.nodes[0]).replace("https://", "");
    let client = Client::builder([first]).ca_file(secured.pki.ca()).token(&web).call_timeout(TEST_TIMEOUT);
    let client = client.build().expect("a client");
    client.get("web").await.expect("a read");
    secured.cluster.nodes[0].kill();
    assert_ne!(client.get("web").await.expect("a read from another node").node_id, 1);
}

#[tokio::test]
async fn client_certificate_and_ca_file_reload() {
    let (pki, other) = (Pki::new(), Pki::new());
    let (valid, foreign) = (pki.issue(&Request::new("alice")), other.issue(&Request::new("alice")));
    let flag = format!("--tls-client-ca={}", pki.ca().display());
    let secured = Secured::spawn(1, pki, &[flag]);
    let builder = || secured.builder().token(ROOT);
    until_ready(&builder().client_certificate(&valid.cert, &valid.key).build().expect("a client")).await;

    let clients = [Transport::Auto, Transport::Grpc, Transport::Rest].map(|transport| {
        let builder = builder().transport(transport).ca_file(other.ca());
        builder.client_certificate(&foreign.cert, &foreign.key).build().expect("a client")
    });
    let all_fail_with = async |text: &str| {
        for client in &clients {
            let message = denied(Code::Certificate, client.list(None)).await;
            assert!(message.contains(text), "{message}");
        }
    };
    let copy = |from: &Path, to: &Path| replace(to, fs::read(from).expect("a file"));
    all_fail_with("not signed by a trusted CA").await;
    copy(&secured.pki.ca(), &other.ca());
    all_fail_with("does not trust the CA").await;
    copy(&valid.key, &foreign.key);
    copy(&valid.cert, &foreign.cert);
    for client in &clients {
        client.list(None).await.expect("the new files are in use");
    }
    let message = denied(Code::Certificate, builder().build().expect("a client").list(None)).await;
    assert!(message.contains("requires a client certificate"), "{message}");
}

#[tokio::test]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
async fn own_drain_outlasts_an_access_error() {
    let secured = Secured::start(1).await;
    let file = secured.path("client.token");
    replace(&file, secured.token("first", &["register:web"]).await);
    let second = secured.token("second", &["register:web"]).await;
    let client = secured.builder().token_file(&file).build().expect("a client");
    let registration = client.register(instance("web")).await.expect("a lease");
    secured.root().revoke_token("first").await.expect("a revocation");
    let mut drain = Box::pin(registration.drain(TEST_TIMEOUT, |_| {}));
    timeout(flux::DRAIN_MIN * 2, &mut drain).await.expect_err("the drain is not confirmed yet");
    replace(&file, &second);
    assert!(drain.await.expect("a drain").is_confirmed());
}

#[tokio::test]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
async fn background_tasks_follow_the_token_file_and_log_a_denial_once() {
    let secured = Secured::start(1).await;
    let (root, file, log) = (secured.root(), secured.path("client.token"), secured.path("client.log"));
    // With only one dispatcher, `tracing` would let another test's thread disable a log statement for this one.
    let _second = tracing::Dispatch::new(tracing_subscriber::registry());
    let writer = Mutex::new(File::create(&log).expect("a file"));
    let _log = tracing::subscriber::set_default(tracing_subscriber::fmt().with_writer(writer).finish());
    let logged = |text: &str| fs::read_to_string(&log).expect("the log").matches(text).count();

    root.put(&instance("pay"), WriteOptions::default()).await.expect("a write");
    replace(&file, secured.token("first", &["register:web*", "balance:web"]).await);
    let client = secured.builder().token_file(&file).build().expect("a client");
    let rest = secured.builder().token_file(&file).transport(Transport::Rest).build().expect("a client");
    let registration = client.register(instance("web").ttl(Duration::from_secs(3))).await.expect("a lease");
    let (pipeline, participant) = (client.pipeline(), client.participate("lb", Some("web")));
    let renew = async || pipeline.heartbeat("web", 0).await;
    let mut watches = [client.watch(None), rest.watch(None)].map(|watch| (watch, View::default()));
    for (watch, view) in &mut watches {
        until_view_is(watch, view, &["web"]).await;
    }
    participant.joined().await;
    renew().await.expect("a heartbeat");

    // A rotation to a token that may read more.
    let second = secured.token("second", &["register:web*", "balance:web", "read:pay"]).await;
    replace(&file, format!("\u{feff}{second}\r\n"));
    for (watch, view) in &mut watches {
        until_view_is(watch, view, &["pay", "web"]).await;
    }
    root.revoke_token("first").await.expect("a revocation");
    renew().await.expect("a heartbeat with the new token");
    assert_eq!(logged("no access"), 0);

    // Each of the two watches, the registration and the participant is denied until the lease runs out.
    root.revoke_token("second").await.expect("a revocation");
    let is_lost = || matches!(*registration.state().borrow(), RegistrationState::Lost { .. });
    until("a lost lease", async || is_lost() && logged("no access") >= 4).await;
    assert_eq!(renew().await.expect_err("a revoked token").code(), Code::Unauthenticated);
    let error = watches[0].0.access_error().borrow().clone().expect("an access error");
    assert!(error.to_string().contains("client.token"), "{error}");

    replace(&file, secured.token("third", &["register:web*", "balance:web"]).await);
    renew().await.expect("the file is read again after the denial");
    until("all tasks to recover", async || !is_lost() && logged("is restored") == 4).await;
    for (watch, view) in &mut watches {
        until_view_is(watch, view, &["web"]).await;
    }
    let roster = root.participants().await.expect("the roster").value;
    assert!(roster.len() == 1 && roster[0].state == ParticipantState::Connected, "{roster:?}");
    assert_eq!((logged("no access"), logged(&second)), (4, 0));
}

#[tokio::test]
async fn plain_client_fails_over_among_members_that_advertise_https() {
    let pki = Pki::new();
    let mut cluster = Cluster::prepare(3, |id| [pki.flags(id), vec!["--tls-mode=prefer".into()]].concat());
    cluster.nodes.iter_mut().for_each(Node::spawn);
    cluster.wait_ready().await;
    let build = || Client::builder([&cluster.nodes[0].rest]).call_timeout(TEST_TIMEOUT);
    until("https members", async || {
        let members = build().build().expect("a client").members().await.expect("the members").value;
        members.iter().all(|member| member.rest.starts_with("https:"))
    })
    .await;
    let clients = [build(), build().ca_file(pki.ca()).token(ROOT)].map(|b| b.build().expect("a client"));
    for client in &clients {
        client.list(None).await.expect("a read");
    }
    cluster.nodes[0].kill();
    for client in &clients {
        assert_ne!(client.list(None).await.expect("a read from another node").node_id, 1);
    }
}

#[tokio::test]
async fn tls_client_does_not_follow_plain_members() {
    let pki = Pki::new();
    let mut cluster = Cluster::prepare(3, |id| [pki.flags(id), vec!["--tls-mode=allow".into()]].concat());
    cluster.nodes.iter_mut().for_each(Node::spawn);
    cluster.wait_ready().await;
    let follower = cluster.follower().await;
    let client = Client::builder([https(&cluster.nodes[follower])]).ca_file(pki.ca()).token(ROOT);
    let client = client.build().expect("a client");
    for _ in 0..3 {
        // Each response names the leader at an http:// URL.
        assert_eq!(client.list(None).await.expect("a read").node_id, follower as u64 + 1);
    }
    for member in client.members().await.expect("the members").value {
        assert!(member.rest.starts_with("http:"), "{member:?}");
        // Only a handshake can tell the two CAs apart.
        let other = Pki::new();
        let stranger = Client::builder([https(&cluster.nodes[follower])]).ca_file(other.ca()).build();
        let direct = stranger.expect("a client").for_member(&member, TEST_TIMEOUT).expect("an address");
        denied(Code::Certificate, direct.status()).await;
    }
}
