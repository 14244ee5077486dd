//! The summary that `up` prints once the cluster is ready: its processes, links, and commands to try.

use anyhow::Result;
use flux_input::command;
use flux_input::shell;

use super::table;
use crate::launcher::{adapters::Addresses, security::ROOT};
use crate::{Cluster, Role, program};

/// Returns the summary. With `name_dir`, the commands select the cluster with `--dir`.
pub(super) async fn welcome(cluster: &Cluster, name_dir: bool, detached: bool) -> Result<String> {
    let (status, security, program) = (cluster.status().await?, cluster.security(), program::command());
    let specs = cluster.specs()?;
    let is_secure = security.covers(&specs);
    let command = match name_dir {
        true => format!("{program} --dir {}", shell::word(&cluster.dir().to_string_lossy())),
        false => program.clone(),
    };
    let mut lines = vec![String::new(), table::status(&status) + &table::adapters(&specs)];
    let mut hint = |line: String, what: &str| lines.push(format!("  {line:<44}  # {what}"));
    if let Some(balancer) = status.balancers.first() {
        hint(format!("curl {}/", balancer.http), "send a request; repeat it to reach the next backend");
    }
    match status.nodes.first() {
        Some(node) if is_secure => {
            let env = shell::word(&security.env_file().to_string_lossy());
            hint(format!(". {env}"), "set the endpoints, the CA and the root token in this shell");
            hint(format!("{program} registryctl instances"), "list the registered instances");
            let credentials =
                r#"--cacert "$REGISTRY_CA_FILE" -H "Authorization: Bearer $(cat "$REGISTRY_TOKEN_FILE")""#;
            hint(format!("curl {credentials} {}/v1/instances", node.rest), "the same with curl");
            hint(format!("{program} registryctl token list"), "show the tokens and their grants");
        }
        Some(node) => hint(format!("curl {}/v1/instances", node.rest), "list the registered instances"),
        None => (),
    }
    if let Some(Addresses { consul, eureka, dns }) =
        specs.iter().find_map(Addresses::of).filter(|_| !is_secure)
    {
        let service = status.backends.first().map_or("hello", |backend| &backend.service);
        hint(command!("curl {}/v1/health/service/{}", consul, service), "the same through Consul's API");
        hint(format!("curl {eureka}/eureka/apps"), "through Eureka's API");
        let server = dns.replace(':', " -p ");
        hint(
            format!("dig @{server} {} SRV", shell::word(&format!("{service}.service.consul"))),
            "through DNS",
        );
    }
    if let Some(url) = specs.iter().find_map(crate::launcher::internal_listeners::url) {
        hint(format!("export FLUX_INTERNAL_URL={url}"), "the internal listener, for `run --uses`");
    }
    hint(format!("{command} kill leader"), "requests keep working; undo with: start node-N");
    hint(format!("{command} partition leader"), "the other nodes elect a leader; undo with: heal");
    hint(format!("{command} load"), "generate load, and show latency and failures");
    hint(format!("{command} status"), "show the processes and the current leader");
    hint(format!("{command} logs node-1 -f"), "follow the log of a process");
    hint(format!("{command} add backend"), "add a backend, which gets requests immediately");
    hint(
        format!("{command} down"),
        if detached { "stop the cluster" } else { "stop the cluster, or press Ctrl-C here" },
    );
    lines.push(String::new());
    // The page calls only its own node. On a follower, it stays connected during `kill leader`.
    if let Some(node) = status.nodes.iter().find(|node| node.role == Role::Follower).or(status.nodes.first())
    {
        lines.push(format!("  web interface: {}/ui/", node.rest));
    }
    if is_secure {
        lines.push(format!("    sign in with the token in {}", security.token_file(ROOT).display()));
        lines.push(format!("    the browser warns unless it trusts {}", security.ca_file().display()));
    }
    lines.extend(cluster.prometheus_url()?.map(|url| format!("  Prometheus:    {url}/")));
    lines.push(format!("  logs and data: {}", cluster.dir().display()));
    Ok(lines.join("\n"))
}
