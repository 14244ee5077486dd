//! Writes the gauges that every endpoint has. The `prometheus` crate would store, copy and sort each series, which is
//! most of the cost of a scrape in a large catalog.

use crate::pool::{Entry, HealthStatus};
use crate::table::Services;

/// About 0.1 ms of work. Before Linux 6.12, a worker that wakes on the same CPU may otherwise wait for a whole time slice.
const LINES_PER_YIELD: usize = 256;

/// Appends the gauges in the Prometheus text format.
pub fn render(services: &Services, out: &mut String) {
    if services.is_empty() {
        return;
    }
    let mut gauge = |name, help, value: fn(&Entry) -> u32| {
        out.extend(["# HELP ", name, " ", help, "\n# TYPE ", name, " gauge\n"]);
        for (nth, entry) in services.values().flat_map(|pool| pool.entries()).enumerate() {
            if (nth + 1).is_multiple_of(LINES_PER_YIELD) {
                std::thread::yield_now();
            }
            out.extend([name, "{backend_host=\""]);
            push_label(&entry.endpoint.authority, out);
            out.push_str("\",backend_id=\"");
            push_label(&entry.endpoint.id, out);
            out.extend(["\"} ", itoa::Buffer::new().format(value(entry)), "\n"]);
        }
    };
    gauge("loadbalancer_backend_active_connections", "Requests in flight to the backend", |entry| {
        entry.endpoint.in_flight()
    });
    gauge("loadbalancer_backend_status", "1 if the backend is up", |entry| {
        u32::from(entry.health == HealthStatus::Up)
    });
}

fn push_label(value: &str, out: &mut String) {
    match memchr::memchr3(b'\\', b'"', b'\n', value.as_bytes()) {
        None => out.push_str(value),
        Some(_) => out.push_str(&value.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n")),
    }
}
