//! An order survives the death of its balancer, or of the registry's leader, at each of its steps.

use std::collections::BTreeMap;

use super::{
    proxy::{NEW_ORDER, Step},
    rig::{LIMIT, Rig},
};
use crate::support::{eventually, leader, run};

const PATHS: [&str; 6] = [NEW_ORDER, "/authZ/", "/chalZ/", "/my-order/", "/finalize-order/", "/certZ/"];

/// Makes the first balancer order one name for each step, and stalls each order at its step. The authority validates at
/// the other two balancers.
async fn stall_orders(rig: &Rig) -> Vec<String> {
    let steps = PATHS.into_iter().flat_map(|path| [(path, false), (path, true)]);
    let traps: BTreeMap<String, Step> =
        steps.enumerate().map(|(n, step)| (format!("step{n}.example.com"), step)).collect();
    let names = Vec::from_iter(traps.keys().cloned());
    for (n, name) in names.iter().enumerate() {
        rig.resolve(name, rig.balancers[1 + n % 2]).await;
    }
    rig.proxy.state().traps = traps;
    rig.start_balancers(&[]).await;
    let hosts = Vec::from_iter(names.iter().map(String::as_str));
    rig.configure(0, &hosts);
    eventually("every order is stalled", LIMIT, async || match &rig.proxy.state().traps {
        traps if traps.is_empty() => Ok(()),
        traps => Err(format!("{traps:?}\n{}", rig.log(0))),
    })
    .await;
    (1..3).for_each(|n| rig.configure(n, &hosts));
    names
}

async fn assert_one_order_each(rig: &Rig, names: &[String], balancers: &[usize]) {
    for name in names {
        rig.served(name, balancers).await;
    }
    assert_eq!(rig.proxy.counts(), names.iter().map(|name| (name.clone(), 1)).collect());
}

#[test]
fn others_finish_the_orders_of_a_killed_balancer() {
    run(Box::pin(async {
        let rig = Rig::start("acme_kill_balancer", 1, false, &[]).await;
        let names = stall_orders(&rig).await;
        rig.cluster.kill("lb-1").await.expect("the balancer runs");
        assert_one_order_each(&rig, &names, &[1, 2]).await;
    }));
}

#[test]
fn orders_go_on_after_the_leader_is_killed() {
    run(Box::pin(async {
        let rig = Rig::start("acme_kill_leader", 3, false, &[]).await;
        let names = stall_orders(&rig).await;
        rig.cluster.kill(&leader(&rig.cluster).await).await.expect("the node runs");
        rig.proxy.release();
        assert_one_order_each(&rig, &names, &[0, 1, 2]).await;
    }));
}

#[test]
fn balancer_that_resumes_after_its_lease_changes_nothing() {
    run(Box::pin(async {
        let (rig, name) = (Rig::start("acme_fence", 1, false, &[]).await, "shop.example.com");
        rig.resolve(name, rig.balancers[1]).await;
        rig.proxy.state().traps.insert(name.into(), ("/certZ/", true));
        rig.start_balancers(&[]).await;
        rig.configure(0, &[name]);
        eventually("the order is stalled", LIMIT, async || rig.proxy.state().stalled.contains(name)).await;
        rig.cluster.pause("lb-1").await.expect("the balancer runs");
        (1..3).for_each(|n| rig.configure(n, &[name]));
        let first = rig.served(name, &[1, 2]).await;
        rig.proxy.release();
        rig.cluster.resume("lb-1").await.expect("the balancer runs");
        assert_eq!(rig.served(name, &[0, 1, 2]).await, first);
        rig.exits(0, &format!("certs renew {name} --wait")).await;
        let obtained: usize = (0..3).map(|n| rig.log(n).matches("obtained a certificate").count()).sum();
        assert_eq!((obtained, rig.proxy.counts()[name]), (2, 2));
    }));
}
