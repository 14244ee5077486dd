//! Tests of planned ports, addresses and arguments.

use std::path::Path;

use crate::{Host, Options, Ports, ProcessSpec};

use super::{Error, plan, plan_backend};

const DIR: &str = "/d";
const EXE: &str = "/bin/cluster";

fn planned(options: &Options, taken: &[u16]) -> (Vec<ProcessSpec>, Vec<String>) {
    let plan = plan(options, Path::new(DIR), Path::new(EXE), 32_768, |port| !taken.contains(&port))
        .expect("the options are valid");
    let moved = plan.moved.iter().map(|one| format!("{} {} -> {}", one.want.owner, one.want.port, one.port));
    (plan.specs, moved.collect())
}

fn addresses(specs: &[ProcessSpec]) -> Vec<String> {
    let line = |spec: &ProcessSpec| {
        let ports = spec.kind.listens().into_iter().map(|(what, url)| format!("{what} {url}"));
        format!("{} {}", spec.name, ports.collect::<Vec<_>>().join(" ")).replace("http://127.0.0.1:", "")
    };
    specs.iter().map(line).collect()
}

#[test]
fn default_options_use_the_documented_ports() {
    let (specs, moved) = planned(&Options::default(), &[]);
    assert_eq!(
        addresses(&specs),
        [
            "node-1 rest 8081 grpc 9091 peer 7091",
            "node-2 rest 8181 grpc 9191 peer 7191",
            "node-3 rest 8281 grpc 9291 peer 7291",
            "lb-1 http 8080 admin 8060",
            "lb-2 http 8070 admin 8061",
            "backend-1 http 8082 metrics 9092",
            "backend-2 http 8083 metrics 9093",
            "backend-3 http 8084 metrics 9094",
        ]
    );
    assert_eq!(moved, [""; 0]);
}

#[test]
fn moved_port_is_passed_to_all_processes() {
    let (specs, moved) = planned(&Options::default(), &[7091, 8081, 8080]);
    assert_eq!(moved, ["node-1 rest 8081 -> 8085", "node-1 peer 7091 -> 7092", "lb-1 http 8080 -> 8086"]);
    let members = "1=127.0.0.1:7092,2=127.0.0.1:7191,3=127.0.0.1:7291";
    let registry = "http://127.0.0.1:8085,http://127.0.0.1:8181,http://127.0.0.1:8281";
    for spec in &specs {
        let expected = if spec.name.starts_with("node") { members } else { registry };
        assert!(spec.argv.iter().any(|arg| arg == expected), "{spec:?}");
    }
    assert_eq!(specs[0].argv[..6], [EXE, "node", "--id", "1", "--name", "node-1"]);
    assert_eq!(specs[0].dir, Path::new("/d/node-1"));
}

#[test]
fn added_backend_takes_the_first_free_name_and_ports() {
    let (mut specs, _) = planned(&Options::default(), &[]);
    specs.retain(|spec| spec.name != "backend-2");
    let options = Options::default();
    let more = plan_backend(&options, &specs, Path::new(DIR), Path::new(EXE), 32_768, |_| true)
        .expect("the options are valid");
    assert_eq!(more.argv[1], "backend");
    assert_eq!(addresses(&[more]), ["backend-2 http 8083 metrics 9093"]);
}

#[test]
fn count_out_of_range_is_rejected() {
    let options = Options { nodes: 0, ports: Ports::Free, ..Options::default() };
    let refused = plan(&options, Path::new(DIR), Path::new(EXE), 32_768, |_| true).map(|plan| plan.specs);
    assert_eq!(refused, Err(Error::Count { what: "nodes", count: 0, min: 1, max: 9 }));
}

#[test]
fn all_processes_use_the_configured_address() {
    let (specs, _) = planned(&Options { host: [10, 0, 0, 7].into(), ..Options::default() }, &[]);
    for spec in &specs {
        let text = format!("{spec:?}");
        assert!(text.contains("10.0.0.7") && !text.contains("127.0.0.1"), "{text}");
    }
}

#[test]
fn node_on_a_separate_host_advertises_that_address() {
    let host = |last| Host { address: [10, 88, 0, last].into(), netns: Some(format!("ns-{last}")) };
    let options = Options { hosts: vec![host(2), host(3)], balancers: 1, backends: 0, ..Options::default() };
    let (specs, _) = planned(&options, &[]);
    assert_eq!(
        addresses(&specs),
        [
            "node-1 rest http://10.88.0.2:8081 grpc http://10.88.0.2:9091 peer http://10.88.0.2:7091",
            "node-2 rest http://10.88.0.3:8181 grpc http://10.88.0.3:9191 peer http://10.88.0.3:7191",
            "node-3 rest 8281 grpc 9291 peer 7291",
            "lb-1 http 8080 admin 8060",
        ]
    );
    let namespaces: Vec<_> = specs.iter().map(|spec| spec.netns.as_deref()).collect();
    assert_eq!(namespaces, [Some("ns-2"), Some("ns-3"), None, None]);
    let has = |spec: &ProcessSpec, arg: &str| spec.argv.iter().any(|has| has == arg);
    assert!(has(&specs[2], "1=10.88.0.2:7091,2=10.88.0.3:7191,3=127.0.0.1:7291"), "{:?}", specs[2].argv);
    assert!(has(&specs[0], "10.88.0.2:8081"), "{:?}", specs[0].argv);
}

#[test]
fn adapters_take_the_usual_ports_once() {
    let (mut specs, _) = planned(&Options { nodes: 2, ..Options::default() }, &[]);
    for _ in 0..2 {
        crate::launcher::adapters::enable(&mut specs, Ports::Default, 32_768, |port| port != 8600)
            .expect("ports are free");
        let flags = |node: usize| specs[node].argv[16..].join(" ").replace("127.0.0.1:", "");
        assert_eq!(flags(0), "--consul 8500 --eureka 8761 --dns 8602 --run-checks");
        assert_eq!(flags(1), "--consul 8501 --eureka 8762 --dns 8601 --run-checks");
    }
}
