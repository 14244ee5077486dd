//! Helpers for the tests of features that the configuration file turns on.

use std::path::Path;

use http::Method;
use serde_json::Value;

use crate::backend::Backend;
use crate::balancer::{self, Balancer, eventually};
use crate::client::{self, TestResponse, request};
use crate::registry::Registry;

/// Starts the backend `b0` of the service `web`, and a balancer with one worker that logs requests to stdout. It runs in
/// `dir`.
pub async fn start_in(dir: tempfile::TempDir, settings: &str) -> (Registry, Backend, Balancer) {
    let (registry, backend) = (Registry::start().await, Backend::start("b0"));
    registry.register("b0", &backend.url());
    let lb = balancer_in(dir, &registry, settings).await;
    lb.wait_for_rotation(&["b0"]).await;
    (registry, backend, lb)
}

/// Like [`start_in`], in an empty directory.
pub async fn start(settings: &str) -> (Registry, Backend, Balancer) {
    start_in(tempfile::tempdir().unwrap(), settings).await
}

/// Starts only the balancer of [`start_in`].
pub async fn balancer_in(dir: tempfile::TempDir, registry: &Registry, settings: &str) -> Balancer {
    let listen = if settings.contains("listeners:") { "" } else { "port: 0\nhost: 127.0.0.1\n" };
    let config =
        format!("{listen}workers: 1\naccessLog: stdout\nserviceRegistryURL: {}\n{settings}", registry.url());
    Balancer::spawn_in(dir, &[], &config).await
}

pub async fn get(lb: &Balancer, path: &str, headers: &[(&str, &str)]) -> TestResponse {
    client::send(lb.http, request(Method::GET, path, headers, "")).await.unwrap()
}

/// Waits for the first line of the access log whose `field` is `value`.
pub async fn logged(lb: &Balancer, field: &str, value: &str) -> Value {
    eventually(&format!("a line with {field} {value} is logged"), async || {
        let lines = lb.output().into_iter();
        lines.map(|line| serde_json::from_str::<Value>(&line).unwrap()).find(|line| line[field] == value)
    })
    .await
}

/// Returns the JSON body at `path` of the admin API.
pub async fn admin(lb: &Balancer, path: &str) -> Value {
    client::get(lb.admin, path).await.unwrap().json()
}

/// Waits until the endpoint `id` is up.
pub async fn wait_until_up(lb: &Balancer, id: &str) {
    eventually(&format!("{id} is up"), async || lb.endpoint(id, "state").await == "up").await;
}

/// Runs `balancer check` in `dir`, and returns its report or its error.
pub fn check(dir: &Path, config: &str) -> Result<String, String> {
    std::fs::write(dir.join("checked.yaml"), config).unwrap();
    let output = balancer::command(dir).args(["check", "checked.yaml"]).output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() { Ok(text) } else { Err(text) }
}

/// Asserts that `balancer check` refuses each configuration with a message that contains the text beside it.
#[track_caller]
pub fn assert_refused(dir: &Path, cases: &[(&str, &str)]) {
    for (config, message) in cases {
        let result = check(dir, config);
        assert!(result.as_ref().is_err_and(|error| error.contains(message)), "{config}: {result:?}");
    }
}
