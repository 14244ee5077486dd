//! A node renews its own certificate.

use std::{
    fs,
    time::{Duration, SystemTime},
};

use flux_tls::{
    Identity, KeyFiles,
    issue::{Authority, LIFETIME, Request},
};

use super::machine::{Machine, Outcome};
use crate::support::{TIMEOUT, eventually, run};

const DAY: Duration = Duration::from_hours(24);

fn own_files(machine: &Machine) -> KeyFiles {
    KeyFiles {
        cert: machine.path("var/lib/flux-registry/node.pem"),
        key: machine.path("etc/flux/registry/node-key.pem"),
    }
}

/// Gives the node a certificate that was issued `days` ago.
fn age(machine: &Machine, days: u32) {
    let ca =
        KeyFiles { cert: machine.path("etc/flux/ca.pem"), key: machine.path("etc/flux/registry/ca-key.pem") };
    let (hosts, issued_at) = (vec![machine.address.to_string()], SystemTime::now() - DAY * days);
    let request = Request { hosts, node_id: Some(1), issued_at, ..Request::new("old") };
    let issued = Authority::load(&ca).expect("the CA").issue(&request).expect("a certificate");
    fs::write(own_files(machine).key, issued.key_pem).expect("the file is writable");
    fs::write(own_files(machine).cert, issued.cert_pem + &machine.read("etc/flux/ca.pem"))
        .expect("the file is writable");
}

fn is_new(machine: &Machine) -> bool {
    Identity::load(&own_files(machine))
        .is_ok_and(|own| own.info.not_after > SystemTime::now() + LIFETIME - DAY)
}

#[test]
fn node_renews_its_certificate_while_it_runs_and_after_it_was_off() {
    run(async {
        let (mut machine, invitation) = Machine::first("renewal", "").await;
        age(&machine, 300);
        eventually("the running node renews its certificate", TIMEOUT, async || is_new(&machine)).await;
        machine.await_voters(1).await;

        machine.kill().await;
        age(&machine, 400);
        let (key, aside) = (machine.path("etc/flux/registry/ca-key.pem"), machine.home.join("ca-key.pem"));
        fs::rename(&key, &aside).expect("the file exists");
        Outcome::of(&mut machine.server("node", "--config"))
            .await
            .fails(1, "or rejoin: run `registryctl hosts remove first`");
        fs::rename(&aside, &key).expect("the file exists");
        machine.start_node();
        machine.await_voters(1).await;
        assert!(
            is_new(&machine) && machine.log("node").contains("because it had expired"),
            "{}",
            machine.log("node")
        );
        Machine::new("renewal", "second").join(&invitation).await.ok();
    });
}
