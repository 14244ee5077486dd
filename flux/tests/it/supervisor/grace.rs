//! How long each kind of program has between the stop signal and SIGKILL.

use futures_util::future::join_all;
use nix::sys::signal::Signal;

use super::Rig;
use crate::cli::run;

/// Exits 13 s after SIGTERM. With a directory in `argv[1]`, it writes to a file there meanwhile.
const SLOW: &str = "import tempfile
def stop(*_):
    note('signal')
    with tempfile.TemporaryFile(dir=(sys.argv[1:] or [None])[0]) as file:
        for _ in range(13):
            os.write(file.fileno(), bytes(8192) if sys.argv[1:] else b'')
            print('still here', flush=True)
            time.sleep(1)
    os._exit(0)
signal.signal(signal.SIGTERM, stop)
note('started')
serve() if 'PORT' in os.environ else time.sleep(60)";

/// The system's temporary directory may be in memory.
const DISK: &str = env!("CARGO_TARGET_TMPDIR");

const WORKER: &str = "$CTL run jobs --host 127.0.0.1 --port none --ready-after 100ms";

async fn start(line: &str) -> Rig {
    let mut rig = Rig::new().await;
    rig.python("app.py", SLOW);
    rig.start(&format!("exec {line} >/dev/null"));
    rig.noted("started").await;
    rig.ready().await;
    rig
}

#[tokio::test]
async fn only_a_job_and_the_saving_of_data_outlast_ten_seconds() {
    let check = async |(line, code): (String, i32)| {
        let mut rig = start(&line).await;
        rig.signal(Signal::SIGINT);
        assert_eq!(rig.exit_code().await, Some(code), "{line}: {}", rig.read("log"));
    };
    let cases = [
        (format!("{WORKER} -- python3 app.py"), 0),
        (format!("{WORKER} --grace 1s -- python3 app.py"), 137),
        (format!("$RUN --stop-first -- python3 app.py {DISK}"), 0),
        (format!("$RUN --stop-first --grace 1s -- python3 app.py {DISK}"), 137),
        ("$RUN --stop-first -- python3 app.py".to_owned(), 137),
        (format!("$RUN -- python3 app.py {DISK}"), 137),
    ];
    join_all(cases.map(check)).await;
}

#[tokio::test]
async fn second_ctrl_c_ends_the_wait_for_a_job() {
    let mut rig = start(&format!("{WORKER} -- python3 app.py")).await;
    rig.signal(Signal::SIGINT);
    rig.logged("waiting up to 10m").await;
    rig.signal(Signal::SIGINT);
    assert_eq!(rig.exit_code().await, Some(137), "{}", rig.read("log"));
}

#[tokio::test]
async fn reload_names_the_job_that_it_has_cut() {
    let rig = start(&format!("{WORKER} --grace 1s -- python3 app.py")).await;
    let (code, _, err) = run(rig.shell(&format!("$CTL reload {}", rig.pid()))).await;
    assert!(code == 0 && err.contains("it killed jobs-1, which was still running 1s after SIGTERM"), "{err}");
}

#[tokio::test]
async fn process_that_a_crashed_worker_has_left_does_not_get_the_time_of_a_job() {
    let mut rig = Rig::new().await;
    rig.start(&format!("exec {WORKER} -- sh -c 'trap \"\" TERM; sleep 60 & exit 3'"));
    assert_eq!(rig.exit_code().await, Some(3));
}

/// Like PostgreSQL, it waits for its clients after SIGTERM, and exits on SIGINT.
const POSTGRES: &str = "open('/proc/self/comm', 'w').write(sys.argv[1])
signal.signal(signal.SIGTERM, lambda *_: None)
signal.signal(signal.SIGINT, lambda *_: (note('fast'), os._exit(0)))
serve()";

#[tokio::test]
async fn postgres_does_not_wait_for_its_clients_unless_a_flag_says_so() {
    for (arguments, events) in [
        ("-- python3 app.py postgres", "fast\n"),
        ("-- sh -c 'python3 app.py postgres; true'", "fast\n"),
        ("--stop-signal TERM -- python3 app.py postgres", ""),
        ("-- python3 app.py other", ""),
    ] {
        let mut rig = Rig::new().await;
        rig.python("app.py", POSTGRES);
        rig.start(&format!("exec $RUN --grace 2s {arguments}"));
        rig.ready().await;
        rig.signal(Signal::SIGTERM);
        rig.exit_code().await;
        assert_eq!(rig.read("events"), events, "{arguments}");
    }
}
