//! Fuzzes DNS queries over both transports, for a service that does not fit in a plain UDP response.

#![no_main]

use std::sync::{Arc, LazyLock};

use libfuzzer_sys::fuzz_target;
use registry_catalog::Record;
use registry_formats::dns::Transport;
use registry_fuzz::{check_dns, consul_record};

static INSTANCES: LazyLock<Vec<Arc<Record>>> = LazyLock::new(|| {
    let instance = |n: usize| {
        let (tag, address) = match n % 3 {
            0 => ("four", format!("10.0.0.{n}")),
            1 => ("six", format!("fd00::{n}")),
            _ => ("name", format!("{}.example", "host.".repeat(40) + &n.to_string())),
        };
        consul_record(&format!(
            r#"{{"Name":"web","ID":"{n}","Address":"{address}","Port":80,"Tags":["{tag}"]}}"#
        ))
    };
    (0..12).map(instance).collect()
});

fuzz_target!(|bytes: &[u8]| {
    check_dns(bytes, Transport::Udp, &INSTANCES);
    check_dns(bytes, Transport::Tcp, &INSTANCES);
});
