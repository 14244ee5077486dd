//! Hosts that the releases at commits 063d211, 789f6c7, 23f4072, 0b1aa02 and 4983c8a have set up must keep working.
//!
//! The files in `released_COMMIT/` come from that release's programs, and must never be regenerated with newer ones. Each
//! host ran `init --root` with Pebble as its authority, `install web` at v1, a deploy of v2 and `login prod`. Pebble's
//! certificates last 200 years. There are two edits: `@ROOT@` stands for the root directory, and `nameServers` was added
//! to `balancer.yaml`. `registry-node/tests/it/released_COMMIT.rs` describes the node's data.
//!
//! The host of 789f6c7 also has Consul's port, variables, a grant and limits for `web`, and the service `cache` with
//! `--image`. `backup-1.tar.age` is its backup. Its CA was replaced by one from `tls init` that lasts 100 years.
//!
//! The host of 23f4072 has all of that, and also TCP ports, a floating address and a rotated backup key. `web` was installed
//! with `--on`, `--upload` and `--uses`. The policy `office` was added to `balancer.yaml`. The balancer's state has an expired
//! instance, and a route with that policy, which the registry has lost in a rollback.
//!
//! The host of 0b1aa02 is like that of 23f4072, without the policy and the rollback. It also has the service `shop`, whose six
//! copies have an operator's drains, maintenance and weights. A restart with `MODE=bad` has failed, which left the file
//! `shop.variables`. The supervisor was killed with SIGKILL, so the copies are still registered.
//!
//! The host of 4983c8a is like that of 0b1aa02, but `web` was installed without `--on`, and has a variable with the text
//! `${GREETING}`. The registry, and not the supervisor's file, has the operator's changes of the copies of `shop`.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use flux_tls::{
    KeyFiles,
    issue::{Authority, CA_LIFETIME, Renewal},
    pem,
    rustls::ClientConfig,
    tokio_rustls::TlsConnector,
};
use serde_json::{Value, json};
use testkit::{
    copy_tree,
    http::{self, Client},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use super::machine::{Machine, Outcome, files, text};
use crate::support::{EXE, TIMEOUT, eventually, run};

/// The address of the host, its instances and Pebble in the files.
const ADDRESS: &str = "127.0.0.63";
const HTTPS_PORT: u16 = 18443;
const INSTANCE_PORT: u16 = 18000;

const RELEASES: [&str; 5] = ["063d211", "789f6c7", "23f4072", "0b1aa02", "4983c8a"];

fn fixture(release: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/it/hosts/released_{release}"))
}

/// Returns the release's host, moved to a directory and an address of its own.
fn unpack(release: &str, test: &str) -> Machine {
    let machine = Machine::new(&format!("{test}_{release}"), "first");
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let fixture = fixture(release);
    let moved = |bytes| {
        let text = String::from_utf8(bytes).expect("the files are text");
        text.replace("@ROOT@", &machine.root.to_string_lossy())
            .replace(ADDRESS, &machine.address.to_string())
            // The balancer names this upgrade step, and does not start without it.
            .replace("\nstreamDrainTimeout:", "\nreconnectAfter:")
            .into_bytes()
    };
    copy_tree(&fixture.join("root"), &machine.root, &moved);
    copy_tree(&fixture.join("home"), &machine.home, &moved);
    let data = machine.path("var/lib/flux-registry/data");
    let node = package.join(format!("../registry-node/tests/it/released_{release}/node"));
    copy_tree(&node, &data, &|bytes| bytes);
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

/// Serves as the instances of `early` and `late`.
async fn start_instance(machine: &Machine) {
    let listener = TcpListener::bind((machine.address, INSTANCE_PORT)).await.expect("the address is ours");
    let instance = axum::Router::new().fallback(async |uri: hyper::Uri| format!("got {uri}"));
    tokio::spawn(axum::serve(listener, instance).into_future());
}

fn write_script(path: &Path, commands: &str) {
    fs::write(path, format!("#!/bin/sh\n{commands}\n")).expect("the directory is writable");
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("the file is ours");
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
    for release in RELEASES {
        run(serve_without_a_registry(unpack(release, "released_balancer")));
    }
}

async fn serve_without_a_registry(mut machine: Machine) {
    let saved = machine.read("var/lib/flux-balancer/certificates-first.json");
    let saved: Value = serde_json::from_str(&saved).expect("JSON");
    start_instance(&machine).await;
    machine.start_balancer();
    for (name, status, body) in [
        ("early.test", 200, "got /cart"),
        ("late.test", 503, "closed"),
        ("web.test", 503, "No healthy backend"),
    ] {
        let status = format!("HTTP/1.1 {status}");
        let served = eventually(name, TIMEOUT, async || match get(&machine, name).await {
            Ok((served, response)) if response.starts_with(&status) && response.contains(body) => Ok(served),
            other => Err(format!("{other:?}\n{}", machine.log("balancer"))),
        })
        .await;
        let mut records = saved["certificates"].as_object().expect("records by id").iter();
        let (_, record) = records.find(|(id, _)| id.starts_with(name)).expect("a saved certificate");
        assert!(served.contains(&text(&record["chain"][0])), "{name} has another certificate");
    }
}

#[test]
fn node_service_and_context_work_with_their_files() {
    for release in RELEASES {
        run(use_the_files(unpack(release, "released_host")));
    }
}

async fn use_the_files(mut machine: Machine) {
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
}

#[test]
fn image_service_starts_a_container_of_its_image() {
    let no_swap = ["--memory-swap=134217728"];
    for (release, flags) in
        [("789f6c7", &[][..]), ("23f4072", &no_swap), ("0b1aa02", &no_swap), ("4983c8a", &no_swap)]
    {
        run(start_the_container(unpack(release, "released_image"), flags));
    }
}

async fn start_the_container(mut machine: Machine, flags: &[&str]) {
    machine.start_node();
    machine.await_voters(1).await;
    // This engine only records its commands. The suite `containers` uses Docker.
    let engine = machine.home.clone();
    write_script(&engine.join("docker"), r#"echo "$@" >>"$HOME/docker.log""#);
    machine.start_container_service("cache", &engine);
    let parts = ["--memory=134217728", "cache:/data", ":6379", "redis-server --appendonly yes"];
    eventually("the engine gets the installed flags", TIMEOUT, async || {
        let commands = machine.log("docker");
        let has_flags =
            commands.lines().any(|line| parts.iter().chain(flags).all(|part| line.contains(part)));
        if has_flags && commands.contains("registry.example.com/cache:v1") {
            Ok(())
        } else {
            Err(format!("{commands}{}", machine.log("cache")))
        }
    })
    .await;
}

#[test]
fn backup_rebuilds_the_host_and_the_registry() {
    let calls = [("tcp_port", json!(16432)), ("tcp_tag", json!("early"))];
    for (release, settings) in
        [("789f6c7", &[][..]), ("23f4072", &calls), ("0b1aa02", &calls), ("4983c8a", &calls)]
    {
        run(rebuild(release, settings));
    }
}

/// `settings` are those of the service `early` that not every release has.
async fn rebuild(release: &str, settings: &[(&str, Value)]) {
    let old = unpack(release, "released_backup");
    let mut new = Machine::new(&format!("released_rebuilt_{release}"), "first");
    let restore = async |machine: &Machine| {
        let mut command = machine.command(&format!("init --name first --address {}", machine.address));
        command.arg("--restore").arg(fixture(release).join("backup-1.tar.age"));
        Outcome::of(command.arg("--backup-key").arg(old.path("etc/flux/registry/backup.key"))).await.ok()
    };
    let mut inspect = new.command("snapshot inspect");
    Outcome::of(inspect.arg(fixture(release).join("backup-1.tar.age")))
        .await
        .fails(6, "encrypted backup of a host");
    // With `--root`, the second call fills the registry.
    restore(&new).await;
    new.start_node();
    new.await_voters(1).await;
    let log = restore(&new).await.err;
    assert!(log.contains("web at version v2") && log.contains("cache at version v1"), "{log}");

    let original = |file: &str| {
        let text = fs::read_to_string(fixture(release).join("root").join(file)).expect("the file exists");
        // A restore moves only the paths of flux's own files.
        let moved = text.replace("@ROOT@/etc/flux", &new.path("etc/flux").to_string_lossy());
        moved.replace("@ROOT@", "/srv/a root").replace(ADDRESS, &new.address.to_string())
    };
    for file in [
        "etc/flux/ca.pem",
        "etc/flux/backup.pub",
        "etc/flux/registry/ca-key.pem",
        "etc/flux/balancer/seal.key",
        "etc/flux/balancer/acme-ca",
        "etc/flux/services/web.env",
        "etc/flux/services/cache.env",
        "etc/flux/variables/web.env",
        "etc/flux/variables/cache.env",
        "etc/systemd/system/flux-run@web.service.d/10-memory.conf",
        "etc/systemd/system/flux-run@web.service.d/10-sandbox.conf",
        "etc/systemd/system/flux-run@cache.service.d/10-image.conf",
    ] {
        assert_eq!(new.read(file), original(file), "{file}");
    }
    assert!(new.read("etc/flux/registry-node.yaml").contains(&format!("consul: {}:8500", new.address)));
    // Pebble's CA in the backup of 789f6c7 has expired.
    let acme_ca = "etc/flux/balancer/acme-ca";
    fs::copy(old.path(acme_ca), new.path(acme_ca)).expect("the file is writable");
    Outcome::of(&mut new.server("balancer", "check")).await.ok();

    for name in ["early", "late"] {
        assert_eq!(new.ctl(&format!("kv get {name}/colour")).await.ok().out, "blue");
        assert_eq!(new.json(&format!("service get {name}")).await["max_requests"], 7);
        assert!(new.ctl(&format!("routes {name}")).await.ok().out.contains(&format!("{name}.test/api")));
        assert!(new.ctl("certs").await.ok().out.contains(&format!("{name}.test")));
    }
    let early = new.json("service get early").await;
    assert!(settings.iter().all(|(name, value)| early[name] == *value), "{early}");
    let tokens = new.json("token list").await.to_string();
    assert!(tokens.contains("kv-write:late/") && tokens.contains("read:early"), "{tokens}");
}

#[test]
fn balancer_keeps_its_tcp_ports_and_the_policy_that_a_rollback_has_removed() {
    run(async {
        let mut machine = unpack("23f4072", "released_rollback");
        start_instance(&machine).await;
        machine.start_balancer();
        let url = format!("http://{}:16432/cart", machine.address);
        eventually("the TCP port of early forwards", TIMEOUT, async || {
            let reply = Client::new(false).try_send(http::request("GET", &url, &[], ""), TIMEOUT).await;
            reply.is_ok_and(|reply| reply.text() == "got /cart")
        })
        .await;

        machine.start_node();
        machine.await_voters(1).await;
        machine.ctl("service set kept --replace --route kept.test/new").await.ok();
        eventually("the balancer has read the registry's routes", TIMEOUT, async || {
            machine.read("var/lib/flux-balancer/endpoints-first.json").contains("/new")
        })
        .await;
        let (_, response) = get(&machine, "guarded.test").await.expect("the balancer responds");
        assert!(response.starts_with("HTTP/1.1 403"), "{response}");
    });
}

#[test]
fn commands_read_the_drains_the_floating_address_and_the_records_of_remote_commands() {
    for release in ["23f4072", "0b1aa02"] {
        run(run_the_commands(unpack(release, "released_commands")));
    }
}

async fn run_the_commands(mut machine: Machine) {
    machine.start_node();
    machine.await_voters(1).await;
    // `hosts refresh` writes the members' addresses, and `unpack` has moved the node.
    eventually("the node has recorded its address", TIMEOUT, async || {
        machine.log("node").contains("recorded the member's new addresses")
    })
    .await;
    let hosts = machine.ctl("hosts").await.ok().out;
    assert_eq!(hosts.lines().filter(|line| line.contains("drained")).count(), 2, "{hosts}");

    // Release 0.1.4 has set the address up without a guard.
    if machine.path("etc/flux/float/ready").exists() {
        let config = machine.read("etc/flux/float/keepalived.conf");
        let warning = machine.ctl("hosts refresh").await.ok().err;
        assert!(warning.contains("run `registryctl hosts float 192.0.2.1`"), "{warning}");
        assert_eq!(machine.read("etc/flux/float/keepalived.conf"), config);
        machine.ctl("hosts float 192.0.2.1").await.ok();
        assert!(!machine.path("etc/flux/float/ready").exists());
        assert!(machine.read("etc/flux/float/keepalived.conf").contains("track_file guard"));
    }
    fs::remove_file(machine.path("etc/flux/float/takeover")).expect("the file exists");
    machine.ctl("hosts refresh").await.ok();
    let script = machine.read("etc/flux/float/takeover");
    assert!(script.contains("192.0.2.1") && script.contains("echo taken"), "{script}");

    // The context's token may not restart the service, but the warning precedes that refusal.
    let warns = async || {
        Outcome::of(&mut machine.user_command("restart web")).await.err.contains("web.env has changed")
    };
    assert!(!warns().await);
    fs::write(machine.path("web.env"), "GREETING=hello\n").expect("the file is writable");
    assert!(warns().await);

    // A host that could not read its record of uploads would say that `--upload` did not create the directory.
    let ssh = format!(
        "[ \"$1\" != -G ] || exit 0\nwhile [ \"$1\" != -- ]; do shift; done\nshift 3\n\
         exec '{EXE}' registryctl --root '{}' \"$@\"",
        machine.root.display()
    );
    write_script(&machine.home.join("ssh"), &ssh);
    // The registry's record of the host still has the original address.
    let record = machine.read("etc/flux/host.json").replace(&machine.address.to_string(), ADDRESS);
    fs::write(machine.path("etc/flux/host.json"), record).expect("the file is writable");
    let mut deploy = machine.user_command("deploy web v1 --upload");
    deploy.arg(machine.path("srv/web/v2"));
    deploy.arg("--token-file").arg(machine.path("etc/flux/registry/root.token"));
    deploy.env("PATH", format!("{}:/usr/bin:/bin", machine.home.display()));
    Outcome::of(&mut deploy).await.fails(6, "has other files, and may be in use");
}

#[test]
fn resumed_hosts_keep_only_the_maintenance_that_an_operator_has_set() {
    for release in ["0b1aa02", "4983c8a"] {
        run(async {
            let mut machine = unpack(release, "released_resume");
            machine.start_node();
            machine.await_voters(1).await;
            for host in ["early", "late"] {
                // The host's balancer does not run, so the wait for it times out.
                machine.ctl(&format!("hosts resume {host} --deadline 1s")).await.fails(4, host);
                for status in ["up", "maintenance"] {
                    assert_eq!(
                        machine.json(&format!("get {host}-{status}")).await["instance"]["status"],
                        status
                    );
                }
            }
        });
    }
}

#[test]
fn supervisor_keeps_the_statuses_and_weights_of_its_registered_copies() {
    for release in ["0b1aa02", "4983c8a"] {
        let machine = unpack(release, "released_registered_copies");
        // The copies return to the address that they have in the registry.
        for path in
            [machine.path("etc/flux/services/shop.env"), machine.home.join(".local/state/flux/shop.slots")]
        {
            let moved = fs::read_to_string(&path).expect("the file exists");
            fs::write(path, moved.replace(&machine.address.to_string(), ADDRESS))
                .expect("the file is writable");
        }
        run(start_the_shop(machine));
    }
}

/// The registry knows no copy at the host's new address.
#[test]
fn supervisor_takes_the_statuses_and_weights_of_unknown_copies_from_its_file() {
    run(start_the_shop(unpack("0b1aa02", "released_unknown_copies")));
}

/// Checks that the copies of `shop` start with the variables that have served, and register as the operator left them.
async fn start_the_shop(mut machine: Machine) {
    machine.start_node();
    machine.await_voters(1).await;
    let stored = machine.json("instances shop").await["revision"].as_u64().expect("a revision");
    machine.start_named_service("shop");
    let copies = eventually("the six copies register", TIMEOUT, async || {
        let list = machine.json("instances shop").await;
        let instances = list["instances"].as_array().into_iter().flatten();
        let mut copies: Vec<_> = instances
            .filter(|it| it["reg_rev"].as_u64() > Some(stored))
            .map(|it| format!("{} {}", text(&it["status"]), it["weight"]))
            .collect();
        copies.sort();
        if copies.len() == 6 { Ok(copies) } else { Err(format!("{list}\n{}", machine.log("shop"))) }
    })
    .await;
    assert_eq!(
        copies,
        ["draining 100", "draining 100", "maintenance 100", "maintenance 100", "up 5", "up 6"]
    );
    assert!(machine.log("shop").contains("using the variables that have last served"));
}

#[test]
fn stored_variable_keeps_its_text() {
    run(async {
        let machine = unpack("4983c8a", "released_variables");
        assert_eq!(machine.ctl("exec web -- printenv SENDER").await.ok().out, "${GREETING}\n");
    });
}

#[test]
fn one_command_adds_the_internal_listener() {
    run(async {
        let machine = unpack("063d211", "released_internal");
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
