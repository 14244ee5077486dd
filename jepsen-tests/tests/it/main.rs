//! Tests of the binary: checking recorded histories, and short runs against real processes.

#![cfg_attr(
    not(feature = "system-tests"),
    allow(dead_code, reason = "helpers are shared with the system tests")
)]

use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use expect_test::{Expect, expect};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

#[cfg(feature = "system-tests")]
mod network;
#[cfg(feature = "system-tests")]
mod power;
#[cfg(feature = "system-tests")]
mod runs;

const HEADER: &str = r#"{"format":"flux-history/1","seed":1,"nodes":["node-1"],"git":"unknown","argv":[],"start":"2026-11-22T10:00:00Z"}"#;

const GOOD: &str = r#"{"index":0,"time":1000,"process":0,"type":"invoke","f":"register","key":"web-1","value":10,"ttl_ms":3600000}
{"index":1,"time":2000,"process":0,"type":"ok","f":"register","key":"web-1","value":10,"revision":1}
{"index":2,"time":3000,"process":1,"type":"invoke","f":"read","key":"web-1","consistency":"linearizable"}
{"index":3,"time":4000,"process":1,"type":"ok","f":"read","key":"web-1","value":10,"revision":1,"reg_rev":1,"mod_rev":1}
{"index":4,"time":5000,"process":1,"type":"invoke","f":"list","key":null,"consistency":"linearizable","final":true}
{"index":5,"time":6000,"process":1,"type":"ok","f":"list","key":null,"value":[["web-1",10,1,1]],"revision":1,"final":true}
"#;

const TRANSCRIPT: &str = r#"{"time":10,"kind":"open","service":null,"endpoints":["http://127.0.0.1:1"]}
{"time":20,"kind":"reset","revision":0,"instances":[]}
{"time":1900,"kind":"events","revision":1,"events":[{"revision":1,"change":"put","entry":["web-1",10,1,1]}]}
"#;

fn jepsen() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_jepsen"));
    // `cargo system-test` has built `cluster`. Another build would replace it while other tests run it.
    command.env("RUST_BACKTRACE", "0").env_remove("CARGO");
    command
}

/// A generous timeout for starting nodes on a busy machine.
const TEST_TIMEOUT: Duration = Duration::from_secs(120);

/// A running `jepsen` process, which is killed and reaped on drop.
#[must_use]
struct Running(Child);

impl Running {
    /// Starts `command` and waits until `shows`, which receives its pid, reports that the nodes are running.
    fn begin(command: &mut Command, shows: impl Fn(u32) -> bool) -> Self {
        let mut run = Self(command.stdout(Stdio::piped()).spawn().expect("the binary runs"));
        testkit::wait::eventually_blocking("a run begins", TEST_TIMEOUT, || {
            let has_begun = shows(run.pid());
            let is_running = run.0.try_wait().expect("a child").is_none();
            assert!(has_begun || is_running, "the run ended by itself: {}", run.output());
            has_begun
        });
        run
    }

    fn pid(&self) -> u32 {
        self.0.id()
    }

    /// Sends `signal`, asserts exit code 1, and returns the output.
    fn interrupt(mut self, signal: Signal) -> String {
        let pid = i32::try_from(self.pid()).expect("Linux pids are below 2^22");
        kill(Pid::from_raw(pid), signal).expect("the process is running");
        let output = self.output();
        assert_eq!(self.0.wait().expect("a child").code(), Some(1), "{output}");
        output
    }

    /// Returns the standard output, once the process has closed it.
    fn output(&mut self) -> String {
        let mut output = String::new();
        self.0.stdout.take().expect("the stream is piped").read_to_string(&mut output).expect("text");
        output
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

/// A run that has ended.
struct Run {
    pid: u32,
    /// The directory with the run's files.
    dir: PathBuf,
    output: Output,
}

/// Runs `jepsen run` in a subdirectory of `dir`, and retries an inconclusive run. `--tries` cannot be used, because it
/// deletes the files of a passing run.
fn run_in(dir: &Path, args: &[&str]) -> Run {
    let mut tries = 1;
    loop {
        let dir = dir.join(format!("run-{tries}"));
        let mut run = jepsen();
        run.arg("run").args(args).arg("--dir").arg(&dir).stdout(Stdio::piped()).stderr(Stdio::piped());
        let run = run.spawn().expect("the binary runs");
        let pid = run.id();
        let output = run.wait_with_output().expect("the run exits");
        if tries == 3 || !proves_nothing(&dir) {
            return Run { pid, dir, output };
        }
        tries += 1;
    }
}

/// Returns whether the run in `dir` was inconclusive.
fn proves_nothing(dir: &Path) -> bool {
    let Ok(results) = std::fs::read(dir.join("results.json")) else { return false };
    let results: Value = serde_json::from_slice(&results).expect("JSON");
    results["verdict"] == "proves nothing"
}

/// Asserts the output and exit code of `jepsen check`.
#[track_caller]
fn check(history: &str, transcript: &str, passes: bool, expected: Expect) {
    check_gated("{}", history, transcript, passes, expected);
}

/// Like [`check`], with the coverage requirements `gates`.
#[track_caller]
fn check_gated(gates: &str, history: &str, transcript: &str, passes: bool, expected: Expect) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("history.jsonl");
    let header = HEADER.trim_end_matches('}');
    std::fs::write(&file, format!("{header},\"gates\":{gates}}}\n{history}")).expect("write");
    std::fs::write(dir.path().join("watch-w1.jsonl"), transcript).expect("write");
    let output = jepsen().arg("check").arg(&file).output().expect("the binary runs");
    expected.assert_eq(text(&output).trim_end());
    assert_eq!(output.status.code(), Some(i32::from(!passes)));
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
}

#[test]
fn a_good_history_passes() {
    check(
        GOOD,
        TRANSCRIPT,
        true,
        expect![
            "passed: 3 operations (3 ok at 600000/s, 0 failed, 0 unknown), 0 faults, 1 revisions seen by 1 watchers, 0 entries of the nodes' logs, 0 violations"
        ],
    );
}

#[test]
fn missed_coverage_fails() {
    check_gated(
        r#"{"faults":["kill-leader"],"judged_min":{"expiries":1}}"#,
        GOOD,
        TRANSCRIPT,
        false,
        expect![[r#"
        coverage: kill-leader was not installed and healed
        coverage: 0 leases expired, under 1
        FAILED: 3 operations (3 ok at 600000/s, 0 failed, 0 unknown), 0 faults, 1 revisions seen by 1 watchers, 0 entries of the nodes' logs, 0 violations, 2 coverage requirements missed"#]],
    );
}

#[test]
fn a_lost_write_is_found() {
    let lost = GOOD.replace(r#""value":[["web-1",10,1,1]]"#, r#""value":[]"#);
    check(
        &lost,
        TRANSCRIPT,
        false,
        expect![[r#"
        violation S3: line 5 differs from revision 1 in 1 places: web-1 None, expected Record { value: Some(10), reg_rev: 1, mod_rev: 1 }
        violation D1: the final read of the cluster (line 5) lacks web-1, acknowledged at 1 (line 1)
        FAILED: 3 operations (3 ok at 600000/s, 0 failed, 0 unknown), 0 faults, 1 revisions seen by 1 watchers, 0 entries of the nodes' logs, 2 violations"#]],
    );
}

#[test]
fn a_stale_read_is_found() {
    let stale = GOOD.replace(
        r#""f":"read","key":"web-1","value":10,"revision":1,"reg_rev":1,"mod_rev":1"#,
        r#""f":"read","key":"web-1""#,
    );
    check(
        &stale,
        TRANSCRIPT,
        false,
        expect![[r#"
        violation S3: line 3 did not find web-1, which was registered
        FAILED: 3 operations (3 ok at 600000/s, 0 failed, 0 unknown), 0 faults, 1 revisions seen by 1 watchers, 0 entries of the nodes' logs, 1 violations"#]],
    );
}

#[test]
fn a_gap_in_a_watch_is_found() {
    let gap = TRANSCRIPT.replace(r#""kind":"events","revision":1"#, r#""kind":"events","revision":2"#);
    check(
        GOOD,
        &gap,
        false,
        expect![[r#"
        violation W3: no watcher received revisions 2 to 2
        FAILED: 3 operations (3 ok at 600000/s, 0 failed, 0 unknown), 0 faults, 1 revisions seen by 1 watchers, 0 entries of the nodes' logs, 1 violations"#]],
    );
}

#[test]
fn a_broken_history_is_refused() {
    check(
        &GOOD.replace("\"index\":3", "\"index\":4"),
        TRANSCRIPT,
        false,
        expect!["error: line 5: found index 4, expected 3"],
    );
}

#[test]
fn history_exports_as_edn() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("history.jsonl");
    std::fs::write(&file, format!("{HEADER}\n{GOOD}")).expect("write");
    let output = jepsen().arg("edn").arg(&file).output().expect("the binary runs");
    expect![[r#"
        {:index 0 :time 1000 :process 0 :type :invoke :f :write :value ["web-1" 10]}
        {:index 1 :time 2000 :process 0 :type :ok :f :write :value ["web-1" 10] :revision 1}
        {:index 2 :time 3000 :process 1 :type :invoke :f :read :value ["web-1" nil]}
        {:index 3 :time 4000 :process 1 :type :ok :f :read :value ["web-1" 10] :revision 1 :reg-rev 1 :mod-rev 1}
        {:index 4 :time 5000 :process 1 :type :invoke :f :list :value [nil nil]}
        {:index 5 :time 6000 :process 1 :type :ok :f :list :value [nil {"web-1" 10}] :revision 1}
    "#]]
    .assert_eq(&text(&output));
    assert_eq!(output.status.code(), Some(0));
}

#[test]
fn invalid_arguments_exit_with_2() {
    // `--expect-violation` needs a rule, and power cuts accept only D1.
    for wrong in ["run --nodes 0", "run --expect-violation", "power-cuts --expect-violation S2"] {
        let output = jepsen().args(wrong.split(' ')).output().expect("the binary runs");
        assert_eq!(output.status.code(), Some(2), "{}", text(&output));
    }
}

fn last_line(output: &Output) -> String {
    last_line_of(&String::from_utf8_lossy(&output.stdout)).to_owned()
}

fn last_line_of(output: &str) -> &str {
    output.lines().next_back().unwrap_or_default()
}

/// Asserts that no process has its working directory inside the run's directory.
fn assert_all_gone(run: &Path) {
    let run = run.canonicalize().expect("the run kept its directory");
    let left: Vec<_> = Path::new("/proc")
        .read_dir()
        .expect("Linux")
        .flatten()
        .filter(|entry| std::fs::read_link(entry.path().join("cwd")).is_ok_and(|cwd| cwd.starts_with(&run)))
        .map(|entry| entry.file_name())
        .collect();
    assert!(left.is_empty(), "still running: {left:?}");
}
