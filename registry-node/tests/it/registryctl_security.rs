//! `registryctl` against nodes with TLS and tokens: tokens, `doctor`, `run`, reads and backups.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use flux_tls::issue::Request;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use super::node::{Cluster, host, until};
use super::pki;
use super::sdk_security::{ROOT, Secured};

/// The result of one command.
#[derive(Debug)]
struct Output {
    code: u8,
    out: String,
    err: String,
}

impl Output {
    fn json(&self) -> Value {
        serde_json::from_str(&self.out).unwrap_or_else(|_| panic!("stdout is not JSON: {self:?}"))
    }

    /// Asserts the exit code, and that the output contains `text`.
    #[track_caller]
    fn expect(self, code: u8, text: &str) -> Output {
        let found = self.out.contains(text) || self.err.contains(text);
        assert!(self.code == code && found, "expected exit code {code} and {text:?}: {self:?}");
        self
    }
}

async fn ctl_until(line: &str, stop: CancellationToken) -> Output {
    let (mut out, mut err) = (Vec::new(), Vec::new());
    let args = ["registryctl"].into_iter().chain(line.split_whitespace());
    let code = Box::pin(flux::cli::run(args, &mut out, &mut err, stop)).await;
    let text = |bytes| String::from_utf8(bytes).expect("text");
    Output { code, out: text(out), err: text(err) }
}

/// Runs the command `line`, whose words are separated by spaces.
async fn ctl(line: String) -> Output {
    ctl_until(&line, CancellationToken::new()).await
}

/// Returns the global flags without a token, and with the root token.
fn flags(secured: &Secured) -> (String, String) {
    let tls = format!("--endpoints {} --ca-file {}", secured.endpoints(), secured.pki.ca().display());
    (tls.clone(), format!("{tls} --token {ROOT}"))
}

fn mode(path: impl AsRef<Path>) -> u32 {
    fs::metadata(path).expect("the file exists").permissions().mode() & 0o777
}

#[tokio::test]
async fn tokens_are_created_used_and_revoked() {
    let secured = Secured::start(1).await;
    let (tls, root) = flags(&secured);
    let file = secured.path("web.token").display().to_string();

    let created = ctl(format!("{root} token create reader --grant read --expires 90d -o json")).await;
    let created = created.expect(0, "created the token reader").json();
    let lifetime = created["expires_at_ms"].as_u64().zip(created["created_at_ms"].as_u64());
    assert_eq!(lifetime.map(|(end, start)| end - start), Some(90 * 86_400_000), "{created}");
    let reader = format!("{tls} --token {}", created["token"].as_str().expect("a secret"));
    let create = format!("{root} token create web --grant register:web --out {file}");
    assert_eq!((&*ctl(create.clone()).await.expect(0, "web.token").out, mode(&file)), ("", 0o600));
    ctl(create.clone()).await.expect(6, "--force");
    let secret = fs::read_to_string(&file).expect("the token file");
    ctl(format!("{create} --force")).await.expect(6, "web");
    assert_eq!(fs::read_to_string(&file).expect("the token file"), secret);
    ctl(format!("{root} token create typo --grant reed")).await.expect(2, "reed");
    let listed = ctl(format!("{root} token list")).await.expect(0, "register:web");
    assert!(!listed.out.contains(secret.trim()) && !listed.out.contains("typo"), "{listed:?}");

    let web = format!("{tls} --token-file {file}");
    assert_eq!(ctl(format!("{web} whoami -o json")).await.json()["grants"], json!(["register:web"]));
    for (id, flags) in [("a", "--zone z1 --tag x --tag y --version 1"), ("b", "--tag x --status draining")] {
        ctl(format!("{web} register web --id {id} --url http://127.0.0.1:9 {flags}")).await.expect(0, id);
    }
    ctl(format!("{web} register pay --url http://127.0.0.1:9")).await.expect(5, "register:pay");
    assert_eq!(ctl(format!("{web} cluster status")).await.expect(5, "read").out, "");
    ctl(format!("{tls} services")).await.expect(5, "--token-file");
    ctl(format!("{tls} watch web")).await.expect(5, "--token-file");
    let other_ca = pki::Pki::new();
    let stranger = format!("--endpoints {} --ca-file {}", secured.endpoints(), other_ca.ca().display());
    ctl(format!("{stranger} services")).await.expect(5, "--ca-file");

    ctl(format!("{reader} history a")).await.expect(0, "IDENTITY");
    assert_eq!(ctl(format!("{reader} history a -o json")).await.json()["changes"][0]["identity"], "web");
    assert_eq!(ctl(format!("{reader} get a -o json")).await.json()["instance"]["zone"], "z1");
    ctl(format!("{reader} get a")).await.expect(0, "reg_rev");
    ctl(format!("{reader} get c")).await.expect(3, "is not registered");
    let filters = [
        ("--tag x", "ab"),
        ("--tag x --tag y", "a"),
        ("--zone z1", "a"),
        ("--version 1", "a"),
        ("--status draining", "b"),
        ("--status draining --zone z1", ""),
    ];
    for (filter, expected) in filters {
        let listed = ctl(format!("{reader} list web {filter} -o json")).await.expect(0, "instances").json();
        let ids = listed["instances"].as_array().expect("a list").iter().filter_map(|i| i["id"].as_str());
        assert_eq!(ids.collect::<String>(), expected, "{filter}");
    }

    let backup = secured.path("backup").display().to_string();
    ctl(format!("{root} snapshot save {backup}")).await.expect(0, "backup");
    ctl(format!("snapshot inspect {backup}")).await.expect(0, "reader, web");
    ctl(format!("{root} token revoke web")).await.expect(0, "revoked");
    ctl(format!("{root} token revoke web")).await.expect(3, "no token");
    ctl(format!("{root} snapshot restore {backup} --keep"))
        .await
        .expect(0, "web: this cluster has revoked it");
    ctl(format!("{web} whoami")).await.expect(5, "web.token");

    let (fresh, open) = tokio::join!(Secured::start(1), Cluster::start(1, &[]));
    let (tls, root) = flags(&fresh);
    ctl(format!("{root} snapshot restore {backup}")).await.expect(0, "restored 2 of 2 tokens");
    ctl(format!("{tls} --token-file {file} get a")).await.expect(0, "z1");
    let open = format!("--endpoints {}", open.nodes[0].rest);
    ctl(format!("{open} snapshot restore {backup}")).await.expect(6, "--skip-tokens");
    ctl(format!("{open} snapshot restore {backup} --skip-tokens")).await.expect(0, "RESTORED");
    ctl(format!("{open} doctor")).await.expect(0, "authentication is off");
    ctl(format!("{open} doctor --strict")).await.expect(1, "--root-token-file");
}

#[tokio::test]
async fn run_needs_only_the_register_grant() {
    let secured = Secured::start(1).await;
    let (tls, root) = flags(&secured);
    let file = secured.path("web.token").display().to_string();
    ctl(format!("{root} token create web --grant register:web --out {file}")).await.expect(0, "created");
    // The health check connects to this listener, which is on another address than the one that `run` finds free.
    let listener = TcpListener::bind((host(), 0)).await.expect("a free port");
    let address = format!("--url http://{} --host 127.0.0.1", listener.local_addr().expect("an address"));
    let run = |service| {
        format!("{tls} --token-file {file} run {service} --id a {address} --health-check tcp -- sleep 60")
    };

    ctl(run("pay")).await.expect(5, "register:pay");

    let (stop, admin, line) = (CancellationToken::new(), secured.root(), run("web"));
    let stop_when_ready = async {
        until("the registration", async || admin.get("a").await.is_ok()).await;
        admin.ready_barrier("a").wait().await.expect("a barrier");
        stop.cancel();
    };
    let output = tokio::join!(ctl_until(&line, stop.clone()), stop_when_ready).0.expect(0, "a: drained");
    assert!(!output.err.contains("grant") && !output.err.contains("cannot"), "{output:?}");
    assert!(admin.list(None).await.expect("a list").value.is_empty());
}

#[tokio::test]
async fn doctor_finds_faults_and_names_their_remedies() {
    let mut secured = Secured::start(3).await;
    let (tls, root) = flags(&secured);
    let findings = async |code, text: &str| {
        let report = ctl(format!("{root} doctor -o json --timeout-s 2")).await.expect(code, text).json();
        let findings = report["findings"].as_array().expect("a list").iter();
        // The machine that runs the test may have a slow or nearly full disk.
        let faults = findings.filter(|finding| finding["severity"] != "ok" && finding["check"] != "disk");
        let name = |finding: &Value| format!("{} {}", finding["check"], finding["severity"]).replace('"', "");
        faults.map(name).collect::<Vec<_>>().join(", ")
    };
    assert_eq!(findings(0, "iB free").await, "");
    ctl(format!("{root} cluster status")).await.expect(0, "leader");
    ctl(format!("{tls} doctor")).await.expect(1, "--token-file");

    secured.pki.issue(&Request { lifetime: Duration::from_hours(48), ..pki::node(2) });
    ctl(format!("{root} token create soon --grant read --expires 1h")).await.expect(0, "flux_");
    until("the new certificate", async || ctl(format!("{root} doctor")).await.code == 1).await;
    assert_eq!(findings(1, "the certificate of node 2").await, "certificates problem, access warning");

    let leader = secured.root().status().await.expect("a status").value.leader_id;
    secured.cluster.nodes[leader as usize % 3].kill();
    let found = findings(1, "cluster replace").await;
    assert!(found.starts_with("reachability problem, quorum warning"), "{found}");
}
