//! Runs the configuration examples and the Python service of the manual, and checks the README's Rust.

use std::{fs, path::Path};

use cluster::Options;
use flux_tls::issue::{Authority, CA_LIFETIME, Request};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use regex::Regex;
use serde_json::Value;
use tokio::process::Command;

use super::{
    free_addresses, is_installed,
    markdown::{Block, Page, pages, root},
};
use crate::support::{EXE, TIMEOUT, eventually, fresh_dir, get_json, only_nodes, rest_urls, with_cluster};

/// `hosts::examples` runs the examples, and the recipe is a test itself.
#[test]
fn rust_programs_are_copies_of_tested_files() {
    let read = |path: &str| fs::read_to_string(root().join(path)).expect("the file is readable");
    let trim = |text: &str| {
        Vec::from_iter(text.lines().map(|line| line.trim_start_matches("//!").trim())).join("\n")
    };
    let tested = [
        "flux/examples/actix_service.rs",
        "flux/examples/axum_service.rs",
        "flux/examples/discover.rs",
        "cluster/examples/library.rs",
        "registry-node/tests/it/recipe.rs",
    ];
    let tested = trim(&tested.map(read).concat())
        .replace(r#"env!("CARGO_BIN_EXE_registry-node")"#, r#""registry-node""#);
    let is_program = |text: &str| text.contains("fn main(") || text.contains("#[tokio::test]");

    let front_page = trim(&read("flux/src/lib.rs"));
    let blocks = front_page.split("```").filter(|text| is_program(text));
    let mut shown =
        Vec::from_iter(blocks.map(|text| ("flux/src/lib.rs".into(), text.replace("no_run\n", ""))));
    for page in pages() {
        let is_readme = page.path == Path::new("README.md");
        let blocks = page.blocks("rust").filter(|block| is_readme || is_program(&block.text));
        shown.extend(
            blocks.map(|block| (format!("{}:{}", page.path.display(), block.line), trim(&block.text))),
        );
    }
    assert!(shown.len() > 5, "found too few programs: {shown:?}");
    for (place, text) in shown {
        assert!(tested.contains(&text), "{place}: this program is not part of a file that a test runs");
    }
}

#[test]
fn yaml_examples_pass_their_checks() {
    let dir = fresh_dir("docs_yaml");
    let (mut checked, mut rejected) = (Vec::new(), Vec::new());
    for page in pages() {
        for block in page.blocks("yaml") {
            let role = role_of(&block.text);
            checked.push(role);
            if let Err(error) = check(role, &block.text, &dir) {
                rejected.push(format!("{}:{}: {error}", page.path.display(), block.line));
            }
        }
    }
    let count = |role| checked.iter().filter(|checked| **checked == Some(role)).count();
    assert!(count("balancer") > 20 && count("node") > 2, "found too few examples: {checked:?}");
    assert!(rejected.is_empty(), "these examples were rejected:\n{}", rejected.join("\n"));
}

/// Returns the server that an example configures, or `None` for another program. A comment in the first line names the
/// file, and the default is the balancer's.
fn role_of(example: &str) -> Option<&'static str> {
    let comment = example.lines().next().filter(|line| line.starts_with('#')).unwrap_or_default();
    if [
        "prometheus.yml",
        "alerts.yml",
        "alertmanager.yml",
        "compose.yaml",
        "patroni.yml",
        "flux.yaml",
        "staging.yaml",
    ]
    .iter()
    .any(|file| comment.contains(file))
    {
        return None;
    }
    Some(if comment.contains("registry-node") { "node" } else { "balancer" })
}

/// Runs the `check` command of `role`, with files in `dir` in place of those that the example names.
fn check(role: Option<&str>, example: &str, dir: &Path) -> Result<(), String> {
    let parsed: Value = serde_saphyr::from_str(example).map_err(|error| error.to_string())?;
    let Some(role) = role else { return Ok(()) };
    write_certificate(dir, parsed["id"].as_u64().unwrap_or(1));
    fs::write(dir.join("token"), "0123456789abcdef".repeat(4)).expect("the directory is writable");
    fs::write(dir.join("users"), format!("alice:$2y$05${}\n", ".".repeat(53)))
        .expect("the directory is writable");
    fs::create_dir_all(dir.join("errors")).expect("the directory is writable");
    fs::write(dir.join("errors/5xx.html"), "{{message}}").expect("the directory is writable");
    let mut config = example.replace("/etc/balancer/", "");
    for (pattern, replacement) in [
        (r"[\w/.-]*key[\w.-]*\.pem", "key.PEM"),
        (r"[\w/.-]*\bca\b[\w.-]*\.pem", "ca.PEM"),
        (r"[\w/.-]+\.pem", "cert.PEM"),
        (r"\.PEM", ".pem"),
        (r"TokenFile: *[\w/.-]+", "TokenFile: token"),
        (r"[\w/.-]+\.key\b", "token"),
        (r"dnsHook: *[\w/.-]+", "dnsHook: /bin/true"),
        (r"auditLog: *[\w/.-]+", "auditLog: audit.log"),
        // `check` refuses a directory that the user may not write to, and a port that the user may not listen on.
        (r"stateDir: *[\w/.-]+", "stateDir: state"),
        (r"(0\.0\.0\.0|\[::\]):(80|443)\b", "$1:18$2"),
    ] {
        config =
            Regex::new(pattern).expect("the pattern is valid").replace_all(&config, replacement).into_owned();
    }
    fs::write(dir.join("config.yaml"), config).expect("the directory is writable");
    let mut check = std::process::Command::new(EXE);
    let output =
        check.args([role, "check", "config.yaml"]).current_dir(dir).output().expect("the binary runs");
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}

/// Uses the Python example, and the first configuration and request of docs/guides/route.md.
#[test]
fn python_service_is_served_through_the_tls_route() {
    if !is_installed("python3") || !is_installed("curl") {
        return;
    }
    let routing = Page::read("docs/guides/route.md");
    let options = Options { nodes: 1, ..only_nodes("docs_python_registry") };
    let host = options.host;
    with_cluster(options, async |cluster| {
        let registry = &rest_urls(cluster)["node-1"];
        let [service_address, listener, admin] = free_addresses(host);
        let dir = fresh_dir("docs_python");
        write_certificate(&dir, 1);
        let config = first(&routing, "yaml")
            .text
            .replace("http://127.0.0.1:8081", registry)
            .replace("127.0.0.1:8443", &listener.to_string())
            .replace("127.0.0.1:8065", &admin.to_string());
        assert!(!config.contains("127.0.0.1:"), "the example has an address that is not mapped:\n{config}");
        fs::write(dir.join("config.yaml"), config).expect("the directory is writable");
        let output = fs::File::create(dir.join("service.log")).expect("the directory is writable");

        let command = |program: &str| {
            let mut command = Command::new(program);
            command.current_dir(&dir).env("no_proxy", "*").kill_on_drop(true);
            command
        };
        let mut service = command("python3")
            .arg(root().join("flux/examples/languages/service.py"))
            .env("REGISTRY_ENDPOINTS", registry)
            .env("ADDRESS", host.to_string())
            .env("PORT", service_address.port().to_string())
            .env("SERVICE_NAME", "pay")
            .stdout(output)
            .spawn()
            .expect("python3 runs");
        let log = fs::File::create(dir.join("balancer.log")).expect("the directory is writable");
        let _balancer = command(EXE)
            .args(["balancer", "--config", "config.yaml"])
            .env("XDG_STATE_HOME", &dir)
            .stderr(log)
            .spawn()
            .expect("the binary runs");

        let (curl, shown) = first(&routing, "console").transcript().remove(0);
        let curl = format!("{curl} --fail --max-time 10 --connect-to ::{listener}");
        let response = eventually("the route returns a response from the service", TIMEOUT, async || {
            let output = command("sh").args(["-c", &curl]).output().await.expect("sh runs");
            output.status.success().then_some(output.stdout)
        })
        .await;
        assert_eq!(String::from_utf8_lossy(&response), shown);
        let logged = fs::read_to_string(dir.join("service.log")).expect("the log is readable");
        assert!(logged.contains("GET /invoices "), "the route did not remove the prefix:\n{logged}");

        let pid = service.id().expect("the service is running").cast_signed();
        kill(Pid::from_raw(pid), Signal::SIGTERM).expect("the service is our child");
        let exit = tokio::time::timeout(TIMEOUT, service.wait()).await.expect("the service exits on SIGTERM");
        assert!(exit.expect("the service is our child").success());
        let list = get_json(&format!("{registry}/v1/instances")).await.expect("the registry responds");
        assert!(
            list["instances"].as_array().is_none_or(Vec::is_empty),
            "the service did not deregister: {list}"
        );
    });
}

fn first<'a>(page: &'a Page, language: &'a str) -> &'a Block {
    page.blocks(language).next().unwrap_or_else(|| panic!("{} has no {language} block", page.path.display()))
}

/// Writes `ca.pem`, and `cert.pem` and `key.pem` for `localhost` and the node `id`.
fn write_certificate(dir: &Path, id: u64) {
    let authority = Authority::open(dir).or_else(|_| Authority::create(dir, CA_LIFETIME)).expect("a CA");
    let request = Request { hosts: vec!["localhost".into()], node_id: Some(id), ..Request::new("example") };
    let issued = authority.issue(&request).expect("the request is valid");
    for (name, pem) in [("cert.pem", issued.cert_pem), ("key.pem", issued.key_pem)] {
        fs::write(dir.join(name), pem).expect("the directory is writable");
    }
}
