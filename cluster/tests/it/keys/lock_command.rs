//! `registryctl lock`.

use cluster::Cluster;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Child,
};

use super::{Outcome, client, ctl, one_node, run, soon, wait_for_waiters};
use crate::support::with_cluster;

fn start(cluster: &Cluster, flags: &str, script: &str) -> Child {
    ctl(cluster, &format!("lock {flags} -- sh -c")).arg(script).spawn().expect("the binary starts")
}

/// Reads the fencing number that the command prints.
async fn fence(child: &mut Child) -> u64 {
    let mut lines = BufReader::new(child.stdout.as_mut().expect("a pipe")).lines();
    let line = soon(lines.next_line()).await.expect("the pipe is readable");
    line.expect("the command starts").parse().expect("a number")
}

fn signal(child: &Child, signal: Signal) {
    kill(Pid::from_raw(child.id().expect("it runs").cast_signed()), signal).expect("it exists");
}

#[test]
fn commands_take_turns_and_keep_their_exit_codes() {
    with_cluster(one_node("lock_turns"), async |cluster| {
        client(cluster).await;
        let mut first =
            start(cluster, "job --ttl 1h", "sleep 99 & echo $FLUX_LOCK_FENCE; read line; exit 42");
        let earlier = fence(&mut first).await;
        for flag in ["--no-wait", "--max-wait 10ms"] {
            assert_eq!(
                run(cluster, &format!("lock job --ttl 1h {flag} -- echo ran")).await.ends(6, "held by"),
                b""
            );
        }
        let interrupted = start(cluster, "job --ttl 1h", "echo ran");
        wait_for_waiters(cluster, 1).await;
        let write = r#""$EXE" registryctl kv put k v --lock $FLUX_LOCK --fence $FLUX_LOCK_FENCE >&2"#;
        let mut second =
            start(cluster, "job --ttl 1h", &format!("{write} && echo $FLUX_LOCK_FENCE && exec sleep 99"));
        wait_for_waiters(cluster, 2).await;
        signal(&interrupted, Signal::SIGINT);
        assert_eq!(Outcome::of(interrupted).await.ends(130, "not started"), b"");

        drop(first.stdin.take());
        Outcome::of(first).await.ends(42, "left behind");
        assert!(fence(&mut second).await > earlier);
        run(cluster, &format!("kv put k late --lock job --fence {earlier}")).await.ends(6, "not held");
        signal(&second, Signal::SIGTERM);
        Outcome::of(second).await.ends(143, "");

        run(cluster, "lock job --no-wait --min-hold 1h -- ./absent").await.ends(127, "cannot start");
        run(cluster, "lock job --no-wait --min-hold 1h -- true").await.ok();
        run(cluster, "lock job --no-wait -- true").await.ends(6, "--min-hold");
        // cron mails all output.
        let skipped = run(cluster, "lock job --no-wait --min-hold 1h -- true").await;
        assert_eq!((skipped.0.status.code(), skipped.0.stderr.len()), (Some(6), 0));
        run(cluster, "kv end-wait job").await.ok();
        run(cluster, "lock job --no-wait -- true").await.ok();
        let deleting = start(cluster, "gone --ttl 1h", r#""$EXE" registryctl kv delete gone"#);
        Outcome::of(deleting).await.ends(4, "its key was deleted");
        run(cluster, "lock brief --min-hold 300ms -- true").await.ok();
        run(cluster, "lock brief -- true").await.ok();

        run(cluster, "lock k -- true").await.ok();
        assert_eq!(run(cluster, "kv get k").await.ok(), b"v");
    });
}

/// `Outcome::of` returns only when the command's processes are gone.
#[test]
fn command_ends_with_its_wrapper_or_its_lock() {
    const STUBBORN: &str = "trap '' TERM; setsid sleep 99 & echo $FLUX_LOCK_FENCE; sleep 99";
    with_cluster(one_node("lock_losses"), async |cluster| {
        client(cluster).await;
        // Like `su -`, this replaces both the process group and the environment.
        let mut killed = start(cluster, "killed", &format!("env -i setsid sleep 99 & sleep 1; {STUBBORN}"));
        let mut deleted = start(cluster, "deleted --ttl 5s", "echo $FLUX_LOCK_FENCE; exec sleep 99");
        let mut cut_off = start(cluster, "cut-off --ttl 5s --grace 1h --timeout-s 2", STUBBORN);
        let mut stopped = start(cluster, "stopped --ttl 5s --timeout-s 2", STUBBORN);
        for child in [&mut killed, &mut stopped, &mut deleted, &mut cut_off] {
            fence(child).await;
        }
        run(cluster, "kv delete deleted").await.ok();
        Outcome::of(deleted).await.ends(4, "its key was deleted");

        signal(&stopped, Signal::SIGSTOP);
        signal(&killed, Signal::SIGKILL);
        Outcome::of(killed).await;

        cluster.pause("node-1").await.unwrap();
        Outcome::of(cut_off).await.ends(4, "not renewed in time");
        Outcome::of(stopped).await.ends(4, "not renewed in time");
    });
}
