//! What `run` does with its program's output.

use std::fs;
use std::process::Stdio;

use tokio::io::{AsyncReadExt, copy, sink};

use super::Rig;
use crate::DEADLINE;

#[tokio::test]
async fn output_is_passed_on_unchanged_and_in_order() {
    let program =
        r#"sh -c 'for n in $(seq 500); do echo $n; echo $API_KEY >&2; done; printf "\0\033[1m"; exit 3'"#;
    for (redirection, between) in [("", ""), ("2>&1", "sesame\n")] {
        let mut rig = Rig::new().await;
        rig.start(&format!("API_KEY=sesame exec $RUN -- {program} >out {redirection}"));
        assert_eq!(rig.exit_code().await, Some(3));
        let out = rig.read("out");
        let own: String =
            out.split_inclusive('\n').filter_map(|line| line.split("registryctl: ").next()).collect();
        assert_eq!(own, (1..=500).map(|n| format!("{n}\n{between}")).collect::<String>() + "\0\x1b[1m");
        assert_eq!((out + &rig.read("log")).matches("sesame\n").count(), 500);
    }
}

#[tokio::test]
async fn terminal_and_no_capture_leave_the_program_the_stream_itself() {
    for (flags, to, code) in [("", "out", 3), ("--no-capture", "out", 4), ("", "/dev/ptmx", 4)] {
        let mut rig = Rig::new().await;
        rig.start(&format!("exec $RUN {flags} -- sh -c '[ -p /dev/stdout ] && exit 3; exit 4' >{to}"));
        assert_eq!(rig.exit_code().await, Some(code), "{flags} {to}");
    }
}

#[tokio::test]
async fn stalled_reader_holds_only_the_program_and_a_flood_takes_no_memory() {
    const FLOOD_BYTES: u64 = 64 << 20;
    let mut rig = Rig::new().await;
    let code = "def flood():
    for block in [b'x' * 1023 + b'\\n'] * 32 + [b'x' * 1024] * 32:
        os.write(1, block * 1024)
        note('written')
threading.Thread(target=flood).start()
serve()";
    rig.python("app.py", code);
    let mut command = rig.shell("exec setsid $RUN -- python3 app.py");
    command.stdout(Stdio::piped());
    rig.spawn(command);
    rig.ready().await;
    assert_eq!(rig.read("events"), "");
    let status = format!("/proc/{}/status", rig.pid());
    let memory_kib = || -> Option<u64> {
        fs::read_to_string(&status).ok()?.split_once("RssAnon:")?.1.split_whitespace().next()?.parse().ok()
    };
    let before = memory_kib().expect("it is running");
    let mut out =
        rig.process.as_mut().and_then(|it| it.stdout.take()).expect("it is piped").take(FLOOD_BYTES);
    let read = tokio::time::timeout(DEADLINE, copy(&mut out, &mut sink())).await.expect("the output arrives");
    assert_eq!(read.ok(), Some(FLOOD_BYTES));
    let after = memory_kib().expect("it is running");
    assert!(after < before + 8_192, "{before} KiB, and then {after} KiB");
    rig.stop().await;
}

#[tokio::test]
async fn python_holds_back_no_output() {
    let mut rig = Rig::new().await;
    rig.python("app.py", "print('listening'); serve()");
    rig.start("unset PYTHONUNBUFFERED; exec $RUN -- python3 app.py >out");
    rig.ready().await;
    rig.stop().await;
    assert_eq!(rig.read("out"), "listening\n");
}
