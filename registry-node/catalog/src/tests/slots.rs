//! Tests of retiring instances, and of the orders for the slots of supervisors.

use expect_test::expect_file;
use flux_records::{
    DEPLOYS_JSON, SUPERVISOR_ID_KEY, SUPERVISOR_KEY,
    slot::{CLAIM_KEY, SlotLabel},
};

use super::{foreign::restarted, *};
use crate::{
    deploys::{Phase as DeployPhase, Routing, Versions},
    tables::{RowWrite, Table},
};

/// A catalog and one supervisor. The id of a copy is its version and one more letter.
struct Site {
    catalog: Catalog,
    label: SlotLabel<'static>,
}

impl Site {
    fn after(script: &str) -> Site {
        Site::at_level(FEATURE_LEVEL, script)
    }

    fn at_level(level: u32, script: &str) -> Site {
        let label = SlotLabel { supervisor: 1, slot: 0, run: 1, status: "up", weight: 100 };
        let mut site = Site { catalog: Catalog::default(), label };
        site.apply(Command::SetFeatureLevel { level });
        for line in script.split("; ") {
            match line {
                "reboot" => site.label.run += 1,
                "another supervisor" => site.label.supervisor += 1,
                "another slot" => site.label.slot += 1,
                _ => site.apply(site.command(line)),
            }
        }
        site
    }

    fn apply(&mut self, command: Command) {
        let before = self.catalog.revision();
        let applied = self.catalog.apply(7, &Proposal::new(command, Arc::default()));
        assert!(!matches!(applied.outcome, Outcome::Refused(_)), "{applied:?}");
        assert_eq!(applied.revision - before, u64::from(!applied.events.is_empty()));
        assert!(applied.events.iter().all(|event| event.revision == applied.revision));
        self.catalog = restarted(&self.catalog);
    }

    fn command(&self, line: &str) -> Command {
        let (verb, name) = line.rsplit_once(' ').expect("a verb and a name");
        let reg_rev = || self.catalog.get(&id(name)).expect("it is registered").reg_rev;
        let register = |spec: Spec| Command::Register { spec: spec.into(), expected: None };
        let set = |status| Command::SetStatus { id: id(name), status, reg_rev: None };
        let plain =
            Spec { url: format!("http://h/{name}").into(), version: name[..1].into(), ..spec("web", name) };
        let label = self.label.to_string();
        let pairs = [(SUPERVISOR_KEY, "run"), (SUPERVISOR_ID_KEY, "f"), (CLAIM_KEY, label.as_str())];
        let copy = Spec { metadata: pairs.into_iter().collect(), ..plain.clone() };
        match verb {
            "start" => register(copy),
            "import" => register(Spec { status: Status::Draining, weight: 7, ..copy }),
            "register" => register(plain),
            "weigh" => register(Spec { weight: 5, ..plain }),
            "drain expired" => register(Spec {
                status: Status::Draining,
                ..self.catalog.expired_spec(&id(name)).expect("it is known")
            }),
            "up" => set(Status::Up),
            "drain" => Command::Drain { term: 7, id: id(name), reg_rev: reg_rev(), ready: None },
            "maintain" => set(Status::Maintenance),
            "retire" => Command::Retire { term: 7, id: id(name), reg_rev: reg_rev(), ready: None },
            "stop" => Command::Deregister { id: id(name), reg_rev: None },
            "expire" => Command::Expire { term: 7, victims: vec![(id(name), reg_rev())] },
            "try" => versions("1", Some(name)),
            "record" => versions(name, None),
            _ => panic!("unknown command: {line}"),
        }
    }

    fn describe(&self) -> String {
        let describe = |record: &Arc<Record>| {
            format!("{} {:?} {}", record.spec.id, record.spec.status, record.spec.weight)
        };
        Vec::from_iter(self.catalog.records().map(describe)).join(", ").replace(" 100", "")
    }
}

fn versions(current: &str, trial: Option<&str>) -> Command {
    let running = trial.map(|new| Routing {
        id: 1,
        old: current.into(),
        new: new.into(),
        phase: DeployPhase::Trial,
        share: 10,
        pin: false,
        allow_status_change: false,
        stop_first: false,
    });
    let versions = Versions { current: current.into(), running, ..Versions::default() };
    let row = [vec![DEPLOYS_JSON], serde_json::to_vec(&versions).expect("plain data")].concat();
    Command::WriteRows { table: Table::Deploys, writes: vec![RowWrite::put("web", row)] }
}

fn check_all(cases: &[(&str, &str)]) {
    for (script, expected) in cases {
        assert_eq!(Site::after(script).describe(), *expected, "{script}");
    }
}

#[test]
fn order_passes_to_the_successors_in_its_slot() {
    check_all(&[
        ("start 1a; drain 1a; stop 1a; start 1b", "1b Draining"),
        ("start 1a; retire 1a; drain 1a; stop 1a; start 1b", "1b Draining"),
        ("start 1a; start 1b; retire 1a; maintain 1a; stop 1a", "1b Maintenance"),
        ("start 1a; drain 1a; retire 1a; up 1a; start 1b", "1a Draining, 1b Up"),
        ("start 1a; maintain 1a; drain 1a; start 1b", "1a Maintenance, 1b Maintenance"),
        ("start 1a; drain 1a; weigh 1a; start 1a; start 1b", "1a Draining 5, 1b Draining 5"),
        ("start 1a; weigh 1a; register 1a; start 1b", "1a Up, 1b Up"),
        ("start 1a; drain 1a; expire 1a; start 1b; up 1a", "1b Up"),
        ("start 1a; expire 1a; drain expired 1a; start 1a", "1a Draining"),
        ("start 1a; drain 1a; another slot; start 1b", "1a Draining, 1b Up"),
        ("import 1a; stop 1a; start 1b", "1b Draining 7"),
    ]);
}

#[test]
fn requested_stop_ends_a_drain() {
    check_all(&[
        ("start 1a; weigh 1a; drain 1a; stop 1a; reboot; start 1b", "1b Up 5"),
        ("start 1a; drain 1a; reboot; start 1a", "1a Up"),
        ("start 1a; reboot; start 1b; drain 1a; stop 1a; start 1b", "1b Draining"),
        ("start 1a; maintain 1a; stop 1a; reboot; start 1b", "1b Maintenance"),
        ("start 1a; maintain 1a; stop 1a; another supervisor; start 1a", "1a Up"),
        ("start 1a; maintain 1a; expire 1a; another supervisor; start 1a", "1a Maintenance"),
    ]);
    assert!(Site::after("start 1a; drain 1a; reboot; start 1a").catalog.table(Table::Orders).is_empty());
}

#[test]
fn order_for_a_copy_on_trial_binds_only_that_copy_until_its_promotion() {
    check_all(&[
        ("start 1a; try 2; start 2a; drain 2a", "1a Up, 2a Draining"),
        ("start 1a; try 2; start 2a; drain 2a; expire 2a; start 2a", "1a Up, 2a Draining"),
        ("start 1a; try 2; start 2a; drain 2a; record 1; stop 2a; start 1a", "1a Up"),
        ("start 1a; try 2; start 2a; drain 2a; record 2; stop 1a; stop 2a; start 2b", "2b Draining"),
        ("start 1a; try 2; start 2a; drain 1a; up 2a", "1a Draining, 2a Up"),
        ("start 1a; try 2; start 2a; drain 1a; up 2a; drain 1a", "1a Draining, 2a Draining"),
    ]);
}

#[test]
fn only_the_owners_registration_ends_a_retirement() {
    check_all(&[
        ("start 1a; retire 1a; up 1a", "1a Draining"),
        ("start 1a; retire 1a; maintain 1a; up 1a", "1a Draining"),
        ("start 1a; retire 1a; weigh 1a; start 1b", "1a Draining 5, 1b Up 5"),
        ("start 1a; retire 1a; expire 1a; drain expired 1a; up 1a", "1a Draining"),
        ("start 1a; retire 1a; start 1a", "1a Up"),
        ("register 1a; retire 1a; up 1a", "1a Draining"),
        ("register 1a; retire 1a; register 1a", "1a Up"),
        ("register 1a; drain 1a; up 1a", "1a Up"),
    ]);
}

#[test]
fn expired_instance_counts_as_in_maintenance_only_under_that_order() {
    for (script, expected) in [
        ("register 1a; retire 1a; expire 1a", 0),
        ("register 1a; maintain 1a; retire 1a; expire 1a", 1),
        ("start 1a; retire 1a; expire 1a", 0),
        ("start 1a; maintain 1a; expire 1a", 1),
    ] {
        assert_eq!(Site::after(script).catalog.expired_in_maintenance().count(), expected, "{script}");
    }
}

#[test]
fn restored_row_applies_to_the_registered_copies() {
    let saved = Site::after("start 1a; maintain 1a").catalog;
    let rows = saved.table(Table::Orders).with_prefix("");
    let writes = rows.map(|(key, row)| RowWrite::put(key.clone(), row.value.clone())).collect();
    let mut site = Site::after("start 1b");
    site.apply(Command::WriteRows { table: Table::Orders, writes });
    assert_eq!(site.describe(), "1b Maintenance");
}

#[test]
fn bytes_of_level_10_are_frozen() {
    let site = Site::at_level(
        10,
        "start 1a; weigh 1a; drain 1a; try 2; start 2a; maintain 2a; retire 1a; expire 1a",
    );
    let proposal = Proposal::new(site.command("retire 2a"), Arc::default());
    let bytes = encode_proposal(&proposal);
    assert_eq!(decode_proposal(&bytes), Ok(proposal));
    let frozen = Vec::from_iter([bytes].iter().chain(&site.catalog.to_chunks()).map(|chunk| hex(chunk)));
    expect_file!["../golden_level_10.txt"].assert_eq(&frozen.join("\n"));
}
