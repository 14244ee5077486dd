use std::collections::BTreeMap;

use cluster::{Host, Kind, ProcessSpec};
use expect_test::expect;

use super::listener_config::{configure, use_config_file};
use super::{ROUTES, relocate};

#[test]
fn relocation_changes_own_address_but_not_registry() {
    let mut spec = ProcessSpec {
        name: "backend-1".into(),
        kind: Kind::Backend {
            service: "hello".into(),
            id: "hello-127.0.0.1-8082".into(),
            url: "http://127.0.0.1:8082".into(),
            metrics: "http://127.0.0.1:9092".into(),
        },
        argv: ["--host", "127.0.0.1", "--registry", "http://10.88.0.2:8081"].map(str::to_owned).to_vec(),
        env: BTreeMap::new(),
        dir: "backend-1".into(),
        netns: None,
    };
    relocate(&mut spec, Host { address: [10, 88, 0, 7].into(), netns: Some("host-6".into()) });
    let kind = Kind::Backend {
        service: "hello".into(),
        id: "hello-10.88.0.7-8082".into(),
        url: "http://10.88.0.7:8082".into(),
        metrics: "http://10.88.0.7:9092".into(),
    };
    assert_eq!(spec.kind, kind);
    assert_eq!(spec.argv, ["--host", "10.88.0.7", "--registry", "http://10.88.0.2:8081"]);
    assert_eq!(spec.netns.as_deref(), Some("host-6"));
}

#[test]
fn balancer_listens_as_config_file_specifies() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut spec = ProcessSpec {
        name: "lb-1".into(),
        kind: Kind::Balancer { http: "http://10.88.0.5:8080".into(), admin: "http://10.88.0.5:8060".into() },
        argv: ["jepsen", "balancer", "--host", "10.88.0.5", "--port", "8080", "--admin", "10.88.0.5:8060"]
            .map(str::to_owned)
            .to_vec(),
        env: BTreeMap::new(),
        dir: "lb-1".into(),
        netns: None,
    };
    use_config_file(&mut spec, dir.path()).expect("the spec has --host and --port");
    let config = dir.path().join("lb-1.yaml").display().to_string();
    assert_eq!(spec.argv, ["jepsen", "balancer", "--admin", "10.88.0.5:8060", "--config", &config]);

    let written = |http: &str| {
        configure(dir.path(), "lb-1", http.parse().expect("an address"), ROUTES)
            .expect("write the configuration");
        let text = std::fs::read_to_string(&config).expect("text");
        text.replace(&dir.path().display().to_string(), "DIR")
    };
    expect![[r#"
        listeners:
        - address: 10.88.0.5:8080
        - address: 10.88.0.5:8443
          tls: {certificates: [{cert: "DIR/balancer.pem", key: "DIR/balancer.key"}]}
        routes:
        - {service: hello}
    "#]]
    .assert_eq(&written("10.88.0.5:8080"));
    assert!(written("127.0.0.1:20000").contains("- address: 127.0.0.2:20000\n  tls:"));
}
