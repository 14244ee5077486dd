//! Fuzzes the request bodies of Consul's API. Each input is read as every kind of body.

#![no_main]

use libfuzzer_sys::fuzz_target;
use registry_catalog::SpecLimits;
use registry_formats::consul::{registration, session, txn};
use registry_fuzz::{CALLER, check_accepted, consul_record};

fuzz_target!(|body: &[u8]| {
    let limits = SpecLimits::default();
    registration::service(body, CALLER, &limits).into_iter().for_each(check_accepted);
    if let Ok(external) = registration::external(body, &limits)
        && let Some(spec) = external.service
    {
        let checks = external.checks.into_iter().map(|external| external.check).collect();
        registration::with_checks(&spec, checks, &limits).into_iter().for_each(check_accepted);
    }
    if let Ok(check) = registration::service_check(body, CALLER, &limits) {
        let stored = consul_record(r#"{"Name":"web","Port":80}"#);
        check.add_to(&stored.spec, &limits).into_iter().for_each(check_accepted);
    }
    let _ = (registration::check_update(body), registration::removal(body));
    let _ = (session::parse(body), txn::parse(body));
});
