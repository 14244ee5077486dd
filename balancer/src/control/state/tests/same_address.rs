//! Records that share an address.

use super::*;

const URL: &str = "http://10.0.0.1:80";

impl Script {
    /// Registers `id` of `service` at `url`, at the time `ms`.
    fn register(&mut self, ms: u64, id: &str, service: &str, url: &str) {
        self.revision += 1;
        let record = Record { service: service.into(), incarnation: self.revision, ..record(id, Some(url)) };
        let change = Change::Events { revision: self.revision, events: vec![Event::Put(record)] };
        self.state.apply(change, self.start + Duration::from_millis(ms));
        self.line(&format!("{ms} tick"));
    }

    /// Runs `line`, and returns the state of each endpoint.
    fn states(&mut self, line: &str) -> String {
        self.line(line).split(['|', ';']).nth(1).unwrap().trim().to_owned()
    }
}

/// Returns a script in which `old` of the service `shop` was up, and has refused connections since 6 s.
fn crashed() -> Script {
    let mut s = Script::new(Policy::default());
    s.register(0, "old", "shop", URL);
    s.line("1 ok old");
    s.line("6000 tick");
    assert_eq!(s.states("6001 refused old"), "old=down");
    s
}

#[test]
fn only_the_newest_record_of_a_service_counts() {
    for (first, second, want) in [
        (URL, "http://10.0.0.1/", "superseded"),
        ("http://App.test:80", "http://app.test.", "superseded"),
        ("http://[::1]:80", "http://[0:0::1]:80", "superseded"),
        (URL, "http://10.0.0.1:81", "up"),
        ("http://10.0.0.1/one", "http://10.0.0.1/two", "up"),
    ] {
        let mut s = Script::new(Policy::default());
        s.register(0, "z", "web", first);
        s.line("1 ok z");
        s.register(2, "a", "web", second);
        assert_eq!(s.states("3 ok a"), format!("a=up z={want}"), "{first} and {second}");
    }
}

#[test]
fn snapshot_order_does_not_matter() {
    for incarnations in [[1, 2, 3], [3, 1, 2], [2, 3, 1]] {
        let mut s = Script::new(Policy::default());
        let at = |(id, incarnation)| Record { incarnation, ..record(id, Some(URL)) };
        let records = ["a", "b", "c"].into_iter().zip(incarnations).map(at).collect();
        s.state.apply(Change::Reset { revision: 3, records }, s.start);
        let counts = s.state.endpoints.iter().map(|member| member.superseded.is_none());
        assert!(counts.eq(incarnations.map(|incarnation| incarnation == 3)), "{incarnations:?}");
    }
}

#[test]
fn old_record_stays_out_for_its_ttl_after_the_newer_one_leaves() {
    let mut s = Script::new(Policy::default());
    s.register(0, "old", "web", URL);
    s.register(1000, "new", "web", URL);
    assert_eq!(s.states("2000 gone new"), "old=superseded");
    assert_eq!(s.states("10999 tick"), "old=superseded");
    assert_eq!(s.states("11000 tick"), "old=unproven");
    assert_eq!(s.states("11001 ok old"), "old=up");
}

#[test]
fn registering_again_makes_a_record_the_newest() {
    let mut s = Script::new(Policy::default());
    s.register(0, "a", "web", URL);
    s.register(1, "b", "web", URL);
    s.register(2, "a", "web", URL);
    assert_eq!(s.states("60000 tick"), "a=unproven b=superseded");
}

/// Revisions start again from 1 in a registry that has lost its data.
#[test]
fn stale_record_does_not_supersede_one_of_a_new_cluster() {
    let mut s = Script::new(Policy::default());
    s.revision = 900;
    s.register(0, "old", "web", URL);
    s.line("1 reset");
    s.revision = 0;
    s.register(2, "new", "web", URL);
    assert_eq!(s.states("3 ok new"), "new=up old=superseded");
}

#[test]
fn refusing_record_of_another_service_is_out_for_one_ttl() {
    let mut s = crashed();
    s.register(7000, "new", "web", URL);
    assert_eq!(s.states("7001 ok new"), "old=superseded new=up");
    assert_eq!(s.states("16999 tick"), "old=superseded new=up");
    assert_eq!(s.states("17000 tick"), "old=unproven new=up");
}

#[test]
fn new_process_may_pass_the_old_health_check_before_it_registers() {
    let mut s = crashed();
    for line in ["6400 tick", "6401 ok old", "6800 tick"] {
        s.line(line);
    }
    assert_eq!(s.states("6801 ok old"), "old=up");
    s.register(7000, "new", "web", URL);
    assert_eq!(s.states("7001 ok new"), "old=superseded new=up");
}

#[test]
fn one_process_can_serve_two_services() {
    // It registers both before it listens.
    let mut s = Script::new(Policy::default());
    s.register(0, "a", "shop", URL);
    s.line("1 refused a");
    s.register(5, "b", "web", URL);
    assert_eq!(s.states("6 refused b"), "a=down b=down");
    for line in ["400 tick", "401 ok a", "401 ok b", "800 tick", "801 ok a"] {
        s.line(line);
    }
    assert_eq!(s.states("801 ok b"), "a=up b=up");

    // It crashes, and registers both again.
    for line in ["7000 tick", "7001 refused a", "7001 refused b"] {
        s.line(line);
    }
    s.register(8000, "a", "shop", URL);
    s.register(8001, "b", "web", URL);
    for line in ["8002 ok a", "8002 ok b", "8400 tick"] {
        s.line(line);
    }
    assert_eq!(s.states("8401 ok a"), "a=up b=up");
}
