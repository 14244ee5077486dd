//! Short runs against real processes.

use std::path::{Path, PathBuf};

use nix::sys::signal::Signal;
use serde_json::Value;

use crate::{Run, Running, assert_all_gone, jepsen, last_line, last_line_of, run_in, text};

/// Takes about a minute: a real cluster, 12 s of faults, the long final fault and the checkers.
#[test]
fn short_run_passes_and_can_be_rechecked() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let Run { dir: run, output: ran, .. } =
        run_in(dir.path(), &["--seed", "3", "--time-limit-s", "12", "-v"]);
    assert!(ran.status.success(), "{}", text(&ran));
    let again = jepsen().arg("check").arg(run.join("history.jsonl")).output().expect("the binary runs");
    assert!(again.status.success(), "{}", text(&again));
    assert_eq!(last_line(&ran), last_line(&again));
    assert_all_gone(&run);

    // Removing one watch message must make the check fail.
    let transcript = run.join("watch-flux-1.jsonl");
    let messages = std::fs::read_to_string(&transcript).expect("every watcher has a transcript");
    let dropped = messages
        .lines()
        .filter(|line| line.contains(r#""kind":"events""#))
        .nth(20)
        .expect("hundreds of events");
    std::fs::write(&transcript, messages.replacen(&format!("{dropped}\n"), "", 1)).expect("write");
    let less = jepsen().arg("check").arg(run.join("history.jsonl")).output().expect("the binary runs");
    assert!(text(&less).contains("violation W3: watch flux-1"), "{}", text(&less));
    assert_eq!(less.status.code(), Some(1));
}

/// Takes a few seconds, because both runs are interrupted as soon as they start.
#[test]
fn soak_run_can_be_replayed() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let (soaked, output) = begun(home.path(), &["soak", "--seed", "7", "--profile", "processes"]);
    let command = "cargo jepsen run --seed 7 --time-limit-s 60 --profile processes --nodes 3";
    assert!(output.contains(command), "{output}");
    assert!(last_line_of(&output).starts_with("passed: 0 runs, 0 failed"), "{output}");

    let history = soaked.join("history.jsonl").display().to_string();
    let (replayed, output) = begun(home.path(), &["replay", &history]);
    assert_eq!(header(&replayed), header(&soaked));
    // A failed run, including an interrupted one, is kept and prints its replay command.
    let kept = replayed.join("history.jsonl");
    for line in
        [format!("kept: {}", kept.display()), format!("replay: cargo jepsen replay {}", kept.display())]
    {
        assert!(output.lines().any(|it| it == line), "{line} is not in {output}");
    }
}

/// Interrupts `jepsen` once it has started a run with seed 7. Returns the run's directory and the output.
fn begun(home: &Path, args: &[&str]) -> (PathBuf, String) {
    let run = |pid: u32| home.join(format!("jepsen-7-{pid}"));
    let under_way = Running::begin(jepsen().args(args).env("TMPDIR", home), |pid| {
        std::fs::metadata(run(pid).join("history.jsonl")).is_ok_and(|file| file.len() > 0)
    });
    let run = run(under_way.pid());
    let output = under_way.interrupt(Signal::SIGINT);
    assert_all_gone(&run);
    (run, output)
}

/// Returns the history's header without the start time.
fn header(run: &Path) -> Value {
    let history = std::fs::read_to_string(run.join("history.jsonl")).expect("the history exists");
    let mut header: Value = serde_json::from_str(history.lines().next().expect("a header")).expect("JSON");
    header["start"] = Value::Null;
    header
}
