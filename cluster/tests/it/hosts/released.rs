//! A host that the release at commit 063d211 has set up must keep working.
//!
//! The files in `released_063d211/` come from that release's programs, and must never be regenerated with newer ones. The
//! host ran `init --root` with Pebble as its authority, `install web` at v1, a deploy of v2 and `login prod`. Pebble's
//! certificates last 200 years. There are two edits: `@ROOT@` stands for the root directory, and `nameServers` was added
//! to `balancer.yaml`. `registry-node/tests/it/released_063d211.rs` describes the node's data.

use std::{fs, path::Path, sync::Arc};

use flux_tls::{
    KeyFiles,
    issue::{Authority, CA_LIFETIME, Renewal},
    pem,
    rustls::ClientConfig,
    tokio_rustls::TlsConnector,
};
use serde_json::Value;
use testkit::copy_tree;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use super::machine::{Machine, Outcome, files, text};
use crate::support::{TIMEOUT, eventually, run};

/// The address of the host, its instances and Pebble in the files.
const ADDRESS: &str = "127.0.0.63";
const HTTPS_PORT: u16 = 18443;
const INSTANCE_PORT: u16 = 18000;

/// Returns the host, moved to a directory and an address of its own.
fn unpack(test: &str) -> Machine {
    let machine = Machine::new(test, "first");
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let fixture = package.join("tests/it/hosts/released_063d211");
    let moved = |bytes| {
        let text = String::from_utf8(bytes).expect("the files are text");
        text.replace("@ROOT@", &machine.root.to_string_lossy())
            .replace(ADDRESS, &machine.address.to_string())
            .into_bytes()
    };
    copy_tree(&fixture.join("root"), &machine.root, &moved);
    copy_tree(&fixture.join("home"), &machine.home, &moved);
    let data = machine.path("var/lib/flux-registry/data");
    copy_tree(&package.join("../registry-node/tests/it/released_063d211/node"), &data, &|bytes| bytes);
    fs::create_dir_all(data.join("sled/blobs")).expect("the directory is writable");
    fs::copy(package.join("tests/it/deploys/server.py"), machine.path("server.py")).expect("the file exists");
    replace_certificates(&machine);
    machine
}

/// Replaces the CAs and the node's certificate, which expire, after checking that they parse. The node keeps its key.
fn replace_certificates(machine: &Machine) {
    let files = |cert, key| KeyFiles { cert: machine.path(cert), key: machine.path(key) };
    let renewal = Renewal {
        authority: files("etc/flux/ca.pem", "etc/flux/registry/ca-key.pem"),
        identity: files("var/lib/flux-registry/node.pem", "etc/flux/registry/node-key.pem"),
        node_id: 1,
        hosts: vec![machine.address.to_string()],
    };
    let ca = Authority::generate(CA_LIFETIME).expect("a CA");
    let of_context = machine.home.join(".config/flux/contexts/prod/ca.pem");
    for path in [&renewal.authority.cert, &machine.path("etc/flux/balancer/acme-ca"), &of_context] {
        pem::certificates(path).expect("the stored CA parses");
        fs::write(path, &ca.cert_pem).expect("the file is writable");
    }
    fs::write(&renewal.authority.key, ca.key_pem).expect("the file is writable");
    pem::certificates(&renewal.identity.cert).expect("the stored certificate parses");
    fs::remove_file(&renewal.identity.cert).expect("the file exists");
    let issued = renewal.issue_if_due().expect("the stored key is usable").expect("a certificate is due");
    fs::write(&renewal.identity.cert, issued.chain_pem).expect("the file is writable");
}

/// Requests `https://NAME/api/cart`. Returns the balancer's certificate in PEM without line ends, and the response.
async fn get(machine: &Machine, name: &str) -> anyhow::Result<(String, String)> {
    let config = ClientConfig::builder_with_provider(Arc::new(flux_tls::provider()))
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(flux_tls::server_verifier(|_, _, _, _| Ok(())))
        .with_no_client_auth();
    let tcp = TcpStream::connect((machine.address, HTTPS_PORT)).await?;
    let handshake = TlsConnector::from(Arc::new(config)).connect(flux_tls::server_name(name)?, tcp);
    let (mut stream, mut response) = (Box::pin(handshake).await?, String::new());
    let request = format!("GET /api/cart HTTP/1.1\r\nhost: {name}\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    tokio::time::timeout(TIMEOUT, stream.read_to_string(&mut response)).await??;
    let chain = stream.get_ref().1.peer_certificates().expect("a chain");
    Ok((pem::encode_certificate(&chain[0]).replace(['\r', '\n'], ""), response))
}

#[test]
fn balancer_serves_its_saved_catalog_routes_pauses_and_certificates_without_a_registry() {
    run(async {
        let mut machine = unpack("released_balancer");
        let saved = machine.read("var/lib/flux-balancer/certificates-first.json");
        let saved: Value = serde_json::from_str(&saved).expect("JSON");
        let listener =
            TcpListener::bind((machine.address, INSTANCE_PORT)).await.expect("the address is ours");
        let instance = axum::Router::new().fallback(async |uri: hyper::Uri| format!("got {uri}"));
        tokio::spawn(axum::serve(listener, instance).into_future());
        machine.start_balancer();
        for (name, status, body) in [
            ("early.test", 200, "got /cart"),
            ("late.test", 503, "closed"),
            ("web.test", 503, "No healthy backend"),
        ] {
            let status = format!("HTTP/1.1 {status}");
            let served = eventually(name, TIMEOUT, async || match get(&machine, name).await {
                Ok((served, response)) if response.starts_with(&status) && response.contains(body) => {
                    Ok(served)
                }
                other => Err(format!("{other:?}\n{}", machine.log("balancer"))),
            })
            .await;
            let mut records = saved["certificates"].as_object().expect("records by id").iter();
            let (_, record) = records.find(|(id, _)| id.starts_with(name)).expect("a saved certificate");
            assert!(served.contains(&text(&record["chain"][0])), "{name} has another certificate");
        }
    });
}

#[test]
fn node_service_and_context_work_with_their_files() {
    run(async {
        let mut machine = unpack("released_host");
        let before = files(&machine.path("etc"));
        machine.start_node();
        machine.await_voters(1).await;
        assert_eq!(Outcome::of(&mut machine.user_command("whoami -o json")).await.json()["name"], "late");
        let repeated = machine.ctl(&format!("init {}", machine.flags())).await.ok();
        assert!(repeated.err.contains("already initialised"), "{repeated:?}");
        assert!(files(&machine.path("etc")) == before, "a repeated init has changed the files");

        machine.start_service();
        eventually("the service runs the deployed version", TIMEOUT, async || {
            let list = machine.json("list").await;
            let mut instances = list["instances"].as_array().into_iter().flatten();
            if instances.any(|it| it["service"] == "web" && it["version"] == "v2") {
                Ok(())
            } else {
                Err(machine.log("web"))
            }
        })
        .await;
        // This uses the host's token.
        machine.ctl("uninstall web").await.ok();
        assert!(!machine.path("etc/flux/services/web.env").exists());
    });
}

#[test]
fn one_command_adds_the_internal_listener() {
    run(async {
        let machine = unpack("released_internal");
        let (before, address) = (machine.read("etc/flux/balancer.yaml"), format!("{}:7090", machine.address));
        for _ in 0..2 {
            machine.ctl("hosts internal").await.ok();
        }
        let (after, entry) = (
            machine.read("etc/flux/balancer.yaml"),
            format!("  - {{ address: \"{address}\", internal: true }}\n"),
        );
        assert_eq!(after.split_once(&entry).map(|(start, end)| [start, end].concat()), Some(before));
        assert_eq!(
            machine
                .read("etc/flux/client.env")
                .matches(&format!("FLUX_INTERNAL_URL=http://{address}\n"))
                .count(),
            1
        );
        Outcome::of(&mut machine.server("balancer", "check")).await.ok();
    });
}
