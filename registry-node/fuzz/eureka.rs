//! Fuzzes the body of a Eureka registration of the application `WEB`.

#![no_main]

use libfuzzer_sys::fuzz_target;
use registry_catalog::SpecLimits;
use registry_formats::eureka;

fuzz_target!(|body: &[u8]| {
    if let Ok(spec) = eureka::read_registration("WEB", body, &SpecLimits::default()) {
        registry_fuzz::check_accepted(spec);
    }
});
