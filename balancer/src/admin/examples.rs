//! Examples of response bodies for the OpenAPI document. A test validates them against the generated schemas.

use serde_json::{Value, json};

fn registry() -> Value {
    json!({ "connected": true, "endpoint": "https://10.0.0.1:8081", "transport": "grpc", "access_error": null })
}

fn endpoint() -> Value {
    json!({
        "id": "web-1", "service": "web", "address": "10.0.0.7:8080", "base_path": "", "zone": "eu-1a",
        "state": "up", "why": "probe passed", "in_rotation": true, "expired": false,
        "weight": 100, "weight_in_effect": 100, "share": 1.0,
        "in_flight": 3, "served": 1000, "errors": 7, "responses": 997, "response_time_ms": 4187.4, "latency_ms": null,
    })
}

fn route() -> Value {
    json!({
        "name": "web", "source": "file", "strategy": "round_robin", "conditions": ["host shop.example"],
        "takes": "instances of web (weight 1)", "options": [],
        "targets": [
            { "instances": "instances of web", "percent": 100, "is_mirror": false, "endpoints": 1, "in_rotation": 1 },
        ],
        "endpoints": 1, "in_rotation": 1, "requests": 997, "errors": 7,
    })
}

pub fn endpoints() -> Value {
    json!({
        "name": "lb-1", "strategy": "round_robin", "revision": 412, "age_ms": 240, "registry": registry(), "ready": 1,
        "endpoints": [endpoint()], "settings_revision": 0, "version_shares": [],
    })
}

pub fn routes() -> Value {
    json!({ "revision": 412, "routes": [route()] })
}

pub fn overview() -> Value {
    let traffic = json!({
        "requests": 997, "by_class": { "2xx": 990, "5xx": 7 }, "by_route": { "web": { "requests": 997, "errors": 7 } },
        "durations": [{ "le_seconds": 0.005, "count": 800 }, { "le_seconds": 0.01, "count": 997 }],
    });
    json!({
        "name": "lb-1", "version": "0.1.0", "strategy": "round_robin", "uptime_ms": 86_400_000, "ready": true,
        "draining": false, "revision": 412, "age_ms": 240, "registry": registry(), "traffic": traffic, "connections": 64,
        "in_flight": 3, "in_rotation": 1, "refused": { "malformed": 0 }, "retries": { "connect": 2 },
        "retries_unaffordable": 0, "ejections": 0, "connect_failures": 2, "endpoints_by_state": { "up": 1 },
        "endpoints": [endpoint()], "endpoints_left_out": 0, "routes": [route()], "routes_left_out": 0,
    })
}

pub fn explanation() -> Value {
    let why = "next in weighted round-robin order";
    json!({
        "outcome": "forwarded", "why": why, "revision": 412, "picked": "web-1",
        "route": { "name": "web", "source": "file", "why": "it is the most specific route that matches the request", "strategy": "round_robin" },
        "routes_passed_over": [{ "name": "api", "source": "file", "why": "it requires a path under /api/" }],
        "endpoints": [
            { "id": "web-1", "service": "web", "verdict": "picked", "why": why, "weight": 100, "in_flight": 3, "share": 1.0 },
        ],
    })
}
