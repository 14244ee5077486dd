use expect_test::expect;
use flux_client::{InstanceTraffic, VersionTraffic};
use proto::registry::v1 as wire;

use super::*;

fn answer<T>(value: T) -> Answer<T> {
    let header =
        wire::ResponseHeader { revision: 7, cluster_id: "c1".to_owned(), node_id: 1, ..Default::default() };
    Answer::new(header, value)
}

fn summary(attempts: u64, failures: u64, p95_ms: f64) -> TrafficSummary {
    let mut summary = TrafficSummary::default();
    (summary.attempts, summary.failures, summary.p95_ms) = (attempts, failures, Some(p95_ms));
    (summary.rate, summary.failure_share) = (attempts as f64 / 60.0, failures as f64 / attempts as f64);
    summary.failing = summary.failure_share >= 0.05;
    summary
}

fn traffic() -> [ServiceTraffic; 1] {
    let version = |name: &str, summary| {
        let mut version = VersionTraffic::default();
        (version.version, version.summary) = (name.into(), summary);
        version
    };
    let mut instance = InstanceTraffic::default();
    (instance.id, instance.version, instance.summary) = ("b".into(), "v2".into(), summary(120, 120, 1_500.0));
    let mut web = ServiceTraffic::default();
    (web.service, web.summary, web.instances) = ("web".into(), summary(12_000, 121, 3.1), vec![instance]);
    web.versions = vec![version("v1", summary(11_880, 1, 0.5)), version("v2", summary(120, 120, 1_500.0))];
    [web]
}

fn states() -> States {
    let mut problem = wire::ServiceProblem { message: "b fails".into(), ..Default::default() };
    problem.set_cause(wire::service_problem::Cause::FailedRequests);
    let mut web = ServiceState { service: "web".into(), problems: vec![problem], ..Default::default() };
    web.set_state(service_state::State::Warning);
    [("web".to_owned(), web)].into()
}

#[test]
fn traffic_follows_the_other_columns() {
    let service =
        |name: &str| ServiceSummary::from(wire::ServiceSummary { name: name.into(), instances: 2, up: 2 });
    let instance = |id: &str| Instance::new("web", "h", 1).id(id);
    let output = Output { json: false };
    expect![[r#"
        SERVICE  INSTANCES  UP  STATE    RATE   FAILED  P95    VERSIONS                                                                PROBLEM
        idle     2          2   unknown  -      -       -      -                                                                       -
        web      2          2   warning  200/s  1.0%    3.1ms  v1 (198/s, 0.01% failed, p95 0.5ms), v2 (2.0/s, 100% failed, p95 1.5s)  b fails
    "#]]
    .assert_eq(&services(&output, &answer(vec![service("idle"), service("web")]), &traffic(), &Services::new(), &states()));
    expect![[r#"
        ID  SERVICE  STATUS  URL         WEIGHT  ZONE  VERSION  RATE   FAILED  P95   TRAFFIC
        a   web      up      http://h:1  100     -     -        -      -       -     -
        b   web      up      http://h:1  100     -     -        2.0/s  100%    1.5s  failing
    "#]]
    .assert_eq(&instances(&output, &answer(vec![instance("a"), instance("b")]), &traffic(), &Notes::new()));
    let notes =
        Notes::from([("b".to_owned(), Note { text: "lb-1: gets less traffic".into(), is_degraded: true })]);
    let text = instances(&output, &answer(vec![instance("a"), instance("b")]), &traffic(), &notes);
    assert!(text.contains("NOTE\n") && text.trim_end().ends_with(&notes["b"].text), "{text}");
}

#[test]
fn json_gains_the_traffic_and_the_state() {
    let list =
        answer(vec![ServiceSummary::from(wire::ServiceSummary { name: "web".into(), instances: 2, up: 2 })]);
    let output = Output { json: true };
    let mut value: Value =
        serde_json::from_str(&services(&output, &list, &traffic(), &Services::new(), &states())).unwrap();
    let [added, state, problems] = ["traffic", "state", "problems"]
        .map(|key| value["services"][0].as_object_mut().unwrap().remove(key).unwrap());
    assert_eq!((state, &problems[0]["cause"]), (json!("warning"), &json!("failed_requests")));
    assert_eq!((&added["failures"], &added["versions"][1]["failing"]), (&json!(121), &json!(true)));
    assert_eq!(line(&value), output.services(&list));
}
