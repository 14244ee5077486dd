//! Runs the `registryctl` binary and checks its output and exit codes.

use std::process::Stdio;

use expect_test::{Expect, expect};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

use crate::fake::{Catalog, Node};
use crate::within_deadline;

pub fn registryctl(args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_registryctl"));
    command
        .args(args)
        .env_remove("REGISTRY_ENDPOINTS")
        .env_remove("REGISTRY_URL")
        .stdin(Stdio::null())
        .kill_on_drop(true);
    command
}

/// Runs the command. Returns its exit code, stdout and stderr.
pub async fn run(mut command: Command) -> (i32, String, String) {
    let output = within_deadline("registryctl to exit", command.output()).await.expect("registryctl starts");
    let [out, err] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text).into_owned());
    (output.status.code().unwrap_or(-1), out, err)
}

/// Compares the exit code, stdout and stderr (prefixed with `|`) with `want`. The node's port is replaced by `PORT`.
async fn check(command: Command, port: u16, want: Expect) {
    let (code, out, err) = run(command).await;
    let err: String = err.lines().map(|line| format!("| {line}\n")).collect();
    want.assert_eq(&format!("exit {code}\n{out}{err}").replace(&port.to_string(), "PORT"));
}

#[tokio::test]
async fn results_go_to_stdout_with_exit_code_0() {
    let catalog = Catalog::new("c1");
    let node = Node::start(&catalog).await;
    catalog.put("pay-1");
    let (url, port) = (node.url(), node.address.port());
    check(
        registryctl(&["--endpoints", &url, "services"]),
        port,
        expect![[r#"
            exit 0
            SERVICE  INSTANCES  UP  STATE
            pay      1          1   unknown
            | registryctl: the states are unknown: the fake registry lacks this call
        "#]],
    )
    .await;
    check(
        registryctl(&["instances", "pay", "--endpoints", &url]),
        port,
        expect![[r#"
        exit 0
        ID     SERVICE  STATUS  URL  WEIGHT  ZONE  VERSION
        pay-1  pay      up      -    100     -     -
    "#]],
    )
    .await;
    check(
        registryctl(&["services", "-o", "json", "--endpoints", &url]),
        port,
        expect![[r#"
            exit 0
            {"revision":1,"services":[{"instances":1,"name":"pay","problems":[],"state":"unknown","up":1}]}
            | registryctl: the states are unknown: the fake registry lacks this call
        "#]],
    )
    .await;
    let mut from_env = registryctl(&["services", "-o", "json"]);
    from_env.env("REGISTRY_ENDPOINTS", format!("http://127.0.0.1:1,{url}"));
    check(
        from_env,
        port,
        expect![[r#"
            exit 0
            {"revision":1,"services":[{"instances":1,"name":"pay","problems":[],"state":"unknown","up":1}]}
            | registryctl: the states are unknown: the fake registry lacks this call
        "#]],
    )
    .await;
}

#[tokio::test]
async fn errors_give_the_cause_and_a_hint() {
    let catalog = Catalog::new("c1");
    let node = Node::start(&catalog).await;
    let (url, port) = (node.url(), node.address.port());
    check(
        registryctl(&["--endpoints", &url, "instances", "nope"]),
        port,
        expect![[r#"
        exit 3
        | registryctl: no instance of service "nope" is registered
        | list the registered services with `registryctl services`
    "#]],
    )
    .await;
    check(
        registryctl(&["--endpoints", "http://127.0.0.1:1", "--timeout-s", "1", "services"]),
        port,
        expect![[r#"
            exit 4
            | registryctl: cannot list services: no node could serve the request within 1s: http://127.0.0.1:1: Connection refused (os error 111)
            | check that the registry is running at http://127.0.0.1:1 and that a majority of its nodes is up, or set --endpoints or REGISTRY_ENDPOINTS; each node reports its health at /readyz?verbose
        "#]],
    )
    .await;
    check(
        registryctl(&["--endpoints", "ftp://x", "services"]),
        port,
        expect![[r#"
        exit 2
        | registryctl: invalid --endpoints: "ftp://x" is not a valid endpoint: only http:// and https:// are supported
        | try `registryctl --help`
    "#]],
    )
    .await;
    check(
        registryctl(&["instances", "-o", "yaml"]),
        port,
        expect![[r#"
        exit 2
        | error: invalid value 'yaml' for '--output <FORMAT>'
        |   [possible values: table, json]
        | 
        | For more information, try '--help'.
    "#]],
    )
    .await;
}

/// The protocol treats empty and zero values as "all" or "default", which an unset shell variable must not select.
#[tokio::test]
async fn empty_and_zero_arguments_are_rejected() {
    let wrong: [(&[&str], &str); 4] = [
        (&["instances", ""], "a value is required"),
        (&["watch", ""], "a value is required"),
        (&["register", "web", "--host", "h", "--port", "0"], "0 is not in 1.."),
        (&["register", "web", "--host", "h", "--port", "1", "--ttl", "0s"], "the instance has no ttl"),
    ];
    for (args, why) in wrong {
        let (code, _, stderr) = run(registryctl(args)).await;
        assert!(code == 2 && stderr.contains(why), "{args:?}: {stderr}");
    }
}

#[tokio::test]
async fn ipv6_host_is_bracketed_only_in_the_url() {
    let catalog = Catalog::new("c1");
    let url = Node::start(&catalog).await.url();
    let places: [&[&str]; 2] = [&["--host", "::1", "--port", "80"], &["--url", "http://[::1]:80"]];
    for place in places {
        let mut command = registryctl(&["--endpoints", &url, "-o", "json", "register", "web"]);
        command.args(place);
        let (_, record, _) = run(command).await;
        for part in [r#""host":"::1""#, r#""id":"web-::1-80""#, r#""url":"http://[::1]:80""#] {
            assert!(record.contains(part), "{place:?}: {part} is missing in {record:?}");
        }
    }
}

/// One node's name may equal another node's id.
#[tokio::test]
async fn node_ids_take_precedence_over_names() {
    let catalog = Catalog::new("c1");
    let node = Node::start(&catalog).await;
    let member =
        |id: u64, name: &str| proto::registry::v1::Member { id, name: name.to_owned(), ..Default::default() };
    node.set(|settings| settings.members = vec![member(1, "3"), member(3, "1")]);
    let (_, _, stderr) = run(registryctl(&["--endpoints", &node.url(), "cluster", "promote", "3"])).await;
    assert!(stderr.contains("cannot promote node 3"), "{stderr}");
}

#[tokio::test]
async fn cluster_status_exits_with_4_without_a_leader() {
    let catalog = Catalog::new("c1");
    let node = Node::start(&catalog).await;
    let me = proto::registry::v1::Member {
        id: 1,
        name: "node-1".into(),
        grpc: node.url(),
        rest: node.url(),
        ..Default::default()
    };
    node.set(|settings| settings.members = vec![me.clone()]);
    let (url, port) = (node.url(), node.address.port());
    check(registryctl(&["--endpoints", &url, "cluster", "status"]), port, expect![[r#"
        exit 4
        NAME    ID  ROLE      TERM  REVISION  APPLIED  REST                    STATE
        node-1  1   follower  0     0         0        http://127.0.0.1:PORT  ready
        | registryctl: the cluster has no leader and cannot accept writes
        | retry in two seconds, in case an election is in progress. If the error persists, a majority of the nodes is down; start them
    "#]]).await;
    node.set(|settings| settings.leader = Some(me));
    check(
        registryctl(&["--endpoints", &url, "cluster", "status"]),
        port,
        expect![[r#"
        exit 0
        NAME    ID  ROLE    TERM  REVISION  APPLIED  REST                    STATE
        node-1  1   leader  0     0         0        http://127.0.0.1:PORT  ready
    "#]],
    )
    .await;
}

/// The leader may be unreachable only from this machine.
#[tokio::test]
async fn unreachable_leader_is_not_reported_as_no_leader() {
    let catalog = Catalog::new("c1");
    let node = Node::start(&catalog).await;
    let leader = proto::registry::v1::Member {
        id: 7,
        rest: "http://127.0.0.1:1".into(),
        role: proto::registry::v1::member::Role::Leader.into(),
        ..Default::default()
    };
    node.set(|settings| settings.members = vec![leader]);
    let status = registryctl(&["--endpoints", &node.url(), "--timeout-s", "1", "cluster", "status"]);
    let (code, _, stderr) = run(status).await;
    let why = "the leader is node 7, but it is unreachable at http://127.0.0.1:1";
    assert!(code == 4 && stderr.contains(why), "{stderr}");
}

/// A node whose id is a member at another address does not count as already joined.
#[tokio::test]
async fn join_fails_for_a_member_with_a_new_address() {
    let catalog = Catalog::new("c1");
    let (node, moved) = (Node::start(&catalog).await, Node::start(&catalog).await);
    moved.set(|settings| settings.id = 4);
    let (url, port) = (node.url(), node.address.port());
    let member =
        |rest: String| proto::registry::v1::Member { id: 4, grpc: rest.clone(), rest, ..Default::default() };
    let join = || registryctl(&["--endpoints", &url, "cluster", "join", &moved.url()]);

    node.set(|settings| settings.members = vec![member("http://127.0.0.1:1".into())]);
    check(
        join(),
        port,
        expect![[r#"
        exit 6
        | registryctl: cannot add node 4: it has another address: replace it
        | if another membership change is in progress, retry shortly
    "#]],
    )
    .await;
    node.set(|settings| settings.members = vec![member(moved.url())]);
    let (code, _, stderr) = run(join()).await;
    assert!(code == 0 && stderr.contains("node 4 is already a member"), "{stderr}");
}

#[tokio::test]
async fn watch_prints_the_snapshot_then_changes() {
    let catalog = Catalog::new("c1");
    let node = Node::start(&catalog).await;
    catalog.put("pay-1");
    let mut child = registryctl(&["--endpoints", &node.url(), "watch", "pay"])
        .stdout(Stdio::piped())
        .spawn()
        .expect("registryctl starts");
    let mut lines = BufReader::new(child.stdout.take().expect("stdout is piped")).lines();
    let mut next = async || {
        within_deadline("a line", lines.next_line()).await.expect("text").expect("the output continues")
    };
    assert!(next().await.starts_with("REVISION"));
    assert!(next().await.starts_with("1           HELD     pay-1"));
    catalog.expire("pay-1");
    assert!(next().await.starts_with("2           EXPIRE   pay-1"));
}

#[tokio::test]
async fn registry_url_applies_only_without_registry_endpoints() {
    let node = Node::start(&Catalog::new("c1")).await;
    let url = &*node.url();
    for (endpoints, older) in [("", url), (url, "http://127.0.0.1:1")] {
        let mut command = registryctl(&["services"]);
        command.env("REGISTRY_ENDPOINTS", endpoints).env("REGISTRY_URL", older);
        let output = command.output().await.expect("the binary runs");
        assert!(output.status.success(), "{output:?}");
    }
}
