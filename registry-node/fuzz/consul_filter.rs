//! Fuzzes Consul's filter expressions, and the query strings that carry them.

#![no_main]

use std::sync::{Arc, LazyLock};

use libfuzzer_sys::fuzz_target;
use registry_catalog::Record;
use registry_formats::consul::{
    Instance, Query,
    filter::{Filter, Subject},
    view::{self, CatalogEntry, HealthEntry, Node, Service},
};
use registry_fuzz::consul_record;

static RECORD: LazyLock<Arc<Record>> = LazyLock::new(|| {
    consul_record(r#"{"Name":"web","Port":80,"Tags":["a","b"],"Meta":{"k":"v"},"Check":{"TTL":"10s"}}"#)
});

fuzz_target!(|text: &str| {
    if let Ok(query) = Query::parse(text) {
        let _ =
            (query.blocking(), query.allows_stale(), query.check_tenancy(), query.filter(Subject::Service));
    }
    let instance = Instance::of(&RECORD);
    for subject in
        [Subject::HealthEntry, Subject::CatalogEntry, Subject::Node, Subject::Service, Subject::Check]
    {
        let Ok(filter) = Filter::parse(text, subject) else { continue };
        let matches = |filter: &Filter| match subject {
            Subject::HealthEntry => filter.matches(&HealthEntry::of(instance, "dc1")),
            Subject::CatalogEntry => filter.matches(&CatalogEntry::of(instance, "dc1")),
            Subject::Node => filter.matches(&Node::of(instance, "dc1")),
            Subject::Service => filter.matches(&Service::of(instance)),
            Subject::Check => filter.matches(&view::checks(instance)[0]),
        };
        let result = matches(&filter);
        // The negation may exceed the limit on nesting.
        if let Ok(negation) = Filter::parse(&format!("not ({text})"), subject) {
            assert_ne!(matches(&negation), result);
        }
    }
});
