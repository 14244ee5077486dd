//! `reload --supervisor`, which replaces the supervisor under a running program.

use std::fs;
use std::os::unix::fs::symlink;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::{Rig, is_running};
use crate::cli::run;

const FLAGS: &str = "web --host 127.0.0.1 --port auto --restart always --env-file env";

fn install(rig: &Rig, program: &str) {
    let _ = fs::remove_file(rig.path("registryctl"));
    symlink(program, rig.path("registryctl")).expect("a link");
}

async fn start(code: &str) -> Rig {
    let mut rig = Rig::new().await;
    install(&rig, env!("CARGO_BIN_EXE_registryctl"));
    rig.write("env", "WORD=kept");
    rig.python("app.py", code);
    rig.start(&format!("exec ./registryctl run {FLAGS} -- python3 app.py first >out"));
    rig.ready().await;
    rig
}

/// Returns the command's messages, once the supervisor is at rest.
async fn hand_over(rig: &Rig) -> String {
    let end = tokio::time::Instant::now() + crate::DEADLINE;
    loop {
        let (_, _, err) = run(rig.shell(&format!("$CTL reload --supervisor {}", rig.pid()))).await;
        if !err.contains("is busy") || tokio::time::Instant::now() > end {
            return err;
        }
    }
}

#[tokio::test]
async fn program_keeps_its_process_registration_and_output() {
    let code = "note(f'pid {os.getpid()}')
note(f'child {subprocess.Popen([\"sleep\", \"60\"]).pid}')
threading.Thread(target=serve).start()
for number in range(10**6):
    os.write(1, b'%d\\n' % number)
    time.sleep(0.002)";
    let rig = start(code).await;
    let client = flux::Client::connect([rig.node.url()]).expect("a client");
    let before = client.list(None).await.expect("a list").value;
    for (program, outcome) in [
        ("/missing", "cannot run ./registryctl"),
        ("/bin/true", "cannot take over"),
        (env!("CARGO_BIN_EXE_registryctl"), "has taken over"),
        (env!("CARGO_BIN_EXE_registryctl"), "has taken over"),
    ] {
        install(&rig, program);
        let err = hand_over(&rig).await;
        assert!(err.contains(outcome), "{program}: {err}{}", rig.read("log"));
    }
    let (length, processes) = (rig.read("out").len(), [rig.noted("pid").await, rig.noted("child").await]);
    rig.until("more output", || rig.read("out").len() > length).await;
    assert!(processes.iter().all(|pid| is_running(pid)));
    assert_eq!(client.list(None).await.expect("a list").value, before);
    rig.signal(Signal::SIGKILL);
    rig.until("the end of the processes", || !processes.iter().any(|pid| is_running(pid))).await;
    assert!(rig.read("out").lines().zip(0..).all(|(line, number)| line.parse() == Ok(number)));
}

#[tokio::test]
async fn crash_afterwards_restarts_with_the_last_reload_and_its_variables() {
    let mut rig = start("note(f'{sys.argv[1]} {os.environ[\"WORD\"]} {os.getpid()}'); serve()").await;
    run(rig.shell(&format!("$CTL reload {} -- {FLAGS} -- python3 app.py second", rig.pid()))).await;
    let pid = rig.noted("second kept").await.parse().expect("a process id");
    rig.write("env", "WORD='half");
    rig.write("events", "");
    assert!(hand_over(&rig).await.contains("has taken over"), "{}", rig.read("log"));
    kill(Pid::from_raw(pid), Signal::SIGUSR1).expect("the process exists");
    rig.logged("(SIGUSR1)").await;
    let pid = rig.noted("second kept").await;
    assert!(hand_over(&rig).await.contains("has taken over"), "{}", rig.read("log"));
    rig.stop().await;
    let client = flux::Client::connect([rig.node.url()]).expect("a client");
    assert!(!is_running(&pid) && client.list(None).await.expect("a list").value.is_empty());
}
