//! The optional `Server-Timing` and `X-Balancer-*` response headers.

use std::time::Duration;

use balancer_http1::Request;

use super::context::RequestContext;
use crate::telemetry::access::line::write;

/// Returns the debug header lines for the response to `request`. The result is empty unless they are enabled.
pub fn render(context: &RequestContext, request: &Request) -> Vec<u8> {
    let enabled = context.worker.debug_config;
    let debug =
        enabled.debug_headers && request.fields.get_all(b"x-balancer-debug").any(|value| value == b"1");
    let mut out = Vec::new();
    if debug || enabled.server_timing {
        let ms = |duration: Duration| duration.as_secs_f64() * 1e3;
        let (total, attempt) = context.metrics.elapsed();
        write(&mut out, format_args!("server-timing: total;dur={:.3}", ms(total)));
        if let Some(attempt) = attempt {
            write(&mut out, format_args!(", upstream;dur={:.3}", ms(attempt)));
        }
        out.extend_from_slice(b"\r\n");
    }
    if debug {
        let (attempts, revision) = (context.metrics.attempts(), context.local.table.revision);
        write(&mut out, format_args!("x-balancer-route: {}\r\n", sanitize(&context.route().name)));
        if let Some(endpoint) = context.metrics.endpoint() {
            write(&mut out, format_args!("x-balancer-endpoint: {}\r\n", sanitize(&endpoint.id)));
        }
        write(
            &mut out,
            format_args!("x-balancer-attempts: {attempts}\r\nx-balancer-revision: {revision}\r\n"),
        );
        if let Some(age) = (context.worker.catalog_age)() {
            write(&mut out, format_args!("x-balancer-pool-age: {:.3}\r\n", age.as_secs_f64()));
        }
    }
    out
}

/// Replaces every character that is not printable ASCII with `?`.
fn sanitize(name: &str) -> String {
    name.chars().map(|c| if c.is_ascii_graphic() || c == ' ' { c } else { '?' }).collect()
}
