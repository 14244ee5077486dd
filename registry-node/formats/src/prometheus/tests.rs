use registry_catalog::{InstanceId, ServiceName};
use serde_json::{Value, json};

use super::*;

fn spec(url: &str, metadata: &[(&str, &str)]) -> Spec {
    let spec = Spec::new(InstanceId::new("a").expect("valid"), ServiceName::new("web").expect("valid"), url);
    Spec { metadata: metadata.iter().copied().collect(), ..spec }
}

fn groups(spec: Spec, tag: Option<&str>) -> Value {
    let record = Record { spec: Arc::new(spec), reg_rev: 1, mod_rev: 1, changed: Arc::default() };
    serde_json::from_slice(&target_groups(&[Arc::new(record)], tag)).expect("JSON")
}

#[test]
fn target_comes_from_the_url_the_host_or_the_metadata() {
    let without_url = |host: &str, port, metadata| Spec { host: host.into(), port, ..spec("", metadata) };
    for (spec, expected) in [
        (spec("http://h:9000/base", &[]), Some("h:9000")),
        (spec("https://h", &[]), Some("h:443")),
        (spec("http://[fd00::1]", &[("metrics_port", " 9100")]), Some("[fd00::1]:9100")),
        (spec("http://h:9000", &[("metrics_port", "0")]), Some("h:9000")),
        (without_url("fd00::1", 0, &[("metrics_port", "9187")]), Some("[fd00::1]:9187")),
        (without_url("db", 0, &[]), None),
        (without_url("", 5432, &[]), None),
    ] {
        assert_eq!(groups(spec.clone(), None)[0]["targets"][0].as_str(), expected, "{spec:?}");
    }
}

#[test]
fn labels_describe_the_instance() {
    let metadata =
        [("a.b", "dot"), ("a_b", "exact"), ("a~b", "tilde"), ("ü", "\"1\""), ("metrics_path", "/m")];
    let tags = vec!["x".into(), "y".into()];
    let spec = Spec { tags, zone: "z1".into(), status: Status::Draining, ..spec("https://h:1", &metadata) };
    let labels = json!({
        "__scheme__": "https", "__metrics_path__": "/m", "__meta_flux_service": "web", "__meta_flux_id": "a",
        "__meta_flux_status": "draining", "__meta_flux_health": "passing", "__meta_flux_zone": "z1",
        "__meta_flux_tags": ",x,y,", "__meta_flux_metadata_a_b": "exact", "__meta_flux_metadata__": "\"1\"",
        "__meta_flux_metadata_metrics_path": "/m",
    });
    assert_eq!(groups(spec.clone(), Some("y")), json!([{ "targets": ["h:1"], "labels": labels }]));
    assert_eq!(groups(spec, Some("z")), json!([]));
}
