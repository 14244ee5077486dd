//! The ends of the roster's entries.

use registry_catalog::Place;

use super::*;

fn machine(address: &str) -> Place {
    Place::Machine(address.to_owned())
}

impl Leader {
    /// Starts a balancer with the name `lb`.
    fn start(&mut self, id: &str, place: Place) {
        self.apply(Command::JoinAt { id: id.into(), name: "lb".into(), place });
        self.ack(id, &[]);
    }

    /// Lets time pass while only the balancers `live` report, and applies the leader's changes to the roster.
    fn run(&mut self, seconds: u64, live: &[&str]) {
        for _ in 0..seconds {
            self.pass(1);
            live.iter().for_each(|id| self.ack(id, &[]));
            for (command, _) in self.tracker.roster_changes(self.now) {
                self.apply(command);
            }
        }
    }

    fn close(&mut self, id: &str) {
        self.seq += 1;
        let ack = Acknowledgement { id: id.into(), seq: self.seq, ..Acknowledgement::default() };
        let details = Details { is_closing: true, ..Details::default() };
        self.report_details(&ack, details);
    }

    pub(super) fn report_details(&mut self, ack: &Acknowledgement, details: Details) {
        let extension = Extension { details, ..Extension::default() };
        let record = |tracker: &mut Tracker| tracker.acknowledge(&self.catalog, ack, self.now);
        let (receipt, _) =
            self.tracker.acknowledge_with(&self.catalog, ack, Some(&extension), record).expect("valid");
        assert_eq!(receipt, Receipt::Accepted);
    }

    fn roster(&self) -> String {
        let entries = self.catalog.roster().iter().map(|(id, it)| format!("{id} {:?}", it.phase()));
        Vec::from_iter(entries).join(", ")
    }
}

#[test]
fn new_process_replaces_a_silent_one_at_its_place() {
    // The places of the old and the new process, and for how many seconds both run.
    for (old, new, together, expected) in [
        (machine("a"), machine("a"), 0, "new Serving"),
        (machine("a"), machine("b"), 0, "new Serving, old Lost"),
        (machine("a"), machine("a"), 10, "new Serving, old Lost"),
        (Place::Host, Place::Host, 10, "new Serving"),
        (machine("a"), Place::Host, 0, "new Serving, old Lost"),
    ] {
        let mut leader = Leader::new(0, &[]);
        leader.start("old", old.clone());
        leader.start("new", new.clone());
        leader.run(together, &["old", "new"]);
        assert_eq!(leader.roster(), "new Serving, old Serving");
        leader.run(20, &["new"]);
        assert_eq!(leader.roster(), expected, "{old:?} {new:?} {together}");
    }
}

#[test]
fn old_process_replaces_its_silent_successor_only_after_a_failed_upgrade() {
    for (has_taken_over, expected) in [(true, "new Lost, old Closing"), (false, "old Serving")] {
        let mut leader = Leader::new(0, &[]);
        leader.start("old", Place::Host);
        leader.start("new", Place::Host);
        leader.run(30, &["old"]);
        assert_eq!(leader.roster(), "new Lost, old Serving");
        if has_taken_over {
            leader.close("old");
            leader.run(1, &[]);
        }
        leader.run(40, &["old"]);
        assert_eq!(leader.roster(), expected);
    }
}

#[test]
fn balancer_that_was_closing_is_never_lost() {
    for (place, expected) in [(machine("a"), ""), (Place::Host, "lb-1 Stopped")] {
        let mut leader = Leader::new(0, &[]);
        leader.start("lb-1", place);
        leader.close("lb-1");
        leader.run(1, &[]);
        leader.tracker = Tracker::new(&leader.catalog, LOST_AFTER, leader.now, 0);
        for _ in 0..20 {
            leader.pass(1);
            assert_eq!(leader.tracker.count(State::Lost), 0);
        }
        leader.run(1, &[]);
        assert_eq!(leader.roster(), expected);
        assert_eq!(leader.describe(&Barrier::Settings { revision: 0 }), "holds");
    }
}

#[test]
fn new_leader_knows_the_lost_balancers_but_a_jump_of_its_clock_removes_none() {
    let mut leader = Leader::new(0, &[]);
    leader.start("gone", machine("a"));
    leader.start("back", machine("b"));
    leader.run(15, &[]);
    leader.tracker =
        Tracker::new(&leader.catalog, LOST_AFTER, leader.now, 2 * REMOVE_AFTER.as_millis() as u64);
    assert_eq!(leader.tracker.count(State::Lost), 2);
    leader.run(4, &["back"]);
    assert_eq!(leader.roster(), "back Serving, gone Lost");
}

#[test]
fn balancer_without_a_place_joins_again() {
    let mut leader = Leader::new(0, &[]);
    leader.apply(Command::Join { id: "lb".into(), name: "lb".into(), service: None });
    let ack = Acknowledgement { id: "lb".into(), seq: 9, ..Acknowledgement::default() };
    assert_eq!(leader.send(&ack), Receipt::NotJoined);
}

#[test]
fn new_process_replaces_a_silent_one_with_its_state_directory() {
    use flux_records::participant::id;
    // The new process's directory, for how many seconds both run, and how many entries remain.
    for (directory, together, expected) in [(Some(1), 0, 1), (Some(2), 0, 2), (None, 0, 2), (Some(1), 10, 2)]
    {
        let (old, new) = (id("lb", 7, Some(1)), id("lb", 8, directory));
        let mut leader = Leader::new(0, &[]);
        leader.start(&old, machine("a"));
        leader.start(&new, machine("b"));
        leader.run(together, &[&old, &new]);
        leader.run(20, &[&new]);
        assert_eq!(leader.catalog.roster().iter().len(), expected, "{directory:?} {together}");
    }
}

#[test]
fn barrier_names_a_stopped_balancer() {
    let mut leader = Leader::new(0, &[]);
    leader.start("old", Place::Host);
    leader.close("old");
    leader.run(20, &[]);
    let goal = Barrier::Settings { revision: 0 }.goal(&leader.catalog, &mut None).expect("a goal");
    let verdict = leader.tracker.verdict(&goal, leader.now);
    assert!(
        verdict.holds && verdict.warnings.iter().any(|text| text.contains("lb has stopped")),
        "{verdict:?}"
    );
}
