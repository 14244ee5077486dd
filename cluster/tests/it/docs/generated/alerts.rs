//! The table of alerts, from the shipped rules.

use serde_json::Value;
use testkit::docs::{assert_current, table};

use super::code;

const RULES: &str = include_str!("../../../../deploy/prometheus/alerts.yml");

#[test]
fn alerts_are_current() {
    let file: Value = serde_saphyr::from_str(RULES).expect("valid YAML");
    let list = |value: &Value| value.as_array().expect("a list").clone();
    let rules = list(&file["groups"]).into_iter().flat_map(|group| list(&group["rules"]));
    let rows = rules.filter(|rule| rule["record"].is_null()).map(|rule| {
        let text = |pointer| rule.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
        let anchor = text("/annotations/runbook").strip_prefix("docs/reference/alerts.md");
        [
            format!("[`{}`]({})", text("/alert"), anchor.expect("the runbook is in alerts.md")),
            text("/labels/severity").to_owned(),
            code(&text("/expr").split_whitespace().collect::<Vec<_>>().join(" ")),
            text("/for").to_owned(),
        ]
    });
    assert_current(
        "alerts",
        &[("alerts.yml".into(), table(["Alert", "Severity", "Condition", "For"], rows))],
    );
}
