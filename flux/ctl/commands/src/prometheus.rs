//! The `prometheus` command, which writes a scrape configuration with its targets, tokens and alert rules.

use std::fs;
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown};
use std::path::{Path, PathBuf};

use clap::Args;
use flux_client::Code;
use flux_client::internal::{Sources, TokenSource};
use flux_input::output::Replacement;
use flux_session::flags::credentials::have_same_ca;
use flux_session::output::{line, table};
use flux_session::{CliError, Session, client};
use futures_util::future::join_all;
use nix::unistd::{User, geteuid};
use proto::registry::v1 as wire;
use serde_json::json;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::cluster;

/// The port of the key `metrics` that `init` and `join` give a balancer.
pub const METRICS_PORT: u16 = 8062;

const CONFIG: &str = include_str!("prometheus.yml");
const ALERTS: &str = include_str!("../../../../cluster/deploy/prometheus/alerts.yml");

/// The grant of each job's token. That for the balancers travels without TLS, so it reads no real service.
const GRANTS: [(&str, &str); 2] = [("registry", "read"), ("balancer", "read:flux-metrics")];

type Owner = Option<(u32, u32)>;

#[derive(Debug, Args)]
#[allow(missing_docs, reason = "clap would put doc comments in the help")]
pub struct Prometheus {
    /// The directory of prometheus.yml, such as /etc/prometheus.
    dir: PathBuf,
    /// Replace a prometheus.yml that lacks flux's jobs, and keep it as prometheus.yml.before-flux.
    #[arg(long)]
    force: bool,
    /// The user that Prometheus runs as, who gets the tokens [default: for root, `prometheus` if it exists].
    #[arg(long)]
    user: Option<String>,
}

pub(crate) async fn run(session: &mut Session<'_>, flags: &Prometheus) -> Result<(), CliError> {
    let owner = owner(flags.user.as_deref())?;
    let hosts = session.call(wire::ListHostsRequest::default()).await;
    let hosts = hosts.map_err(|error| CliError::call("cannot list the hosts", error))?.value.hosts;
    let Some(ca) = session.credentials.ca_file.clone().filter(|_| !hosts.is_empty()) else {
        return Err(CliError::Refused {
            what: "this command needs a cluster from `registryctl init`, and its CA file".to_owned(),
            hint: "for another cluster, see /usr/share/doc/flux/docs/reference/prometheus.md".to_owned(),
        });
    };
    let members = cluster::members(session).await?.value;
    let nodes: Vec<String> = members.iter().map(|member| member.rest.replace("https://", "")).collect();
    let balancers: Vec<String> = hosts
        .iter()
        .filter(|host| host.roles.iter().any(|role| role == "balancer" || role == "internal"))
        .filter_map(|host| Some(SocketAddr::new(host.address.parse().ok()?, METRICS_PORT).to_string()))
        .collect();

    let dir = flags.dir.join("flux");
    for new in [&flags.dir, &dir].into_iter().filter(|path| !path.exists()) {
        let made = fs::create_dir_all(new)
            .and_then(|()| fs::set_permissions(new, fs::Permissions::from_mode(0o755)));
        made.map_err(|error| failed("create", new, &error))?;
    }
    // Another cluster's tokens are not sent to this one.
    let is_same_cluster = have_same_ca(&ca, &dir.join("ca.pem"));
    for (job, grant) in GRANTS {
        let path = dir.join(format!("{job}.token"));
        if !is_same_cluster || !is_valid(session, &path, grant).await? {
            create_token(session, &path, job, grant, owner).await?;
        } else if let Some((user, group)) = owner.filter(|_| flags.user.is_some() || is_roots(&path)) {
            lchown(&path, Some(user), Some(group))
                .map_err(|error| failed("change the owner of", &path, &error))?;
        }
    }
    write(&dir.join("ca.pem"), &fs::read(&ca).map_err(|error| failed("read", &ca, &error))?)?;
    write(&dir.join("alerts.yml"), ALERTS.as_bytes())?;
    let jobs = [("registry", &nodes), ("balancer", &balancers)];
    for (job, targets) in jobs {
        write(&dir.join(format!("{job}.json")), line(&json!([{"targets": targets}])).as_bytes())?;
    }
    let config = write_config(session, flags)?.display().to_string();
    warn_of_closed_ports(session, &balancers).await;
    if session.output.json {
        return session.print(&line(&json!({"file": config, "registry": nodes, "balancer": balancers})));
    }
    let rows = jobs.map(|(job, targets)| vec![job.to_owned(), targets.join(",")]);
    session.print(&table(&["JOB", "TARGETS"], rows.to_vec()))
}

fn owner(name: Option<&str>) -> Result<Owner, CliError> {
    let find =
        |name: &str| User::from_name(name).ok().flatten().map(|user| (user.uid.as_raw(), user.gid.as_raw()));
    match name {
        None => Ok(find("prometheus").filter(|_| geteuid().is_root())),
        Some(name) => find(name).map(Some).ok_or_else(|| CliError::NotFound {
            what: format!("there is no user {name:?}"),
            hint: "install Prometheus first, or correct --user".to_owned(),
        }),
    }
}

fn is_roots(path: &Path) -> bool {
    path.metadata().is_ok_and(|file| file.uid() == 0)
}

/// Returns whether the file has a token with `grant`.
async fn is_valid(session: &Session<'_>, path: &Path, grant: &str) -> Result<bool, CliError> {
    let sources = Sources { token: Some(TokenSource::File(path.to_owned())), ..session.credentials.clone() };
    let Ok(client) = client(&session.endpoints, &sources, session.timeouts()) else { return Ok(false) };
    match client.whoami().await {
        Ok(answer) => Ok(answer.value.grants.iter().any(|own| own == grant)),
        Err(error) if error.code() == Code::Unauthenticated => Ok(false),
        Err(error) => Err(CliError::call(format!("cannot check {}", path.display()), error)),
    }
}

async fn create_token(
    session: &Session<'_>,
    path: &Path,
    job: &str,
    grant: &str,
    owner: Owner,
) -> Result<(), CliError> {
    let file = prepare(path, 0o600, owner)?;
    // Each Prometheus has its own tokens, and an interrupted command leaves no name in the way.
    let name = format!("prometheus-{job}-{:08x}", fastrand::u32(..));
    let answer = session.client.create_token(&name, [grant], None).await;
    let token =
        answer.map_err(|error| CliError::call(format!("cannot create the token {name}"), error))?.value;
    session.log(&format!("created the token {name} with {grant}"));
    file.commit(format!("{}\n", token.secret).as_bytes()).map_err(|error| failed("write", path, &error))
}

/// Returns the file that has the jobs.
fn write_config(session: &Session<'_>, flags: &Prometheus) -> Result<PathBuf, CliError> {
    let path = flags.dir.join("prometheus.yml");
    match fs::read(&path) {
        Ok(old) if String::from_utf8_lossy(&old).contains("flux/registry.json") => {
            if !String::from_utf8_lossy(&old).contains("alertmanagers") {
                let beside = flags.dir.join("flux.yml");
                write(&beside, CONFIG.as_bytes())?;
                session.log(&format!(
                    "warning: {} sends its alerts to no Alertmanager; add the section `alerting` of {} to it",
                    path.display(),
                    beside.display()
                ));
            }
            return Ok(path);
        }
        Ok(_) if flags.force => {
            let mut kept = flags.dir.join("prometheus.yml.before-flux");
            while kept.symlink_metadata().is_ok() {
                kept.as_mut_os_string().push("~");
            }
            fs::rename(&path, &kept).map_err(|error| failed("rename", &path, &error))?;
            session.log(&format!("kept the previous configuration as {}", kept.display()));
        }
        Ok(_) => {
            let beside = flags.dir.join("flux.yml");
            write(&beside, CONFIG.as_bytes())?;
            session.log(&format!(
                "warning: {} does not scrape flux yet; add the jobs and rule_files of {} to it, or replace it with --force",
                path.display(),
                beside.display()
            ));
            return Ok(beside);
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(failed("read", &path, &error)),
    }
    write(&path, CONFIG.as_bytes())?;
    session.log(&format!("wrote {}; start or reload Prometheus", path.display()));
    Ok(path)
}

async fn warn_of_closed_ports(session: &Session<'_>, balancers: &[String]) {
    let check = async |address: &String| {
        if !matches!(timeout(session.timeout, TcpStream::connect(address.as_str())).await, Ok(Ok(_))) {
            session.log(&format!(
                "warning: cannot connect to the balancer at {address}; run `registryctl upgrade` on its host, which \
                 sets `metrics` in balancer.yaml, and check that no firewall blocks the port"
            ));
        }
    };
    join_all(balancers.iter().map(|address| Box::pin(check(address)))).await;
}

fn prepare(path: &Path, mode: u32, owner: Owner) -> Result<Replacement, CliError> {
    let file = Replacement::prepare_exclusive(path, 0o600).and_then(|file| file.with_access(mode, owner));
    file.map_err(|error| failed("write", path, &error))
}

fn write(path: &Path, contents: &[u8]) -> Result<(), CliError> {
    prepare(path, 0o644, None)?.commit(contents).map_err(|error| failed("write", path, &error))
}

fn failed(verb: &str, path: &Path, error: &io::Error) -> CliError {
    CliError::Other(format!("cannot {verb} {}: {error}", path.display()))
}
