use std::process::Stdio;

use tokio::io::AsyncReadExt as _;
use tokio::process::Command;

use super::*;

#[tokio::test]
async fn limit_is_set_and_lifted() {
    let mut cat = Command::new("cat");
    let mut cat = cat
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .expect("the process is running");
    // After echoing a byte, `cat` has finished allocating.
    cat.stdin.as_mut().expect("the stream is piped").write_all(b"!").await.expect("write to cat");
    cat.stdout.as_mut().expect("the stream is piped").read_exact(&mut [0]).await.expect("read from cat");
    let pid = cat.id().and_then(|pid| Pid::of(pid.try_into().ok()?)).expect("the process is running");

    let limits = || {
        let limits =
            std::fs::read_to_string(format!("/proc/{}/limits", pid.pid)).expect("the process is running");
        let size = limits
            .lines()
            .find_map(|line| line.strip_prefix("Max address space"))
            .expect("the limit is listed");
        let mut words = size.split_whitespace().map(str::to_owned);
        words.next().zip(words.next()).expect("a soft and a hard limit")
    };
    let (_, most) = limits();
    let squeeze = MemoryPressure::begin(pid, "", 0).expect("the process is running");
    assert_eq!(limits(), (size_of_process(pid).expect("the process is running").to_string(), most.clone()));
    squeeze.end().expect("the process is running");
    assert_eq!(limits(), (most.clone(), most));
}
