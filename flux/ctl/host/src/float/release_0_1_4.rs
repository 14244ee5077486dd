//! The files of a floating address that release 0.1.4 has set up. `hosts refresh` keeps their peers current until `hosts float`
//! is repeated. Any other change could make keepalived drop the address.

use std::net::Ipv4Addr;

use flux_session::host::layout::{BALANCER_USER, Layout};

use super::settings::HEADER;
use crate::config::record::Record;

pub(super) const READY_SCRIPT: &str = "etc/flux/float/ready";

/// The lines of the instance that name the check.
pub(super) const TRACKING: &str = "    track_script {\n        balancer\n    }\n";

/// Returns the block of keepalived's configuration that defines the check.
pub(super) fn check(layout: &Layout) -> String {
    format!(
        "vrrp_script balancer {{
    script {}
    user {BALANCER_USER}
    interval 1
    timeout 1
    fall 2
    rise 2
    init_fail
}}
",
        layout.shown(READY_SCRIPT)
    )
}

/// Returns the priority of a host that has `lower_peers` peers with a lower address.
pub(super) fn priority(lower_peers: usize) -> usize {
    250 - 10 * lower_peers.min(20)
}

/// The script exits with 0 if the balancer is ready, with 1 if it is not, and with 2 if it gives another response or none.
pub(super) fn ready_script(record: &Record) -> String {
    let address = if record.address.is_loopback() { record.address } else { Ipv4Addr::LOCALHOST.into() };
    format!(
        r#"#!/bin/bash
{HEADER}
exec 3<>/dev/tcp/{address}/{} || exit 2
printf 'GET /.well-known/flux/ready HTTP/1.0\r\n\r\n' >&3
read -r _ status _ <&3
case $status in 200) exit 0 ;; 503) exit 1 ;; *) exit 2 ;; esac
"#,
        record.http_port
    )
}
