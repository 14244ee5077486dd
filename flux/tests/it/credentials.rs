//! The `registryctl` binary's credential flags and variables, its `tls` commands, and the environment of `run`.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use flux_tls::{Identity, issue};
use tokio::net::UnixDatagram;

use crate::cli::{registryctl, run};
use crate::within_deadline;

#[tokio::test]
async fn tls_commands_need_no_registry_and_never_overwrite_by_accident() {
    let dir = tempfile::tempdir().expect("a directory");
    let tls = async |line: &str, code: i32, text: &str| {
        let mut command = registryctl(&line.split(' ').collect::<Vec<_>>());
        command.current_dir(dir.path()).env("REGISTRY_CA_FILE", "pki/ca.pem");
        let output = run(command).await;
        assert!(
            output.0 == code && (output.1.contains(text) || output.2.contains(text)),
            "{line}: {output:?}"
        );
    };
    tls("tls issue n1 --dir pki", 1, "registryctl tls init").await;
    tls("tls init --dir pki", 0, "pki/ca-key.pem").await;
    tls("tls init --dir pki", 6, "already exists").await;
    tls("tls issue n1 --dir pki --host 10.0.0.1:8081", 2, "without a scheme or port").await;
    tls("tls issue n1 --dir pki --expires 90", 2, "with a unit").await;
    tls("tls issue n1 --dir pki --node-id 7", 0, "add --host").await;
    let renewal = "tls issue n1 --dir pki --node-id 7 --host 10.0.0.1 --host n1.example -o json";
    tls(renewal, 6, "--force").await;
    tls(&format!("{renewal} --force"), 0, r#""cert_file":"pki/n1.pem""#).await;

    let [node, ca] = ["n1", "ca"].map(|name| issue::files(&dir.path().join("pki"), name));
    let info = Identity::load_valid(&node).expect("a certificate and its key").info;
    assert!(info.node_id == Some(7) && info.hosts.starts_with(&["10.0.0.1".into(), "n1.example".into()]));
    for key in [node.key, ca.key] {
        assert_eq!(fs::metadata(key).expect("a key").permissions().mode() & 0o777, 0o600);
    }
    // With a CA file, an endpoint without a scheme uses TLS.
    tls("--endpoints 127.0.0.1:1 --timeout-s 1 services", 4, "https://127.0.0.1:1").await;
}

#[tokio::test]
async fn unusable_credentials_are_usage_errors_that_hide_the_token() {
    flux_runtime::set_commit(flux_commit::commit!());
    let cases = [
        ("--token hunter2 services --token-file f", 2, "remove one"),
        ("--token= services", 2, "the token is empty"),
        ("--token-file /missing/web.token services", 2, "/missing/web.token"),
        ("--cert-file cert.pem services", 2, "give both or neither"),
        ("--ca-file /missing/ca.pem services", 2, "/missing/ca.pem"),
        ("--help", 0, "REGISTRY_TOKEN"),
        ("--version", 0, flux_runtime::version()),
    ];
    for (line, code, text) in cases {
        let mut command = registryctl(&line.split(' ').collect::<Vec<_>>());
        command.env("REGISTRY_ENDPOINTS", "127.0.0.1:1").env("REGISTRY_TOKEN", "hunter2");
        let (exit, out, err) = run(command).await;
        let all = out + &err;
        assert!(exit == code && all.contains(text) && !all.contains("hunter2"), "{line}: {exit} {all}");
    }
}

#[tokio::test]
async fn run_passes_credentials_only_on_request() {
    let script = "echo \"[$REGISTRY_TOKEN$WATCHDOG_USEC]\"";
    for (flags, expected) in [("--why=test", "[]\n"), ("--pass-credentials", "[hunter2]\n")] {
        let mut command = registryctl(&["run", "web", "--port", "auto", flags, "--", "sh", "-c", script]);
        command.env("REGISTRY_ENDPOINTS", "127.0.0.1:1").env("REGISTRY_TOKEN", "hunter2");
        command.env("WATCHDOG_USEC", "9000000").env_remove("NOTIFY_SOCKET");
        let (code, out, err) = run(command).await;
        assert_eq!((code, out.as_str()), (0, expected), "{err}");
    }
}

#[tokio::test]
async fn run_feeds_the_systemd_watchdog() {
    let dir = tempfile::tempdir().expect("a directory");
    let socket = UnixDatagram::bind(dir.path().join("notify")).expect("a socket");
    let mut command = registryctl(&["run", "web", "--port", "auto", "--", "sleep", "60"]);
    command.env("REGISTRY_ENDPOINTS", "127.0.0.1:1").env_remove("WATCHDOG_PID");
    command.env("NOTIFY_SOCKET", dir.path().join("notify")).env("WATCHDOG_USEC", "60000");
    let _process = command.stderr(std::process::Stdio::null()).spawn().expect("registryctl starts");
    for _ in 0..3 {
        let mut message = [0; 64];
        let length = within_deadline("a notification", socket.recv(&mut message)).await.expect("a datagram");
        assert_eq!(&message[..length], b"WATCHDOG=1");
    }
}
