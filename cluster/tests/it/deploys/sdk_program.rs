//! The program `examples/manual.rs`, compiled with this SDK and with that of the last release.

use std::{collections::BTreeSet, ffi::OsStr, fs::File};

use cluster::Options;
use hyper::Method;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tokio::process::Command;

use super::{client, expect};
use crate::support::{TIMEOUT, eventually, options, own_address, request, rest_urls, with_cluster};

#[cfg(feature = "examples")]
#[test]
fn program_registers_discovers_locks_and_drains() {
    check("sdk_program", env!("CARGO_BIN_EXE_manual").as_ref());
}

#[test]
#[ignore = "needs the build of an earlier release"]
fn program_of_4983c8a_registers_discovers_locks_and_drains() {
    check(
        "sdk_program_released",
        &std::env::var_os("RELEASED_PROGRAM").expect("RELEASED_PROGRAM names that build"),
    );
}

fn check(name: &str, program: &OsStr) {
    with_cluster(Options { nodes: 1, balancers: 1, backends: 2, ..options(name) }, async |cluster| {
        let (registry, host) = (client(cluster), own_address().to_string());
        let mut command = Command::new(program);
        command.envs([("SERVICE_NAME", "shop"), ("HOSTNAME", &host), ("PORT", "18000")]).kill_on_drop(true);
        command.env("REGISTRY_ENDPOINTS", Vec::from_iter(rest_urls(cluster).into_values()).join(","));
        let log = File::create(cluster.dir().join("shop.log")).expect("the directory is writable");
        let mut shop = command.stdout(log).spawn().expect("the program runs");
        let get = async |path: &str| {
            let (_, body) = request(Method::GET, &format!("http://{host}:18000/{path}"), None).await?;
            Ok::<_, String>(String::from_utf8_lossy(&body).into_owned())
        };
        let instances = async |service| registry.list(Some(service)).await.expect("a list").value;
        let id = eventually("it registers", TIMEOUT, async || instances("shop").await.pop()).await.id;
        expect(cluster, 0, &["wait", &id]).await;

        let (backends, mut picked) = (instances("hello").await, BTreeSet::new());
        eventually("it picks both backends", TIMEOUT, async || {
            picked.extend(get("pick").await);
            backends.iter().all(|backend| picked.contains(&backend.id))
        })
        .await;
        // The balancer and the program must both confirm.
        let drained = expect(cluster, 0, &["drain", &backends[0].id, "--wait"]).await;
        assert!(drained.contains("confirmed by 2"), "{drained}");
        for _ in 0..10 {
            assert_eq!(get("pick").await.as_ref(), Ok(&backends[1].id));
        }

        let fences = futures_util::future::join_all((0..4).map(|_| get("count"))).await;
        let fences = BTreeSet::from_iter(fences.iter().flatten().filter_map(|text| text.parse::<u64>().ok()));
        assert_eq!(fences.len(), 4);
        assert_eq!(
            expect(cluster, 0, &["kv", "get", "count/fence"]).await.parse().ok(),
            fences.last().copied()
        );
        assert_eq!(get("watch").await.as_deref(), Ok("count/fence"));

        let pid = Pid::from_raw(shop.id().expect("it runs").cast_signed());
        let stop = async {
            let has_begun = async || registry.keys().get("slow").await.is_ok_and(|key| key.value.is_some());
            eventually("the request has begun", TIMEOUT, has_begun).await;
            kill(pid, Signal::SIGTERM).expect("it is our child");
        };
        assert_eq!(tokio::join!(get("slow"), stop).0.as_deref(), Ok("finished"));
        assert!(shop.wait().await.expect("it is our child").success());
        assert_eq!(instances("shop").await, []);
    });
}
