//! What `run --image` asks of the engine. The tests with a real Docker daemon are in `cluster/tests/external/containers`.

use nix::sys::signal::Signal;

use super::Rig;
use crate::cli::run;

/// Stands in for Podman: notes each call but those for the id, and has a leftover container and no image. Its pull is slower than the start timeout.
const ENGINE: &str = r#"#!/bin/sh
[ $1 = container ] || echo "$*" >>events
case $1 in
ps) echo flux-web-left ;;
image) exit 1 ;;
info) echo journald ;;
pull) sleep "${PULL_S:-0}"; [ "$2" != shop:absent ] || { echo 'manifest unknown' >&2; exit 125; } ;;
run) echo $$ >pid; exec python3 app.py ;;
stop) kill "$(cat pid)" ;;
esac"#;

async fn rig() -> Rig {
    let rig = Rig::new().await;
    rig.python("app.py", "serve()");
    rig.write("source", ENGINE);
    assert_eq!(run(rig.shell("install source engine")).await.0, 0);
    rig
}

#[tokio::test]
async fn image_is_pulled_before_the_start_timeout_and_the_container_is_removed() {
    let mut rig = rig().await;
    let flags = "--start-timeout 12s --version v2 --image 'shop:{version}' --container-port 3000";
    rig.start(&format!("PULL_S=12 exec $RUN --engine ./engine {flags} -- --env A=b -- server --fast"));
    let started = rig.noted("run --name").await;
    rig.ready().await;
    let port =
        flux::Client::connect([rig.node.url()]).expect("a client").list(None).await.expect("a list").value[0]
            .port;
    rig.stop().await;
    let [name, "--label", label, ..] = started.split(' ').collect::<Vec<_>>()[..] else {
        panic!("{started}")
    };
    let calls = rig.read("events").replace(name, "NAME").replace(label, "LABEL");
    let expected = format!(
        "ps --all --filter label=LABEL --format {{{{.Names}}}}
info --format {{{{.LoggingDriver}}}}
image inspect shop:v2
pull shop:v2
image inspect shop:v2
ps --all --filter label=LABEL --format {{{{.Names}}}}
ps --all --filter label=LABEL --format {{{{.Names}}}}
rm --force flux-web-left
run --name NAME --label LABEL --publish 127.0.0.1:{port}:3000 --env PORT=3000 --env FLUX_LISTEN_IP=0.0.0.0 --env FLUX_LISTEN=0.0.0.0:3000 \
--env FLUX_SERVICE=web --env FLUX_ENDPOINTS={} --env FLUX_VERSION=v2 \
--env A=b shop:v2 server --fast
stop -t 10 NAME
rm --force NAME
",
        rig.node.url()
    );
    assert_eq!(calls, expected);
}

#[tokio::test]
async fn container_is_removed_when_run_is_killed() {
    let mut rig = rig().await;
    rig.start("exec $RUN --engine ./engine --image shop");
    rig.ready().await;
    let started = rig.noted("run --name").await;
    rig.signal(Signal::SIGKILL);
    rig.noted(&format!("rm --force {}", started.split(' ').next().expect("a name"))).await;
}

#[tokio::test]
async fn mistakes_start_no_container() {
    let rig = rig().await;
    for (flags, expected, message) in [
        ("--image shop:absent", 1, "cannot pull shop:absent: manifest unknown"),
        ("--image 'shop:{version}'", 2, "needs a version"),
        ("--image shop -- python3 app.py", 2, "\"python3\" is not a flag of the container engine"),
        ("--image shop -- --env A=b python3", 2, "\"python3\" is not a flag"),
        ("--image shop -- --name=web", 2, "--name cannot be used"),
        ("--image shop --pull never", 1, "is not on this host"),
        ("--image shop --pull never -- --pull=always", 2, "--pull conflicts"),
        ("--image shop --env A=1 -- -eA=2", 2, "A has another value"),
        ("--image shop --follow --version ../v1", 2, "invalid --version"),
        ("--image shop --internal --tcp-port 6379", 2, "has --tcp-port and no volume"),
        ("--image shop --internal --tcp-port 6379 -- -v /etc/passwd:/etc/users", 2, "no volume"),
        ("--image shop --copies 2 -- -v data:/data", 2, "the 2 copies would all write to data"),
    ] {
        let (code, _, err) = run(rig.shell(&format!("$RUN --engine ./engine {flags}"))).await;
        assert!(code == expected && err.contains(message), "{flags}: {code} {err}");
    }
    assert!(!rig.read("events").contains("run --name"));
    let (code, _, err) = run(rig.shell("$RUN --engine ./absent --image shop")).await;
    assert!(code == 127 && err.contains("install Docker or Podman"), "{code} {err}");
}

#[tokio::test]
async fn port_is_published_only_on_the_instances_addresses() {
    for (flags, port) in [("--host localhost", ""), ("--url http://localhost:1", "1")] {
        let rig = rig().await;
        rig.write("app.py", "");
        let line = format!("$CTL run web --engine ./engine --image shop --stop-signal TERM {flags}");
        let (_, _, err) = run(rig.shell(&line)).await;
        let started = rig.noted("run --name").await;
        assert!(started.contains(&format!("--publish 127.0.0.1:{port}")), "{started}");
        let mut sides = started.split("--publish ").skip(1);
        assert!(sides.all(|side| side.starts_with("127.0.0.1:") || side.starts_with("[::1]:")), "{started}");
        assert!(started.contains("--stop-signal SIGTERM") && !err.contains("firewall"), "{started} {err}");
    }
}

#[tokio::test]
async fn open_port_and_unused_flags_are_named() {
    let rig = rig().await;
    rig.write("app.py", "");
    for (flags, warning) in [
        ("--host 0.0.0.0", "neither does a host firewall"),
        ("--container-port 3000 -- --net=host", "--container-port has no effect"),
        ("--stop-signal INT -- --stop-signal QUIT", "--stop-signal has no effect"),
        ("-- --stop-timeout 60", "use --grace"),
        ("--directory .", "--directory has no effect"),
        ("--any-listener", "--any-listener has no effect"),
    ] {
        let (_, _, err) =
            run(rig.shell(&format!("$CTL run web --engine ./engine --image shop {flags}"))).await;
        assert!(err.contains(warning), "{flags}: {err}");
    }
}

/// Stands in for an engine whose image has `VOLUME /data`. It notes when a container starts, with its volume, and stops.
const ENGINE_WITH_VOLUME: &str = r#"#!/bin/sh
case "$1 $2" in
"image inspect") echo '[{"Id": "sha256:1", "Config": {"Volumes": {"/data/": {}}}}]' ;;
"run "*)
    echo $$ >"$3.pid"
    PORT=$(echo "$*" | sed -E 's/.*PORT=([0-9]+).*/\1/')
    echo "start $(echo "$*" | grep -o -- '--volume=[^ ]*')" >>events
    export PORT && exec python3 app.py ;;
"stop "*) echo stop >>events; kill "$(cat "$4.pid")" ;;
"rm "*) [ "$3" != --volumes ] || echo delete >>events ;;
esac"#;

#[tokio::test]
async fn volume_of_the_image_outlasts_its_container_and_has_one_user() {
    let [first, second] = [1, 2].map(|slot| format!("start --volume=flux.web.{slot}.data:/data\n"));
    for (flags, expected) in [
        ("", format!("{first}stop\n{first}")),
        ("--copies 2", format!("{first}{second}stop\nstop\n{first}{second}")),
        ("--overlap", format!("{first}{first}stop\n")),
        ("--discard-volumes", "start \nstart \nstop\ndelete\n".to_owned()),
        ("-- --tmpfs /data", "start \nstart \nstop\n".to_owned()),
        ("-- --volume=own:/data", "start --volume=own:/data\nstop\nstart --volume=own:/data\n".to_owned()),
    ] {
        let mut rig = rig().await;
        rig.write("source", ENGINE_WITH_VOLUME);
        assert_eq!(run(rig.shell("install source engine")).await.0, 0);
        rig.start(&format!("exec $RUN --engine ./engine --state-dir . --image localhost/shop {flags}"));
        rig.ready().await;
        let (code, _, err) = run(rig.shell(&format!("$CTL reload {}", rig.pid()))).await;
        assert_eq!((code, rig.read("events")), (0, expected), "{flags}: {err}{}", rig.read("log"));
        rig.stop().await;
    }
}

#[tokio::test]
async fn port_is_published_on_all_addresses_only_behind_nat() {
    if !nix::unistd::geteuid().is_root() {
        assert!(std::env::var_os("CI").is_none(), "namespaces need root");
        return;
    }
    // Each supervisor has a network of its own, in which the address arrives once it waits.
    for (variable, flags, late, expected) in [
        ("", "--host 10.0.0.2", "10.0.0.2", "10.0.0.2:"),
        ("", "--url http://100.64.0.2:8000", "100.64.0.2", "100.64.0.2:8000"),
        ("FLUX_HOST_ADDRESS=10.0.0.2", "", "10.0.0.2", "10.0.0.2:"),
        ("", "--host 203.0.113.5 --no-nat", "203.0.113.5", "203.0.113.5:"),
        ("", "--host 203.0.113.5 --port 8000", "", "8000:8000"),
        ("", "--host 10.0.0.2 --nat --port 8000", "", "8000:8000"),
    ] {
        let mut rig = rig().await;
        rig.write("app.py", "import time; time.sleep(60)");
        let line = format!("$CTL run web --engine ./engine --image shop {flags}");
        rig.start(&format!("{variable} exec unshare --net sh -c 'ip link set lo up; exec {line}'"));
        if !late.is_empty() {
            rig.logged(&format!("waiting for {late}")).await;
            assert_eq!(rig.read("events"), "");
            let add = format!("nsenter --net --target {} ip address add {late}/32 dev lo", rig.pid());
            assert_eq!(run(rig.shell(&add)).await.0, 0);
        }
        let started = rig.noted("run --name").await;
        let sides: Vec<_> = started.split("--publish ").skip(1).collect();
        assert!(sides.len() == 1 && sides[0].starts_with(expected), "{flags}: {started}");
    }
}

#[tokio::test]
async fn installed_container_without_a_volume_still_starts() {
    let mut rig = rig().await;
    rig.start(
        "FLUX_INSTALLED=1 exec $RUN --engine ./engine --state-dir . --image shop --internal --tcp-port 6379",
    );
    rig.noted("run --name").await;
    rig.logged("warning: the container has --tcp-port and no volume").await;
}
