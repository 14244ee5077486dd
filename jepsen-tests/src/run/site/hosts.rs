//! Sets a site up as the manual describes for `--root`: its hosts, nodes, balancers, services and first settings.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};

use super::super::READY_WITHIN;
use super::context::{HTTP_PORT, Site, network_host};
use super::processes::Running;
use super::{app, caller, ctl, exchange, operator, survey};
use crate::checker::site::differences;
use crate::plan::links::Rule;
use crate::plan::site::{Invocation, POLICY, PRIMARY_TAG, make_internal, protect, publish};
use crate::site_log::{
    Action, CALLER_NAME, DRAIN_GRACE, FIRST_VERSION, Host, MAIL_HOSTS, NEW_HOST, Page, Placement,
    RECONNECT_AFTER, Role, SECOND, Service,
};

/// Longer than the defaults, so that a busy machine causes few elections and idle nodes take little CPU time.
const NODE_FLAGS: [&str; 4] =
    ["--heartbeat-ms=250", "--election-min-ms=1000", "--election-max-ms=2000", "--ballast-mib=1"];
/// The nodes accept clients without TLS, and still use it among themselves.
const PLAIN_FLAGS: [&str; 2] = ["--tls-mode=allow", "--peer-tls-mode=require"];
/// The least time for which a copy drains. A deploy that does not wait for it is seen to end within this time.
const DRAIN: &str = "--drain=700ms";
/// With these settings, one slow request makes a copy with one worker fail its health checks.
const QUICK_CHECKS: &str = "healthCheckInterval: 1s\nhealthCheckTimeout: 1s\n";
const MAIL_PORT: &str = "9000";
const READINESS_URL: &str = "/.well-known/flux/ready";
const RETRY: Duration = Duration::from_millis(200);

pub(super) async fn set_up(site: &Site<'_>) -> anyhow::Result<()> {
    form_cluster(site).await?;
    let grants = ["--grant=register:web", "--grant=register:pay"];
    let expired = until_done(
        site,
        &[&["token", "create", "expired", "--grant=balance", "--expires=1s"], &grants[..]].concat(),
    )
    .await?;
    std::fs::write(site.expired_token_file(), ctl::text(&expired["token"]))?;
    for host in 1..=site.layout.hosts {
        if site.installs_services(host) {
            install(site, host).await?;
        } else {
            // `install` gives such names, by which `hosts drain` finds the address of a host's services.
            let name = format!("web.host-{host}.site");
            let token = until_done(site, &[&["token", "create", &name], &grants[..]].concat()).await?;
            std::fs::write(site.token_file(Role::Services(host)), ctl::text(&token["token"]))?;
        }
        start_balancer(site, host)?;
    }
    for placement in &site.layout.placements {
        operator::edit(site, placement.service, false)?;
        (1..=placement.hosts).try_for_each(|host| start_supervisor(site, host, placement))?;
    }
    start_sdk_programs(site).await?;
    let routes = [
        publish(&site.layout, Action::Other).with("--add"),
        protect(Service::Web),
        protect(Service::Pay),
        make_internal(&site.layout),
    ];
    let versions =
        Service::SUPERVISED.map(|it| Invocation::new(Action::Other, "deploy", &[it.name(), FIRST_VERSION]));
    until_settled(site).await?;
    for command in routes.map(|command| command.with("--wait")).iter().chain(&versions) {
        let deadline = Instant::now() + READY_WITHIN;
        while ctl::invoke(site, command).await? != Some(0) {
            anyhow::ensure!(Instant::now() < deadline, "`{}` keeps failing; see operator.log", command.verb);
            sleep(RETRY).await;
        }
    }
    until_caller_picks(site).await?;
    let is_blocked = site.layout.sdk.without_http2.is_empty() || site.network.dropped() > 0;
    anyhow::ensure!(is_blocked, "the network has not recognized the SDK's attempts to use HTTP/2");
    Ok(())
}

/// Adds the new host to the running site, and returns once its balancer is ready.
pub(super) async fn add_new_host(site: &Site<'_>, has_node: bool) -> anyhow::Result<()> {
    join(site, NEW_HOST, has_node).await?;
    install(site, NEW_HOST).await?;
    start_balancer(site, NEW_HOST)?;
    for placement in site.layout.placements.iter().filter(|it| site.layout.runs(it.service, NEW_HOST)) {
        start_supervisor(site, NEW_HOST, placement)?;
    }
    let deadline = retries_end(site);
    let namespace = site.namespace(Role::Operator);
    let address = (site.address(Role::Balancer(NEW_HOST)), HTTP_PORT).into();
    loop {
        let response = timeout(ctl::PATIENCE, exchange::get(&namespace, address, READINESS_URL, "")).await;
        if matches!(response, Ok(Ok((head, _))) if head.starts_with("HTTP/1.1 200")) {
            return Ok(());
        }
        anyhow::ensure!(Instant::now() < deadline, "the new balancer is not ready");
        sleep(RETRY).await;
    }
}

/// Gets the tokens of a host's services. With `--root`, `install` starts nothing.
async fn install(site: &Site<'_>, host: Host) -> anyhow::Result<()> {
    let program = std::env::current_exe()?.to_string_lossy().into_owned();
    for service in Service::SUPERVISED.into_iter().filter(|service| site.layout.runs(*service, host)) {
        let words = ["install", service.name(), "--version", FIRST_VERSION, "--", &program];
        repeat(site, (Role::Node(host), &site.root(host)), &words).await?;
        check_description(site, host, service).await?;
    }
    Ok(())
}

/// The command that `describe` prints must change nothing. Earlier releases lack it.
async fn check_description(site: &Site<'_>, host: Host, service: Service) -> anyhow::Result<()> {
    if !ctl::help(site, "install").await?.contains("--dry-run") {
        return Ok(());
    }
    let (role, root) = (Role::Node(host), site.root(host));
    let description = repeat(site, (role, &root), &["describe", service.name()]).await?;
    let part = |key: &str| description[key].as_array().into_iter().flatten().filter_map(Value::as_str);
    let start = ["install", service.name(), "--dry-run"].into_iter();
    let words = Vec::from_iter(start.chain(part("flags")).chain(["--"]).chain(part("command")));
    let result = repeat(site, (role, &root), &words).await?;
    anyhow::ensure!(result["action"] == "none", "`{}` would change the service: {result}", words.join(" "));
    Ok(())
}

async fn start_sdk_programs(site: &Site<'_>) -> anyhow::Result<()> {
    // No fault replaces the rules of these links.
    let rule = Rule { blocks_http2: true, ..Rule::default() };
    for role in &site.layout.sdk.without_http2 {
        let nodes = site.layout.node_roles().into_iter();
        site.network.set(nodes.map(|node| ((network_host(*role), network_host(node)), rule)));
    }
    let mail = Service::Mail.name();
    let token = until_done(site, &["token", "create", mail, "--grant=register:mail"]).await?;
    for host in MAIL_HOSTS {
        let role = Role::Services(host);
        std::fs::write(site.token_file(role), ctl::text(&token["token"]))?;
        let mut command = site.sdk_command(role, "app")?;
        command.args([&site.reports.to_string(), mail, &host.to_string(), FIRST_VERSION]);
        command.envs([("SERVICE_NAME", mail), ("PORT", MAIL_PORT), (app::GENERATION, "0")]);
        command.env("HOSTNAME", site.address(role).to_string());
        site.start(role, format!("{mail}-{host}"), command)?;
    }
    let token =
        until_done(site, &["token", "create", "caller", "--grant=balance:pay", "--grant=balance:mail"])
            .await?;
    std::fs::write(site.token_file(Role::Caller), ctl::text(&token["token"]))?;
    site.start(Role::Caller, Role::Caller.to_string(), caller_command(site)?)
}

fn caller_command(site: &Site<'_>) -> anyhow::Result<Command> {
    let mut command = site.sdk_command(Role::Caller, "caller")?;
    command.env("SERVICE_NAME", CALLER_NAME);
    Ok(command)
}

/// Runs a second caller, which exits without `close`.
pub(super) async fn run_exiting_caller(site: &Site<'_>) -> anyhow::Result<()> {
    let mut command = tokio::process::Command::from(site.logged("exiting-caller", caller_command(site)?)?);
    let exit = timeout(ctl::PATIENCE, command.arg("--exit").kill_on_drop(true).status());
    let status = exit.await.context("the second caller has not exited")??;
    anyhow::ensure!(status.success(), "the second caller has failed; see exiting-caller.log");
    Ok(())
}

async fn until_caller_picks(site: &Site<'_>) -> anyhow::Result<()> {
    let deadline = Instant::now() + READY_WITHIN;
    let namespace = site.namespace(Role::Caller);
    for address in Service::CALLED.map(caller::address) {
        let pick = async || caller::read_pick(&mut exchange::connect(&namespace, address).await?).await;
        while let Err(error) = timeout(ctl::PATIENCE, pick()).await.context("a pick hangs")? {
            anyhow::ensure!(Instant::now() < deadline, "the caller is not ready: {error:#}");
            sleep(RETRY).await;
        }
    }
    Ok(())
}

async fn form_cluster(site: &Site<'_>) -> anyhow::Result<()> {
    let layout = &site.layout;
    set_up_host(site, 1, &site.root(1), &["init"]).await?;
    start_node(site, 1, &[])?;
    for host in 2..=layout.hosts {
        join(site, host, host <= layout.nodes).await?;
    }
    let deadline = Instant::now() + READY_WITHIN;
    loop {
        let hosts = until_done(site, &["hosts"]).await?;
        let voters = hosts["hosts"].as_array().into_iter().flatten().filter(|it| it["node_state"] == "voter");
        if voters.count() == usize::from(layout.nodes) {
            break;
        }
        anyhow::ensure!(Instant::now() < deadline, "not every node became a voter");
        sleep(RETRY).await;
    }
    for host in (1..=layout.hosts).filter(|_| layout.nodes > 1) {
        repeat(site, (Role::Node(host), &site.root(host)), &["hosts", "refresh"]).await?;
    }
    // A host cannot join a cluster that advertises addresses without TLS.
    (1..=layout.nodes).filter(|_| layout.is_plain).try_for_each(|host| start_node(site, host, &PLAIN_FLAGS))
}

async fn join(site: &Site<'_>, host: Host, has_node: bool) -> anyhow::Result<()> {
    let roles = if has_node { "--roles=node,balancer,services" } else { "--roles=balancer,services" };
    let invitation = ctl::text(&until_done(site, &["invite", roles]).await?["invitation"]);
    set_up_host(site, host, &site.root(host), &["join", &invitation]).await?;
    if has_node {
        start_node(site, host, &[])?;
    }
    Ok(())
}

/// Runs `init` or `join`. A host has the address of its node, even if it runs none.
async fn set_up_host(site: &Site<'_>, host: Host, root: &Path, words: &[&str]) -> anyhow::Result<()> {
    let address = site.address(Role::Node(host));
    let flags =
        [format!("--name=host-{host}"), format!("--address={address}"), format!("--http-port={HTTP_PORT}")];
    let words: Vec<&str> = words.iter().copied().chain(flags.iter().map(String::as_str)).collect();
    repeat(site, (Role::Node(host), root), &words).await.map(drop)
}

pub(super) async fn until_done(site: &Site<'_>, words: &[&str]) -> anyhow::Result<Value> {
    repeat(site, (Role::Operator, &site.root(1)), words).await
}

/// The time until which a step that must succeed is repeated. It is well after the last fault.
pub(super) fn retries_end(site: &Site<'_>) -> Instant {
    let turmoil_left = site.log.with(|log| log.turmoil.end).saturating_sub(site.log.now());
    Instant::now() + Duration::from_nanos(turmoil_left) + READY_WITHIN
}

/// Repeats a command until it succeeds, because the nodes may still be starting or may have a fault.
async fn repeat(site: &Site<'_>, place: (Role, &Path), words: &[&str]) -> anyhow::Result<Value> {
    let deadline = retries_end(site);
    loop {
        let output = ctl::run_at(site, place, words, ctl::PATIENCE).await?;
        if output.exit == Some(0) {
            return Ok(output.json());
        }
        anyhow::ensure!(
            Instant::now() < deadline,
            "`{}` failed: {}",
            words[0],
            ctl::complaint(&output.stderr)
        );
        sleep(RETRY).await;
    }
}

async fn until_settled(site: &Site<'_>) -> anyhow::Result<()> {
    let deadline = Instant::now() + READY_WITHIN;
    loop {
        sleep(5 * RETRY).await;
        let survey = survey::take(site).await;
        let differences = site.log.with(|log| differences(log, &survey));
        if differences.is_empty() {
            return Ok(());
        }
        anyhow::ensure!(Instant::now() < deadline, differences.join("; "));
    }
}

fn start_node(site: &Site<'_>, host: Host, flags: &[&str]) -> anyhow::Result<()> {
    let role = Role::Node(host);
    let mut command = site.command(role, "registry-node")?;
    command.arg("--config").arg(site.etc(host, "registry-node.yaml")).args(NODE_FLAGS).args(flags);
    site.start(role, role.to_string(), command)
}

/// Starts the only node of a new cluster at the address of this host's node, which must be down. In a site with TLS,
/// the new cluster has its own CA.
pub(super) async fn start_stranger(site: &Site<'_>, host: Host, name: &str) -> anyhow::Result<Running> {
    let (role, root) = (Role::Node(host), site.dir.join(name));
    let mut command = site.command(role, "registry-node")?;
    if site.layout.is_plain {
        let address = site.address(role);
        let listeners = [("rest", 8081), ("grpc", 9091), ("peer", 7091)];
        command
            .arg("--dir")
            .arg(root)
            .args(listeners.map(|(flag, port)| format!("--{flag}={address}:{port}")));
    } else {
        set_up_host(site, host, &root, &["init"]).await?;
        command.arg("--config").arg(root.join("etc/flux/registry-node.yaml"));
    }
    command.args(NODE_FLAGS);
    Ok(Running::spawn(&mut site.logged(name, command)?)?)
}

fn start_balancer(site: &Site<'_>, host: Host) -> anyhow::Result<()> {
    let (role, file) = (Role::Balancer(host), site.etc(host, "balancer.yaml"));
    let written =
        std::fs::read_to_string(&file).with_context(|| format!("cannot read {}", file.display()))?;
    let mut config = "workers: 1\n".to_owned();
    // The invitation of a host that joins later carries the policy.
    if !written.lines().any(|line| line.starts_with("policies:")) {
        config += &format!("policies: {{ {POLICY}: {{ allow: [{}] }} }}\n", site.address(Role::Operator));
    }
    // The sum of these two is shorter than an idle connection, which an upgrade must keep in spite of them.
    config += &format!("keepAliveTimeout: 1s\ndrainGrace: {}s\n", DRAIN_GRACE / SECOND);
    config += &format!("reconnectAfter: {}s\n", RECONNECT_AFTER / SECOND);
    // A request at a copy that has become unreachable is repeated before its client gives up.
    config += "responseTimeout: 15s\n";
    config += "stickySecret: the-secret-of-the-site-test\n";
    if site.layout.has_one_worker {
        config += QUICK_CHECKS;
    }
    let any = format!("{{ match: {{ host: {} }}, service: \"*\" }}", Page::Any.address().0);
    let mail = format!("{{ match: {{ host: {} }}, service: mail }}", Page::Mail.address().0);
    let account = format!(
        "{{ match: {{ host: {} }}, service: web, strategy: sticky_sessions }}",
        Page::Account.address().0
    );
    for line in written.lines() {
        config += &match line.split(':').next().unwrap_or_default() {
            "metrics" => {
                line.replace(&site.address(Role::Node(host)).to_string(), &site.address(role).to_string())
            }
            "routes" => format!("{line}\n  - {any}\n  - {account}\n  - {mail}"),
            // The `init` of the last release writes it.
            "reconnectAfter" => continue,
            "serviceRegistryURL" if site.layout.is_plain => line.replace("https:", "http:"),
            "registryCaFile" if site.layout.is_plain => continue,
            _ => line.to_owned(),
        };
        config.push('\n');
    }
    std::fs::write(&file, config)?;
    let mut command = site.command(role, "balancer")?;
    command.arg("--config").arg(file);
    site.start(role, role.to_string(), command)
}

fn start_supervisor(site: &Site<'_>, host: Host, placement: &Placement) -> anyhow::Result<()> {
    let (role, service) = (Role::Services(host), placement.service);
    let state = site.data(role).join(service.name());
    std::fs::create_dir_all(&state)?;
    let mut command = site.command(role, "registryctl")?;
    command
        .arg("--root")
        .arg(site.root(host))
        .arg("--token-file")
        .arg(site.supervisor_token_file(host, service));
    command.args(["run", service.name(), "--follow", "--restart=always", "--version", FIRST_VERSION, DRAIN]);
    command.arg(format!("--host={}", site.address(role))).arg(format!("--copies={}", placement.copies));
    command.arg("--state-dir").arg(state).arg("--env-file").arg(site.variables_file(host, service));
    command.args(placement.stops_first.then_some("--stop-first"));
    command.arg(format!("--deadline={}s", site.layout.deadline_s));
    if service == Service::Pay && site.layout.traffic.iter().any(|kind| kind.is_grpc()) {
        command.arg("--meta=protocol=h2c");
    }
    if service == Service::Pay && site.layout.has_primary {
        command.args(["--tag", if site.layout.is_primary(service, host) { PRIMARY_TAG } else { "replica" }]);
    }
    command.arg("--").arg(std::env::current_exe()?).arg("app");
    if service == Service::Web && site.layout.has_one_worker {
        command.arg("--one-worker");
    }
    command.args([&site.reports.to_string(), service.name(), &host.to_string(), "{version}"]);
    site.start(role, format!("{service}-{host}"), command)
}
