//! A restore brings back no removed host, no host of an earlier `init`, and no ended instance.

use super::machine::{Machine, Outcome};
use crate::support::{TIMEOUT, eventually, run};

#[test]
fn removed_and_lost_hosts_stay_out() {
    run(async {
        let (old, _) = Machine::first("restore_old", "").await;
        let (second, backup) = (Machine::new("restore_old", "second"), old.home.join("backup"));
        second.join(&old.invite("--roles services").await).await.ok();
        old.ctl("token create ci --grant read").await.ok();
        Outcome::of(old.command("snapshot save").arg(&backup)).await.ok();
        old.ctl("hosts remove second").await.ok();

        // It has the name of the first host.
        let (new, _) = Machine::first("restore_new", "").await;
        for machine in [&old, &new] {
            let tokens =
                async || machine.json("token list").await["tokens"].as_array().expect("a list").clone();
            let mut before = tokens().await;
            before.retain(|token| token["name"] != "ci");
            for flags in ["--keep", "--replace --yes"] {
                Outcome::of(machine.command(&format!("snapshot restore {flags}")).arg(&backup)).await.ok();
                let hosts = machine.json("hosts").await["hosts"].clone();
                assert!(hosts[0]["address"] == machine.address.to_string() && hosts[1].is_null(), "{hosts}");
                let (ci, others): (Vec<_>, Vec<_>) =
                    tokens().await.into_iter().partition(|token| token["name"] == "ci");
                assert_eq!((ci.len(), &others), (1, &before), "{flags}");
            }
        }
    });
}

#[test]
fn running_service_stays_registered() {
    run(async {
        let (mut host, _) = Machine::first("restore_running", "").await;
        let backup = host.home.join("backup");
        Outcome::of(host.command("snapshot save").arg(&backup)).await.ok();
        let mut install = host.command(&format!("install web --host {} -- python3", host.address));
        Outcome::of(install.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/deploys/server.py")))
            .await
            .ok();
        host.start_service();
        let instance = async || host.json("instances").await["instances"][0].clone();
        eventually("the service registers", TIMEOUT, async || !instance().await.is_null()).await;
        let before = instance().await;
        assert_eq!(before["metadata"]["flux-supervisor"], "run");
        let done =
            Outcome::of(host.command("-o json snapshot restore --replace --yes").arg(&backup)).await.json();
        assert_eq!((&done["removed"], &done["kinds"]["host"]["kept"]), (&0.into(), &1.into()), "{done}");
        assert_eq!(instance().await, before);
    });
}

#[test]
fn placement_ends_with_its_host_and_is_not_restored_without_it() {
    run(async {
        let (old, _) = Machine::first("placed_old", "").await;
        let (mut second, backup) = (Machine::new("placed_old", "second"), old.home.join("backup"));
        second.join(&old.invite("--roles services").await).await.ok();
        second.install().await;
        second.start_service();
        let is_saved = async |machine: &Machine, file: &std::path::Path| {
            Outcome::of(machine.command("snapshot save --force").arg(file)).await.ok();
            Outcome::of(machine.command("snapshot inspect").arg(file)).await.ok().out.contains("\nplacement ")
        };
        eventually("the host is placed", TIMEOUT, async || is_saved(&old, &backup).await).await;
        second.kill().await;
        old.ctl("hosts remove second").await.ok();

        let (new, _) = Machine::first("placed_new", "").await;
        for (machine, flags, expected) in
            [(&old, "", false), (&new, "", false), (&new, " --revert hosts", true)]
        {
            Outcome::of(machine.command(&format!("snapshot restore --keep{flags}")).arg(&backup)).await.ok();
            assert_eq!(is_saved(machine, &machine.home.join("now")).await, expected, "{flags}");
        }
    });
}
