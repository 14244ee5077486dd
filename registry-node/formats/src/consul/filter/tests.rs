//! Tests of filter expressions.

use proptest::prelude::*;
use serde_json::Value;

use super::{COMPARISONS_MAX, DEPTH_MAX, Filter, Subject, schema::Type};
use crate::consul::{
    Instance,
    tests::records,
    view::{self, CatalogEntry, HealthEntry, Node, Service},
};

/// Returns the ids of the instances whose health entry matches.
fn select(text: &str) -> Result<String, String> {
    let filter = Filter::parse(text, Subject::HealthEntry).map_err(|error| error.0)?;
    let records = records();
    let instances = records.iter().map(|record| Instance::of(record));
    let matching = instances.filter(|&instance| filter.matches(&HealthEntry::of(instance, "dc1")));
    Ok(matching.map(Instance::id).collect::<Vec<_>>().join(" "))
}

#[test]
fn expressions_select_instances() {
    for (text, ids) in [
        ("Service.Meta.env == prod", "web"),
        ("Service.Meta.env != \"prod\"", "up idle down"),
        (r#"Service.Meta["a.b"]=="say \"x\"""#, "web"),
        ("Service.Meta[`a.b`] contains `\"x`", "web"),
        ("Node.Address == 10.0.0.1", "web"),
        ("a in Service.Tags", "web up"),
        ("b in Service.Tags", ""),
        ("\"a\" not in Service.Tags", "idle down"),
        ("Service.Tags not contains B", "up idle down"),
        ("zone in Service.Meta", "up"),
        ("Service.Tags is empty", "idle down"),
        ("Service.Meta.env is not empty", "web"),
        ("Service.Port == 83 or Service.Weights.Passing == \"7\"", "web idle"),
        ("Service.EnableTagOverride == true", ""),
        ("Checks.Status == critical", "idle down"),
        ("Checks.Status != passing", "web idle down"),
        ("not Checks.Status == critical", "web up"),
        ("Service.ID == down or Service.Service == web and Node.Node == h2", "up idle down"),
        ("(Service.ID == down or Service.Service == web) and not(Node.Node == h2)", "web down"),
        ("notable not in Service.Tags", "web up idle down"),
    ] {
        assert_eq!(select(text).as_deref(), Ok(ids), "{text}");
    }
}

#[test]
fn an_expression_that_cannot_be_evaluated_is_refused() {
    let deep = format!("{}Checks is empty", "not ".repeat(DEPTH_MAX + 1));
    let long = ["Checks is empty"; COMPARISONS_MAX + 1].join(" or ");
    for (text, reason) in [
        ("Service.ID matches \"^web\"", "`matches` is not supported"),
        ("Service.Proxy.Mode == direct", "in place of \"Proxy\", use one of ID, Service, Tags"),
        ("Service.ID.x == 1", "there is no field \"x\""),
        ("Service.Tags == a", "has several values"),
        ("Service.Port == http", "is a whole number"),
        ("8 in Service.Port", "supports only `==` and `!=`"),
        ("Node == a", "is an object"),
        ("\"web\" == Service.ID", "expected a selector"),
        ("Service.ID = a", "expected `==`"),
        ("Service.ID == \"a", "has no end"),
        ("(Service.ID == a", "expected `)` at the end"),
        ("Service.ID == a b", "expected `and`, `or` or the end at \"b\""),
        (" ", "expected a selector or a value"),
        (&deep, "nested more than 16 deep"),
        (&long, "more than 32 comparisons"),
    ] {
        let result = select(text);
        assert!(result.as_ref().is_err_and(|error| error.contains(reason)), "{text}: {result:?}");
    }
}

/// A selector without a field in the view would match nothing instead of failing.
#[test]
fn every_selector_has_a_field_of_its_type_in_the_view() {
    fn conforms(value: &Value, expected: Type) -> bool {
        match expected {
            Type::Text => value.is_string(),
            Type::Number => value.is_number(),
            Type::Boolean => value.is_boolean(),
            Type::TextList => value.is_array(),
            Type::TextMap => value.is_object(),
            Type::ObjectMap(_) => value.is_null() || value.is_object(),
            Type::Object(fields) => fields.iter().all(|&(name, field)| conforms(&value[name], field)),
            Type::Objects(fields) => conforms(&value[0], Type::Object(fields)),
        }
    }
    let records = records();
    let instance = Instance::of(&records[0]);
    for (subject, view) in [
        (Subject::HealthEntry, serde_json::to_value(HealthEntry::of(instance, "dc1"))),
        (Subject::CatalogEntry, serde_json::to_value(CatalogEntry::of(instance, "dc1"))),
        (Subject::Node, serde_json::to_value(Node::of(instance, "dc1"))),
        (Subject::Service, serde_json::to_value(Service::agent(instance, "dc1"))),
        (Subject::Check, serde_json::to_value(&view::checks(instance)[0])),
    ] {
        assert!(conforms(&view.expect("JSON"), Type::Object(subject.fields())), "{subject:?}");
    }
}

proptest! {
    #[test]
    fn no_expression_panics(
        text in r#"(Service|Checks|\.Meta|\.Tags|\.Port|==|!=| in | is | not |empty| or |[ ()\[\]"`\\.é1a]){0,12}"#
    ) {
        let _ = select(&text);
    }
}
