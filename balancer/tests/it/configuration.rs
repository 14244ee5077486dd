//! Configuration input of a real process: `balancer check` against startup, the environment, files and reloads.

use std::net::SocketAddr;
use std::path::Path;

use serde_json::Value;

use crate::balancer::{Balancer, command, eventually};
use crate::client;
use crate::registry::Registry;

/// Keeps a balancer off the default ports. No registry listens at this address.
const BASE: &str = "serviceRegistryURL: 127.0.0.1:1\nworkers: 1\n";

const LOOPBACK: &str = "host: 127.0.0.1\nport: 0\n";

/// Runs the balancer to its end, and returns the exit code and all output.
fn run(dir: &Path, args: &[&str], variables: &[(&str, &str)]) -> (i32, String) {
    let out = command(dir).args(args).envs(variables.iter().copied()).output().unwrap();
    (out.status.code().unwrap(), String::from_utf8_lossy(&[out.stdout, out.stderr].concat()).into_owned())
}

async fn reload(lb: &Balancer) -> (u16, Value) {
    let response = client::post(lb.admin, "/v1/reload", "").await.unwrap();
    (response.status, response.json())
}

/// Writes `NAME.pem` and `NAME.key`, valid until the start of `year`.
fn certificate(dir: &Path, name: &str, year: i32) {
    let mut params = rcgen::CertificateParams::new(["a.example".to_owned()]).unwrap();
    params.not_after = rcgen::date_time_ymd(year, 1, 1);
    let key = rcgen::KeyPair::generate().unwrap();
    std::fs::write(dir.join(format!("{name}.key")), key.serialize_pem()).unwrap();
    std::fs::write(dir.join(format!("{name}.pem")), params.self_signed(&key).unwrap().pem()).unwrap();
}

fn tls_listener(name: &str) -> String {
    format!(
        "{BASE}listeners:\n- address: 127.0.0.1:0\n  tls:\n    certificates: {{cert: {name}.pem, key: {name}.key}}\n"
    )
}

#[test]
fn check_refuses_what_a_start_refuses() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("file"), "").unwrap();
    for (settings, cause) in [
        ("serviceRegistryURL: https://127.0.0.1:1\nregistryCaFile: file\nport: 0", "no certificate"),
        ("registryTokenFile: missing\nport: 0", "missing"),
        ("upstreamTls: { caFile: file }\nport: 0", "upstreamTls"),
        ("adminTokenFile: file\nport: 0", "adminTokenFile"),
        ("name: ''\nport: 0", "name"),
        ("admin: 127.0.0.1:9\nport: 9", "overlaps"),
        ("accessLog: missing/access.log\nport: 0", "accessLog"),
        ("accessLog: .\nport: 0", "accessLog"),
        ("accessLog: /proc/access.log\nport: 0", "accessLog"),
        ("stateDir: file/state\nport: 0", "stateDir"),
    ] {
        std::fs::write(dir.path().join("config.yaml"), format!("host: 127.0.0.1\n{settings}")).unwrap();
        let (code, checked) = run(dir.path(), &["check", "config.yaml"], &[]);
        assert!(code == 78 && checked.contains(cause), "{settings}: {checked}");
        let (code, started) = run(dir.path(), &[], &[]);
        assert!(code != 0 && started.contains(checked.trim().trim_start_matches("error: ")), "{started}");
    }
    std::fs::write(dir.path().join("config.yaml"), "stateDir: a/b\naccessLog: a/log\nport: 0").unwrap();
    assert_eq!(run(dir.path(), &["check", "config.yaml"], &[]).0, 0);
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 2, "check creates nothing");
}

#[test]
fn empty_and_kubernetes_variables_are_unset() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("c.yaml"), "port: 1234\nstickySecret: ${SECRET}\n").unwrap();
    let help = run(dir.path(), &["--help"], &[]).1;
    let names = help
        .split(|c: char| !c.is_ascii_uppercase() && c != '_')
        .filter(|word| word.starts_with("BALANCER_"));
    let names: Vec<&str> = names.collect();
    assert!(names.len() >= 12, "{help}");
    for value in ["", "tcp://10.0.0.1:80"] {
        let mut variables: Vec<_> = names.iter().map(|name| (*name, value)).collect();
        // The start gets as far as the secret.
        let (code, text) = run(dir.path(), &["--config", "c.yaml"], &variables);
        assert!(code == 78 && text.contains("SECRET is unset"), "{text}");
        variables.push(("SECRET", "0123456789abcdef"));
        let (code, text) = run(dir.path(), &["check", "c.yaml"], &variables);
        assert!(code == 0 && text.contains("0.0.0.0:1234"), "{text}");
    }
    let variables = [("SECRET", "0123456789abcdef"), ("BALANCER_PORT", "4321")];
    assert!(run(dir.path(), &["check", "c.yaml"], &variables).1.contains("0.0.0.0:4321"));
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
fn files_without_an_end_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    for name in ["fifo", "fifo.pem"] {
        nix::unistd::mkfifo(&dir.path().join(name), nix::sys::stat::Mode::S_IRWXU).unwrap();
    }
    std::fs::File::create(dir.path().join("large")).unwrap().set_len(1 << 30).unwrap();
    std::fs::write(dir.path().join("tls"), tls_listener("fifo")).unwrap();
    std::fs::write(dir.path().join("latin1"), b"port: 1\nname: caf\xe9\n").unwrap();
    for (file, cause) in [
        ("/dev/zero", "16 MiB"),
        ("large", "16 MiB"),
        ("fifo", "pipe"),
        ("tls", "pipe"),
        ("latin1", "line 2"),
        (".", "directory"),
    ] {
        let (code, text) = run(dir.path(), &["check", file], &[]);
        assert!(code == 78 && text.contains(cause), "{file}: {text}");
    }
}

#[test]
fn relative_paths_resolve_in_the_working_directory_then_beside_the_file() {
    let dir = tempfile::tempdir().unwrap();
    let etc = dir.path().join("etc");
    std::fs::create_dir(&etc).unwrap();
    std::fs::write(etc.join("c.yaml"), tls_listener("a")).unwrap();
    for (place, warning) in [
        (etc.as_path(), " etc/a.pem: the certificate expired"),
        (dir.path(), " a.pem: the certificate expired"),
    ] {
        certificate(place, "a", 2001);
        let (code, text) = run(dir.path(), &["check", "etc/c.yaml"], &[]);
        assert!(code == 0 && text.contains(warning), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn check_and_start_warn_about_a_chain_without_its_issuer() {
    const WARNING: &str = "a.pem: the chain lacks the certificate of the issuer";
    let (pki, dir) = (testkit::pki::Pki::new(), tempfile::tempdir().unwrap());
    let files = pki.issue_for("a", &["a.example"]);
    std::fs::copy(files.cert, dir.path().join("a.pem")).unwrap();
    std::fs::copy(files.key, dir.path().join("a.key")).unwrap();
    std::fs::write(dir.path().join("c.yaml"), tls_listener("a")).unwrap();
    let (code, text) = run(dir.path(), &["check", "c.yaml"], &[]);
    assert!(code == 0 && text.contains(WARNING), "{text}");
    let registry = Registry::start().await;
    let lb = Balancer::spawn_in(dir, &["--registry", &registry.url()], &tls_listener("a")).await;
    eventually("the warning is logged", async || lb.log().contains(WARNING)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn incomplete_file_is_not_reloaded() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("config.yaml");
    let text = format!(
        "{BASE}listeners:\n- address: 127.0.0.1:0\nroutes:\n- respond: {{status: 403}}\n  name: closed\n"
    );
    let lb = Balancer::spawn_in(dir, &[], &text).await;
    let before = |part| &text[..text.find(part).unwrap()];
    let without_listeners = text.replace("listeners:\n- address: 127.0.0.1:0\n", "");
    let incomplete =
        ["", "# nothing\n", "---\n", "{}", before("routes"), before("- respond"), &without_listeners];
    for incomplete in incomplete {
        std::fs::write(&file, incomplete).unwrap();
        let (status, body) = reload(&lb).await;
        assert_eq!(status, 422, "{incomplete:?}: {body}");
    }
    assert_eq!(lb.metric("balancer_config_generation").await, 1.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn file_cut_off_inside_an_entry_needs_an_explicit_reload() {
    let text = format!("{BASE}{LOOPBACK}routes:\n- respond: {{status: 403}}\n  name: closed\n");
    for cut in ["  name", "sed"] {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("config.yaml");
        let lb = Balancer::spawn_in(dir, &[], &text).await;
        std::fs::write(&file, &text[..text.find(cut).unwrap()]).unwrap();
        eventually("the poll refuses the file", async || lb.log().contains("send SIGHUP")).await;
        assert_eq!(lb.metric("balancer_config_generation").await, 1.0);
        let (status, outcome) = reload(&lb).await;
        assert_eq!(status, 200, "{outcome}");
        assert_eq!(outcome["generation"], 2);
        assert!(outcome["warnings"].to_string().contains("cut off"), "{outcome}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_certificate_does_not_replace_a_valid_one() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().to_owned();
    certificate(&path, "a", 2100);
    let lb = Balancer::spawn_in(dir, &[], &tls_listener("a")).await;
    let expiry = |seconds: u64| {
        format!("balancer_tls_certificate_expiry_timestamp_seconds{{certificate=\"a.pem\"}} {seconds}")
    };
    eventually("the expiry is exported", async || lb.metrics().await.contains(&expiry(4_102_444_800))).await;
    certificate(&path, "a", 2001);
    eventually("the file is refused", async || lb.log().contains("expired at 2001-01-01")).await;
    certificate(&path, "b", 2002);
    std::fs::write(path.join("config.yaml"), tls_listener("b")).unwrap();
    let (status, outcome) = reload(&lb).await;
    assert!(
        status == 200 && outcome["warnings"].to_string().contains("b.pem: the certificate expired"),
        "{outcome}"
    );
    eventually("the old one is kept", async || lb.log().contains("keeping the previous certificate")).await;
    assert!(lb.metrics().await.contains(&expiry(4_102_444_800)));
    certificate(&path, "b", 2101);
    eventually("a valid one is loaded", async || lb.metrics().await.contains("\"b.pem\"} 4133980800")).await;
    assert!(!lb.metrics().await.contains("a.pem"));
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
async fn ipv4_and_ipv6_wildcards_share_a_port() {
    // The machine may have no IPv6.
    let Ok(probe) = std::net::TcpListener::bind("[::]:0") else { return };
    let port = probe.local_addr().unwrap().port();
    drop(probe);
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("config.yaml");
    let config =
        |listeners: &str| format!("{BASE}routes: {{respond: {{status: 204}}}}\nlisteners:\n{listeners}");
    let (v4, v6) = (format!("- address: 0.0.0.0:{port}\n"), format!("- address: '[::]:{port}'\n"));
    let lb = Balancer::spawn_in(dir, &[], &config(&format!("{v4}{v6}"))).await;
    let ipv4 = SocketAddr::from(([127, 0, 0, 1], port));
    assert_eq!(client::get(ipv4, "/").await.unwrap().status, 204);
    // On its own, `[::]` serves IPv4 too.
    std::fs::write(&file, config(&v6)).unwrap();
    assert_eq!(reload(&lb).await.0, 200);
    eventually("both old sockets are closed", async || lb.log().matches("listener closed").count() == 2)
        .await;
    eventually("IPv4 is served", async || client::get(ipv4, "/").await.is_ok_and(|r| r.status == 204)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn admin_api_refuses_only_parameters_that_change_the_meaning() {
    let lb = Balancer::spawn(&[], &format!("{BASE}{LOOPBACK}")).await;
    for path in ["/v1/drain?dry_run=true", "/v1/reload?dryRun", "/v1/drain?reason=a&service=b"] {
        assert_eq!(client::post(lb.admin, path, "").await.unwrap().status, 400, "{path}");
    }
    for (path, status) in [
        ("/v1/endpoints?serviceName=a", 400),
        ("/v1/routes?name=a", 400),
        ("/v1/endpoints?_=1", 200),
        ("/livez?id=1", 200),
    ] {
        assert_eq!(client::get(lb.admin, path).await.unwrap().status, status, "{path}");
    }
    assert!(!lb.log().contains("draining"));
    for path in ["/v1/reload?dry_run=false&device=a", "/v1/drain?reason=deploy"] {
        let status = client::post(lb.admin, path, "").await.unwrap().status;
        assert!((200..300).contains(&status), "{path}: {status}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn file_with_the_other_extension_causes_a_warning() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("config.yml"), "routes: []").unwrap();
    let lb = Balancer::spawn_in(dir, &["--registry", "127.0.0.1:1"], "").await;
    assert!(lb.log().contains("config.yml is not read"));
}

#[test]
fn check_warns_about_settings_without_effect() {
    let (dir, pki) = (tempfile::tempdir().unwrap(), testkit::pki::Pki::new());
    let config = "port: 0\nhost: 127.0.0.1\nzoneHealthyMin: 50\nstickyDrainIdleTimeout: 1m\nroutes: [{ service: web }]";
    std::fs::write(dir.path().join("a.yaml"), config).unwrap();
    let mut command = command(dir.path());
    command.args(["check", "a.yaml", "--config", "b.yaml", "--sticky-secret", &"s".repeat(32)]);
    command.args(["--registry", "http://127.0.0.1:1", "--registry-ca-file"]).arg(pki.ca());
    let report = String::from_utf8(command.output().unwrap().stdout).unwrap();
    for name in
        ["zoneHealthyMin", "stickyDrainIdleTimeout", "--config", "--sticky-secret", "--registry-ca-file"]
    {
        assert!(report.contains(&format!("warning   {name} ")), "{name}: {report}");
    }
    let remote = format!("serviceRegistryURL: http://192.0.2.1:8081\nregistryCaFile: {:?}", pki.ca());
    crate::site::assert_refused(dir.path(), &[(&remote, "has only http:// URLs")]);
}

#[tokio::test(flavor = "multi_thread")]
async fn pool_is_kept_when_the_registry_url_answers_as_another_server() {
    for transport in ["grpc", "rest"] {
        let (registry, backend) =
            (Registry::start().await.over(transport), crate::backend::Backend::start("b0"));
        registry.register("b0", &backend.url());
        let lb = Balancer::start(&registry, &[]).await;
        lb.wait_for_rotation(&["b0"]).await;
        lb.wait_for_transport(transport).await;
        registry.become_another_server().await;
        assert_eq!(client::get(lb.http, "/").await.unwrap().status, 200);
    }
}
