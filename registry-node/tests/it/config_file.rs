//! The configuration file of a real process: `check`, precedence, reloading and the log format.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use flux_tls::issue::Request as Order;
use serde_json::Value;

use super::node::{Cluster, until};
use super::pki::{Pki, expired, node};
use super::wire::call_with_headers;

const TLS: &str = "tlsCert: node-1.pem\ntlsKey: node-1-key.pem\ntlsCa: ca.pem\n";
const TOKENS: [&str; 2] =
    ["first-0123456789abcdef0123456789abcdef", "second-0123456789abcdef0123456789abcdef"];

/// Runs `check` on `text`. Returns the exit code and all output.
fn check(dir: &Path, text: &str, variables: &[(&str, &str)], flags: &[&str]) -> (Option<i32>, String) {
    fs::write(dir.join("node.yaml"), text).expect("written");
    let mut command = Command::new(env!("CARGO_BIN_EXE_registry-node"));
    command.arg("check").arg(dir.join("node.yaml")).args(flags).envs(variables.iter().copied());
    let output = command.stdin(Stdio::null()).output().expect("the binary runs");
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

#[test]
fn flags_override_variables_which_override_the_file() {
    let dir = tempfile::tempdir().expect("a directory");
    let file =
        "name: file\nlogKeep: 1\nballastMib: 1\nnoInstanceMetrics: true\nmembers: {1: a:71}\ndir: data\n";
    let variables = [
        ("REGISTRY_NAME", "variable"),
        ("REGISTRY_LOG_KEEP", "2"),
        ("REGISTRY_NO_INSTANCE_METRICS", "false"),
    ];
    let (code, output) = check(dir.path(), file, &variables, &["--name", "flag", "--join", "b:71"]);
    assert_eq!(code, Some(0), "{output}");
    let data = format!("dir: {:?}", dir.path().join("data"));
    for line in
        ["name: \"flag\"", "logKeep: 2", "ballastMib: 1", "noInstanceMetrics: false", "join: \"b:71\"", &data]
    {
        assert!(output.lines().any(|found| found == line), "{line}: {output}");
    }
    assert!(!output.contains("members") && !dir.path().join("data").exists(), "{output}");
    assert_eq!(check(dir.path(), &output, &[], &[]).1, output, "the output is itself a configuration file");
}

#[test]
fn check_warns_about_the_settings_of_a_listener_that_is_off() {
    let (dir, file) = (tempfile::tempdir().expect("a directory"), "dnsDomain: sd.test\n");
    assert!(check(dir.path(), file, &[], &[]).1.contains("--dns-domain has no effect without --dns"));
    assert!(!check(dir.path(), file, &[], &["--dns", "127.0.0.1:8600"]).1.contains("no effect"));
}

#[test]
fn check_reads_certificates_and_warns_about_open_ports() {
    let pki = Pki::new();
    fs::write(pki.dir().join("root.token"), TOKENS[0]).expect("written");
    let expect = |text: &str, code: i32, message: &str| {
        let (found, output) = check(pki.dir(), text, &[], &[]);
        assert!(found == Some(code) && output.contains(message), "{text}: {found:?} {output}");
        assert!(!output.contains(TOKENS[0]), "{output}");
    };
    pki.issue(&expired(node(1)));
    expect(TLS, 78, "node-1.pem: the certificate expired at");
    pki.issue(&Order { node_id: None, ..node(1) });
    expect(TLS, 78, "bound to no node, but this is node 1");
    pki.issue(&Order { hosts: vec!["10.0.0.1".into()], ..node(1) });
    expect(TLS, 0, "not valid for the advertised host 127.0.0.1");
    expect("tlsCa: ca.pem", 78, "node.yaml:1:1: tlsCa needs --tls-cert");
    expect("\nrootTokenFile: missing", 78, "node.yaml:2:1: rootTokenFile /");
    expect("# nothing\n", 78, "the file has no settings");
    expect(TOKENS[0], 78, "expected lines of the form");

    let open = "rest: 10.0.0.1:8081\ngrpc: 10.0.0.1:9091\npeer: 10.0.0.1:7091\n";
    expect(open, 78, "node.yaml:1:1: rest 10.0.0.1:8081 would let every machine");
    expect(&format!("{open}rootTokenFile: root.token"), 78, "peer 10.0.0.1:7091 would let every machine");
    expect(&format!("{open}openTo: 10.0.0.1/24"), 78, "has host bits set");
    expect("rootTokenFile: root.token", 0, "bypasses tokens");
    expect(
        &format!("{open}{TLS}rootTokenFile: root.token\ntlsMode: prefer\nopenTo: 10.0.0.0/24"),
        0,
        "accepts tokens in plain text",
    );
    for safe in [
        "id: 1".to_owned(),
        format!("{open}openTo: [10.0.0.0/24]"),
        format!("{open}{TLS}rootTokenFile: root.token"),
    ] {
        let (code, output) = check(pki.dir(), &safe, &[], &[]);
        assert!(code == Some(0) && !output.contains("warning"), "{output}");
    }
}

#[tokio::test]
async fn sighup_applies_a_valid_file_and_nothing_of_an_invalid_one() {
    let pki = Pki::new();
    let (file, token_file) = (pki.dir().join("node.yaml"), pki.dir().join("root.token"));
    let write =
        |more: &str| fs::write(&file, format!("logFormat: json\ntlsMode: allow\n{more}")).expect("written");
    pki.issue(&node(1));
    pki.issue(&Order { name: "next".into(), ..node(1) });
    write(TLS);
    let cluster = Cluster::start(1, &["--config", &file.display().to_string()]).await;
    let running = &cluster.nodes[0];
    let status = async |token: Option<&str>| {
        let bearer = token.map(|token| format!("Bearer {token}"));
        let headers: Vec<_> = bearer.iter().map(|value| ("authorization", value.as_str())).collect();
        call_with_headers("GET", &format!("{}/v1/instances", running.rest), &headers, &[], false).await.status
    };
    let reload = async |logged: &str| {
        let before = running.log().matches(logged).count();
        running.hang_up();
        until(logged, async || running.log().matches(logged).count() > before).await;
    };
    let (client, next) = (pki.client(None), TLS.replace("node-1", "next"));
    assert_eq!(status(None).await, 200);

    fs::write(&token_file, TOKENS[0]).expect("written");
    write(&format!("{TLS}rootTokenFile: root.token\nauditLog: audit.log\nlogKeep: 5"));
    reload("reloaded the configuration").await;
    assert_eq!((status(None).await, status(Some(TOKENS[0])).await), (401, 200));
    assert!(running.log().contains(r#""keys":"logKeep""#) && running.log().contains("bypasses tokens"));

    fs::write(&token_file, TOKENS[1]).expect("written");
    let secured = format!("{next}rootTokenFile: root.token\nanonymous: {{127.0.0.0/8: [read]}}\n");
    for (bad, logged) in [
        (format!("{secured}logKeap: 5"), "node.yaml:8:1: unknown key"),
        (format!("{secured}auditLog: missing/audit.log"), "missing/audit.log"),
        (secured.replace("next-key", "node-1-key"), "is not the key of"),
        (next.clone(), "restart the node to turn authentication off"),
    ] {
        write(&bad);
        reload(logged).await;
        assert_eq!((status(None).await, status(Some(TOKENS[0])).await), (401, 200), "{logged}");
        assert_eq!(client.certificate(&running.rest).await.subject, "CN=node-1", "{logged}");
    }

    let audit_log = pki.dir().join("audit.log");
    until("the denials are audited", async || fs::metadata(&audit_log).is_ok_and(|file| file.len() > 0))
        .await;
    fs::remove_file(&audit_log).expect("rotated");
    write(&format!("{secured}auditLog: audit.log"));
    reload("reloaded the configuration").await;
    assert_eq!(
        [status(None).await, status(Some(TOKENS[0])).await, status(Some(TOKENS[1])).await],
        [200, 401, 200]
    );
    assert_eq!(client.certificate(&running.rest).await.subject, "CN=next");
    assert!(audit_log.exists());

    for line in running.log().lines() {
        let event: Value = serde_json::from_str(line).expect(line);
        assert!(event["message"].is_string() && !TOKENS.iter().any(|token| line.contains(token)), "{line}");
    }
}
