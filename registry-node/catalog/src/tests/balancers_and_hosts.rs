//! Tests of the places and phases of balancers, and of the drains of hosts.

use flux_records::{
    SUPERVISOR_KEY,
    drain::{DrainState, HostDrain, MAINTENANCE_KEY},
};

use super::{foreign::restarted, *};
use crate::tables::{RowWrite, Table};

fn apply(catalog: &mut Catalog, command: Command) -> Applied {
    catalog.apply(7, &Proposal::new(command, Arc::default()))
}

/// Runs commands about the instance `a`, which is alone on its host, and returns its status.
fn status_after(script: &str) -> String {
    let mut catalog = Catalog::default();
    for line in script.split("; ") {
        let row = |state, spared: &[&str]| {
            let spared = spared.iter().map(|id| (*id).to_owned()).collect();
            let drain =
                HostDrain { state, spared, addresses: ["a".to_owned()].into(), ..HostDrain::default() };
            Command::WriteRows {
                table: Table::Pauses,
                writes: vec![RowWrite::put(HostDrain::key("h"), drain.encode())],
            }
        };
        let in_maintenance = |pairs: &[(&str, &str)]| {
            let spec = Spec {
                status: Status::Maintenance,
                metadata: pairs.iter().copied().collect(),
                ..spec("web", "a")
            };
            Command::Register { spec: spec.into(), expected: None }
        };
        let command = match line {
            "drain" => row(DrainState::Drained, &[]),
            "drain sparing" => row(DrainState::Drained, &["a"]),
            "resume" => row(DrainState::Resuming, &[]),
            "expire" => Command::Expire {
                term: 7,
                victims: vec![(id("a"), catalog.get(&id("a")).expect("registered").reg_rev)],
            },
            "as an old supervisor" => in_maintenance(&[(SUPERVISOR_KEY, "run")]),
            "as a supervisor" => in_maintenance(&[(SUPERVISOR_KEY, "run"), (MAINTENANCE_KEY, "operator")]),
            "as a script" => in_maintenance(&[]),
            "as a backup" => in_maintenance(&[(MAINTENANCE_KEY, "host")]),
            _ => parse(line).command,
        };
        let before = catalog.revision();
        let applied = apply(&mut catalog, command);
        assert_eq!(applied.revision > before, !applied.events.is_empty(), "{line}");
        catalog = restarted(&catalog);
    }
    let spec = &catalog.get(&id("a")).expect("it is registered").spec;
    format!(
        "{:?}{}",
        spec.status,
        spec.metadata.get(MAINTENANCE_KEY).map(|it| format!(" of {it}")).unwrap_or_default()
    )
}

#[test]
fn drain_of_a_host_leaves_the_own_status_alone() {
    for (script, expected) in [
        ("register web/a; drain", "Maintenance of host"),
        ("drain; register web/a", "Maintenance of host"),
        ("register web/a; drain; status a up", "Maintenance of host"),
        ("register web/a; drain; resume", "Up"),
        ("register web/a; drain; expire; resume; register web/a", "Up"),
        ("register web/a; status a maintenance; drain; resume", "Maintenance"),
        ("register web/a; status a maintenance; drain; status a up; resume", "Up"),
        ("register web/a; drain; status a maintenance; register web/a; resume", "Maintenance"),
        ("register web/a; drain; status a draining; resume", "Draining"),
        ("drain; as a supervisor; resume", "Maintenance"),
        ("drain; as a script; resume", "Maintenance"),
        ("drain; as an old supervisor; resume", "Up"),
        ("drain; resume; as an old supervisor", "Up"),
        ("as an old supervisor", "Maintenance"),
        ("as a backup", "Up"),
    ] {
        assert_eq!(status_after(&format!("level 9; {script}")), expected, "{script}");
    }
}

#[test]
fn drain_from_level_8_continues() {
    for (script, expected) in [
        ("drain", "Up"),
        ("drain; level 9", "Maintenance of host"),
        ("drain; status a maintenance; level 9; resume", "Up"),
        ("drain; status a maintenance; expire; level 9; resume; register web/a", "Up"),
        ("status a maintenance; drain sparing; level 9; resume", "Maintenance"),
    ] {
        assert_eq!(status_after(&format!("level 8; register web/a; {script}")), expected, "{script}");
    }
}

#[test]
fn host_has_one_stopped_balancer_until_the_next_joins() {
    let mut catalog = Catalog::default();
    catalog.apply(7, &parse("level 9"));
    let join = |id: &str| Command::JoinAt { id: id.into(), name: "h".into(), place: Place::Host };
    let stop = |id: &str, version| Command::SetPhase { id: id.into(), version, phase: Phase::Stopped };
    for (command, expected) in [
        (join("p"), "p Serving"),
        (join("q"), "p Serving, q Serving"),
        (Command::SetPhase { id: "q".into(), version: 2, phase: Phase::Lost }, "p Serving, q Lost"),
        (stop("p", 1), "q Lost"),
        (stop("q", 1), "q Lost"),
        (stop("q", 2), "q Stopped"),
        (Command::SetPhase { id: "q".into(), version: 2, phase: Phase::Closing }, "q Stopped"),
        (join("r"), "r Serving"),
    ] {
        apply(&mut catalog, command);
        catalog = restarted(&catalog);
        let entries = catalog.roster().iter().map(|(id, it)| format!("{id} {:?}", it.phase()));
        assert_eq!(Vec::from_iter(entries).join(", "), expected);
    }
}

#[test]
fn stored_bytes_of_level_9_are_read() {
    let mut catalog = Catalog::default();
    let mut frozen = Vec::new();
    catalog.apply(7, &parse("level 9"));
    let mut commands = vec![
        Command::JoinAt { id: "p".into(), name: "h".into(), place: Place::Host },
        Command::JoinAt { id: "q".into(), name: "lb".into(), place: Place::Machine("10.0.0.1".into()) },
    ];
    let phases = [Phase::Closing, Phase::Serving, Phase::Lost, Phase::Stopped];
    commands.extend(phases.map(|phase| Command::SetPhase { id: "p".into(), version: 1, phase }));
    for command in commands {
        let proposal = Proposal::new(command, Arc::default());
        catalog.apply(7, &proposal);
        let bytes = encode_proposal(&proposal);
        assert_eq!(decode_proposal(&bytes), Ok(proposal));
        frozen.push(hex(&bytes));
    }
    frozen.extend(restarted(&catalog).to_chunks().iter().map(|chunk| hex(chunk)));
    assert_same_as_stored(include_str!("../golden_level_9.txt"), &frozen);
}
