//! A deploy reaches its result although the command, the leader or a host is killed. Three hosts serve 200 requests a second.

use std::time::{Duration, Instant};

use flux::DeployPhase::{self, Finishing, RollingBack, Starting, Steps, Trial};

use super::{Site, Traffic, full_size, result};
use crate::support::{leader, with_cluster};

/// The minimum drain time makes each phase last long enough to be seen.
const FLAGS: &str = "--version good0 --drain 2s";

/// The most requests that may fail with a host: those in flight, and those on connections that it had kept open.
const LOST_WITH_HOST_MAX: usize = 10;

/// How far from the kill such a request may have been sent.
const LOST_WITHIN: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Victim {
    Command,
    Leader,
    Host,
}

/// Runs one deploy for each of `phases`, in which it kills the `victims`. Only a rollback needs a broken release.
fn deploy_and_kill(name: &str, victims: &[Victim], phases: &[DeployPhase]) {
    with_cluster(full_size(name), async |cluster| {
        // A balancer tells the hosts apart by their addresses, when it repeats a request.
        let mut site = Site { are_apart: true, ..Site::start(cluster, 0, FLAGS).await };
        site.start_hosts(3).await;
        let mut current = "good0".to_owned();
        for (nth, phase) in phases.iter().copied().enumerate() {
            println!("killing {victims:?} in {phase:?}");
            let (new, code) =
                if phase == RollingBack { ("errors".into(), 7) } else { (format!("good{}", nth + 1), 0) };
            let winner = if code == 0 { new.clone() } else { current.clone() };
            let (traffic, leader) = (Traffic::start(cluster), leader(cluster).await);
            let mut command = site.command(&format!("deploy web {new} --hold 2s --check none"));
            site.reach(&new, phase).await;

            let killed_at = Instant::now();
            for victim in victims {
                match victim {
                    Victim::Leader => cluster.kill(&leader).await.expect("the leader is running"),
                    Victim::Host => site.hosts[0].kill().await.expect("the host is running"),
                    Victim::Command => {
                        command.kill().await.expect("the command is running");
                        command = site.command("deploys web --wait");
                    }
                }
            }
            result(command, code).await;

            if victims.contains(&Victim::Host) {
                site.settle(&winner, 2).await;
                site.restart(0).await;
            }
            assert_eq!(site.versions().await, [winner.as_str(); 3]);
            let failed = traffic.finish(&[&current, &winner]).await;
            let is_near = |at: Instant| at.max(killed_at) - at.min(killed_at) <= LOST_WITHIN;
            let allowed = if victims.contains(&Victim::Host) { LOST_WITH_HOST_MAX } else { 0 };
            assert!(failed.len() <= allowed, "{failed:#?}");
            assert!(failed.iter().all(|sent| sent.method == "POST" && is_near(sent.at)), "{failed:#?}");
            if victims.contains(&Victim::Leader) {
                cluster.start(&leader).await.expect("the node is stopped");
                cluster.wait_ready_of(&[&leader]).await.expect("the node returns");
            }
            current = winner;
        }
    });
}

const EVERY_PHASE: [DeployPhase; 5] = [Starting, Trial, Steps, Finishing, RollingBack];

#[test]
fn good_release_is_promoted_although_the_command_the_leader_and_a_host_are_killed() {
    deploy_and_kill("follow_kill_all", &[Victim::Command, Victim::Host, Victim::Leader], &[Steps]);
}

#[test]
#[ignore = "part of the full CI tier"]
fn command_is_killed_in_every_phase() {
    deploy_and_kill("follow_kill_command", &[Victim::Command], &EVERY_PHASE);
}

#[test]
#[ignore = "part of the full CI tier"]
fn leader_is_killed_in_every_phase() {
    deploy_and_kill("follow_kill_leader", &[Victim::Leader], &EVERY_PHASE);
}

#[test]
#[ignore = "part of the full CI tier"]
fn host_is_killed_in_every_phase() {
    deploy_and_kill("follow_kill_host", &[Victim::Host], &EVERY_PHASE);
}
