//! Tests of `cluster.json` and the list of recent clusters.

use std::path::Path;

use super::{Recent, State};
use crate::{Options, Pid};

fn state(owner: Option<Pid>, temporary: bool) -> State {
    let options = Options::default();
    let plan = crate::launcher::plan::plan(&options, Path::new("/d"), Path::new("/c"), 32_768, |_| true);
    State::new(temporary, owner, (&options).into(), plan.expect("the default options are valid").specs)
}

#[test]
fn state_round_trips_and_a_newer_format_is_rejected() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    assert_eq!(State::load(dir.path()).expect_err("none yet").kind(), std::io::ErrorKind::NotFound);
    let mut written = state(Some(Pid::me()), false);
    written.processes[0].run = Some(Pid::me());
    written.save(dir.path()).expect("the directory is writable");
    let read = State::load(dir.path()).expect("just written");
    assert_eq!(read.processes[0].running(), Some(Pid::me()));
    assert_eq!(read.processes[1].spec, written.processes[1].spec);
    written.format += 1;
    written.save(dir.path()).expect("the directory is writable");
    let refused = State::load(dir.path()).expect_err("newer than the program");
    assert!(refused.to_string().contains("newer"), "{refused}");
}

#[test]
fn missing_host_defaults_to_loopback() {
    let mut older = serde_json::to_value(state(None, false)).expect("the value serializes");
    older["template"]
        .as_object_mut()
        .expect("the template is an object")
        .remove("host")
        .expect("the template has a host");
    let read: State = serde_json::from_value(older).expect("the host is optional");
    assert_eq!(read.template.host, Options::default().host);
}

#[test]
fn recent_list_finds_running_clusters_and_sweeps_dead_ones() {
    let base = tempfile::tempdir().expect("a temporary directory");
    let recent = Recent::at(base.path().join("recent")).expect("the directory is writable");
    let dead = Some(Pid { started: Pid::me().started - 1, ..Pid::me() });
    for (name, owner, temporary) in [
        ("old", Some(Pid::me()), false),
        ("live", Some(Pid::me()), true),
        ("kept", dead, false),
        ("gone", dead, true),
    ] {
        let dir = base.path().join(name);
        std::fs::create_dir(&dir).expect("the directory is writable");
        state(owner, temporary).save(&dir).expect("the directory is writable");
        recent.push(&dir).expect("the directory is writable");
    }
    assert_eq!(recent.running(), Some(base.path().join("live")));
    recent.sweep();
    assert!(!base.path().join("gone").exists());
    assert!(base.path().join("kept").exists());
    assert_eq!(recent.list(), ["old", "live", "kept"].map(|name| base.path().join(name)));
    recent.push(&base.path().join("old")).expect("the directory is writable");
    assert_eq!(recent.running(), Some(base.path().join("old")));
}
