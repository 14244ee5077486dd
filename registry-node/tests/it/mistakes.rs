//! `registryctl` and a real node, given the wrong port, the wrong kind of name, pipes and hostile text.

use std::fs;
use std::os::unix::fs::{FileTypeExt, symlink};

use tokio_util::sync::CancellationToken;

use super::node::{Cluster, free_ports, host, until};

/// Runs the command `line`, whose words are separated by spaces. Returns the exit code, stdout and stderr.
async fn ctl(endpoint: &str, line: &str) -> (u8, Vec<u8>, String) {
    let (mut out, mut err) = (Vec::new(), Vec::new());
    let args = ["registryctl", "--endpoints", endpoint].into_iter().chain(line.split(' '));
    let code = Box::pin(flux::cli::run(args, &mut out, &mut err, CancellationToken::new())).await;
    (code, out, String::from_utf8(err).expect("text"))
}

async fn expect(endpoint: &str, line: &str, code: u8, message: &str) {
    let (exit, _, err) = ctl(endpoint, line).await;
    assert!(exit == code && err.contains(message), "{line}: exit {exit}: {err}");
}

#[tokio::test]
async fn wrong_ports_and_names_are_explained() {
    let ports: Vec<String> = free_ports(2).iter().map(|port| format!("{}:{port}", host())).collect();
    let cluster = Cluster::start(1, &["--consul", &ports[0], "--eureka", &ports[1]]).await;
    let node = &cluster.nodes[0];
    let wrong =
        [(&ports[0], "for Consul clients"), (&ports[1], "for Eureka clients"), (&node.peer(), "peer port")];
    futures_util::future::join_all(
        wrong.map(|(port, kind)| expect(port, "services --timeout-s 2s", 4, kind)),
    )
    .await;

    expect(&node.rest, "register shop --id shop-1 --host h --port 1", 0, "").await;
    for command in ["drain", "drain --wait", "maintenance", "up", "deregister", "get", "history", "wait"] {
        expect(&node.rest, &format!("{command} shop"), 3, "use an id such as shop-1").await;
    }
    expect(&node.rest, "drain other", 3, "\"other\" is not registered").await;
    expect(&node.rest, "instances shop-1", 3, "the id of an instance of \"shop\"").await;
}

#[tokio::test]
async fn capital_m_is_refused_in_a_ttl_and_means_months_in_a_lifetime() {
    let (cluster, pki) = (Cluster::start(1, &[]).await, testkit::pki::Pki::new());
    let node = &cluster.nodes[0].rest;
    expect(node, "register shop --host h --port 1 --ttl 5M", 2, "write 5m for minutes").await;

    expect(node, &format!("tls issue web --dir {} --expires 5M", pki.dir().display()), 0, "").await;
    let issued = flux_tls::Identity::load(&flux_tls::issue::files(pki.dir(), "web")).expect("a certificate");
    let left = issued.info.not_after.duration_since(std::time::SystemTime::now()).expect("not expired");
    assert_eq!(left.as_secs() / 86_400, 152);
}

#[tokio::test]
async fn backups_pass_through_pipes_and_links() {
    let (cluster, dir) = (Cluster::start(1, &[]).await, tempfile::tempdir().expect("a directory"));
    let node = &cluster.nodes[0].rest;
    let [pipe, link, file] = ["pipe", "link", "file"].map(|name| dir.path().join(name).display().to_string());
    expect(node, "register shop --id shop-1 --host h --port 1", 0, "").await;

    let (code, printed, err) = ctl(node, "snapshot save -").await;
    assert!(code == 0 && err.contains("saved 1 instances"), "{err}");
    assert_eq!(proto::backup::read(&printed[..], drop).expect("only a backup").0.records, 1);

    assert!(std::process::Command::new("mkfifo").arg(&pipe).status().expect("mkfifo runs").success());
    let (save, restore) = (format!("snapshot save {pipe}"), format!("snapshot restore {pipe} --keep"));
    tokio::join!(expect(node, &save, 0, ""), expect(node, &restore, 0, "restoring 1 instances"));
    assert!(fs::metadata(&pipe).expect("it exists").file_type().is_fifo());

    fs::write(&file, "old").expect("written");
    symlink(&file, &link).expect("linked");
    expect(node, &format!("snapshot save {link}"), 6, "--force").await;
    expect(node, &format!("snapshot save {link} --force"), 0, "").await;
    assert!(fs::symlink_metadata(&link).expect("it exists").is_symlink());
    expect(node, &format!("snapshot inspect {file}"), 0, "").await;
    expect(node, "snapshot save /dev/full", 1, "cannot write the backup").await;
}

#[tokio::test]
async fn direction_overrides_are_escaped_in_the_logs() {
    for format in ["text", "json"] {
        let dir = tempfile::tempdir().expect("a directory");
        let [audit, token] =
            ["audit", "short\u{202e}token"].map(|name| dir.path().join(name).display().to_string());
        fs::write(&token, "secret").expect("written");
        let flags = ["--audit-log", &audit, "--root-token-file", &token, "--log-format", format];
        let cluster = Cluster::start(1, &[&flags[..], &["--anonymous", "0.0.0.0/0=read"]].concat()).await;
        let node = &cluster.nodes[0];
        expect(&node.rest, "--token secret token create web --grant read --why a\u{202e}b", 0, "").await;

        let read = || fs::read_to_string(&audit).expect("readable");
        until("the audit line", async || read().contains("202eb")).await;
        assert!(read().contains(r#""a\u202eb""#), "{}", read());
        // The warning about the short token names its file.
        assert!(node.log().contains("202e") && !node.log().contains('\u{202e}'), "{}", node.log());
    }
}
