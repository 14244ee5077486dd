//! What the parts of a site test share: the record, the addresses, the hosts' files and their processes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::Context as _;
use cluster::internal::CLIENT_VARIABLES;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::super::disk::{self, Disk};
use super::super::net::Network;
use super::super::recorder::Recorder;
use super::app;
use super::processes::Processes;
use crate::artifacts::CLUSTER;
use crate::kernel;
use crate::kernel::machine::{LIBRARY, MACHINE_ENV, Machine};
use crate::plan::links;
use crate::plan::power_loss::Fs;
use crate::plan::site::Plan;
use crate::site_log::{Effect, FILE, Host, Layout, NEW_HOST, Role, Service, SiteLog};

pub(super) const HTTP_PORT: u16 = 8080;
/// The ports that `init` and `join` choose.
pub(super) const INTERNAL_PORT: u16 = 7090;
pub(super) const ADMIN_PORT: u16 = 8060;

/// The record of a run. Clones share it.
#[derive(Clone)]
pub(super) struct Log {
    pub recorder: Recorder,
    content: Arc<Mutex<SiteLog>>,
    next_request_id: Arc<AtomicU64>,
    /// The wall clock at the start of the run.
    began: Duration,
}

impl Log {
    pub fn new(recorder: Recorder, content: SiteLog) -> Self {
        let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let began = wall.saturating_sub(Duration::from_nanos(recorder.now()));
        Self { recorder, content: Arc::new(Mutex::new(content)), next_request_id: Arc::default(), began }
    }

    pub fn now(&self) -> u64 {
        self.recorder.now()
    }

    pub fn new_request_id(&self) -> u64 {
        self.next_request_id.fetch_add(1, Ordering::Relaxed)
    }

    /// Converts a timestamp of the registry.
    pub fn time_of(&self, unix_ms: u64) -> u64 {
        Duration::from_millis(unix_ms).saturating_sub(self.began).as_nanos() as u64
    }

    pub async fn sleep_until(&self, time: u64) {
        tokio::time::sleep(Duration::from_nanos(time.saturating_sub(self.now()))).await;
    }

    pub fn with<T>(&self, access: impl FnOnce(&mut SiteLog) -> T) -> T {
        access(&mut self.content.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub fn save(&self, dir: &Path) -> anyhow::Result<()> {
        std::fs::write(dir.join(FILE), self.with(|log| serde_json::to_vec(log))?)?;
        Ok(self.recorder.flush()?)
    }
}

/// The number of a role in the simulated network. The caller has the highest.
pub(super) fn network_host(role: Role) -> links::Host {
    let first_of = |host: Host| usize::from(host) * 3 - 1;
    match role {
        Role::Operator => links::CLIENTS,
        Role::Outsider => 1,
        Role::Node(host) => first_of(host),
        Role::Balancer(host) => first_of(host) + 1,
        Role::Services(host) => first_of(host) + 2,
        Role::Caller => first_of(NEW_HOST + 1),
    }
}

pub(super) struct Site<'a> {
    // Field order matters: the processes must end before their disks are unmounted.
    pub processes: Processes,
    /// Only the plans that fill a disk need disks.
    pub disks: BTreeMap<Host, Disk>,
    /// The roles whose fsync can hang.
    pub machines: BTreeMap<Role, Machine>,
    pub layout: Layout,
    pub network: &'a Network,
    pub log: Log,
    /// The directory of the hosts' roots and of the processes' logs.
    pub dir: PathBuf,
    /// Where the copies report.
    pub reports: SocketAddr,
    /// The help of each subcommand that has been used.
    pub help: Mutex<BTreeMap<&'static str, String>>,
    /// Where `up` has passed over an older copy that was not up. A rollback may make that one the newest again.
    pub passed_over: Mutex<BTreeSet<(Service, Host)>>,
    pub leaving_host: Option<Host>,
    /// Cancelled when that host begins to leave. Its clients then go away, and the operators leave it alone.
    pub departure: CancellationToken,
    /// Cancelled when the new host is ready for clients.
    pub arrival: CancellationToken,
    /// Held during a command that drains or resumes a host, so that a departure can wait for it.
    pub host_command: tokio::sync::Mutex<()>,
    exe: PathBuf,
    _recording_copies: AbortOnDropHandle<()>,
}

impl<'a> Site<'a> {
    /// Prepares the machines and disks that the faults of `plan` need. `dir` is an absolute path.
    pub async fn new(
        dir: &Path,
        exe: &Path,
        plan: &Plan,
        network: &'a Network,
        log: Log,
    ) -> anyhow::Result<Self> {
        let listener = TcpListener::bind((network.host(links::CLIENTS).address, 0)).await?;
        let reports = listener.local_addr()?;
        let recording = app::record_copies(listener, {
            let log = log.clone();
            move |change| log.with(|content| change(content, log.now()))
        });
        let mut site = Self {
            processes: Processes::default(),
            disks: BTreeMap::new(),
            machines: BTreeMap::new(),
            layout: plan.layout.clone(),
            network,
            log,
            dir: dir.join(CLUSTER),
            reports,
            help: Mutex::default(),
            passed_over: Mutex::default(),
            leaving_host: plan.leaving_host(),
            departure: CancellationToken::new(),
            arrival: CancellationToken::new(),
            host_command: tokio::sync::Mutex::default(),
            exe: exe.canonicalize().with_context(|| format!("cannot open {}", exe.display()))?,
            _recording_copies: AbortOnDropHandle::new(tokio::spawn(recording)),
        };
        site.translate_balancers()?;
        // The operator keeps the variables of the new host current before it joins.
        std::fs::create_dir_all(site.root(NEW_HOST))?;
        std::fs::write(site.dir.join("machine.so"), LIBRARY)?;
        for fault in &plan.faults {
            match fault.effect {
                Effect::HungDisk(Role::Node(_)) => site.add_machines(&plan.layout.node_roles())?,
                Effect::HungDisk(role) => site.add_machines(&[role])?,
                Effect::FullDisk(_) if site.disks.is_empty() => site.add_disks().await?,
                _ => {}
            }
        }
        Ok(site)
    }

    /// A relay accepts a host's balancer by the host's address, which is that of its node.
    fn translate_balancers(&self) -> anyhow::Result<()> {
        let hosts = || (1..=self.layout.hosts).chain([NEW_HOST]);
        let address_pair = |host| (network_host(Role::Balancer(host)), network_host(Role::Node(host)));
        let peers = Vec::from_iter(hosts().map(address_pair));
        hosts().try_for_each(|host| self.network.translate(network_host(Role::Services(host)), &peers))
    }

    fn add_machines(&mut self, roles: &[Role]) -> std::io::Result<()> {
        for role in roles {
            self.machines.insert(*role, Machine::make(&self.machine_file(*role))?);
        }
        Ok(())
    }

    fn machine_file(&self, role: Role) -> PathBuf {
        self.dir.join(format!("machine-{role}"))
    }

    async fn add_disks(&mut self) -> anyhow::Result<()> {
        disk::sweep().context("cannot clean up the disks of an earlier run")?;
        for host in 1..=self.layout.hosts {
            let at = self.root(host).join("var/lib");
            self.disks.insert(host, Disk::make(Fs::Ext4, &self.dir, &format!("host-{host}"), at).await?);
        }
        Ok(())
    }

    /// The present hosts.
    pub fn hosts(&self) -> Vec<Host> {
        self.log.with(|log| log.hosts_at(self.log.now()))
    }

    pub fn is_leaving(&self, host: Host) -> bool {
        self.leaving_host == Some(host) && self.departure.is_cancelled()
    }

    /// Returns whether the host's supervisors have tokens from `install`, which `hosts remove` revokes.
    pub fn installs_services(&self, host: Host) -> bool {
        host == NEW_HOST || self.leaving_host == Some(host)
    }

    pub fn root(&self, host: Host) -> PathBuf {
        self.dir.join(format!("host-{host}"))
    }

    /// The path of a file in the host's `/etc/flux`.
    pub fn etc(&self, host: Host, file: &str) -> PathBuf {
        self.root(host).join("etc/flux").join(file)
    }

    pub fn variables_file(&self, host: Host, service: Service) -> PathBuf {
        self.root(host).join(format!("{service}.env"))
    }

    /// The file with the token that the processes of `role` use.
    pub fn token_file(&self, role: Role) -> PathBuf {
        match role {
            Role::Balancer(host) => self.etc(host, "balancer/registry.token"),
            _ => self.dir.join(format!("{role}.token")),
        }
    }

    pub fn supervisor_token_file(&self, host: Host, service: Service) -> PathBuf {
        if self.installs_services(host) {
            self.etc(host, &format!("services/{service}.token"))
        } else {
            self.token_file(Role::Services(host))
        }
    }

    /// The files with all tokens of `role`.
    pub fn token_files(&self, role: Role) -> BTreeSet<PathBuf> {
        let Role::Services(host) = role else { return [self.token_file(role)].into() };
        let services = Service::SUPERVISED.into_iter().filter(|service| self.layout.runs(*service, host));
        services.map(|service| self.supervisor_token_file(host, service)).collect()
    }

    pub fn expired_token_file(&self) -> PathBuf {
        self.dir.join("expired.token")
    }

    /// The directory in which a role of a host stores its data.
    pub fn data(&self, role: Role) -> PathBuf {
        self.root(role.host().unwrap_or_default()).join("var/lib").join(match role {
            Role::Node(_) => "flux-registry",
            Role::Balancer(_) => "flux-balancer",
            _ => "flux-run",
        })
    }

    pub fn address(&self, role: Role) -> IpAddr {
        self.network.host(network_host(role)).address
    }

    pub fn namespace(&self, role: Role) -> String {
        self.network.host(network_host(role)).netns.expect("every host of a network has a namespace")
    }

    /// Prepares to run one of the executable's programs at the address of `role`.
    pub fn command(&self, role: Role, program: &str) -> anyhow::Result<Command> {
        let mut command = self.confined(role, &self.exe)?;
        command.arg0(program);
        Ok(command)
    }

    /// Prepares to run one of the test's own programs, with the variables that `init` has written for clients.
    pub fn sdk_command(&self, role: Role, program: &str) -> anyhow::Result<Command> {
        let mut command = self.confined(role, &std::env::current_exe()?)?;
        let variables = std::fs::read_to_string(self.etc(1, "client.env"))?;
        let of_registry = variables.lines().filter(|line| line.starts_with("REGISTRY_"));
        command.arg(program).envs(of_registry.filter_map(|line| line.split_once('=')));
        command.env("REGISTRY_TOKEN_FILE", self.token_file(role));
        Ok(command)
    }

    fn confined(&self, role: Role, exe: &Path) -> anyhow::Result<Command> {
        let mut command = Command::new(exe);
        command.current_dir(&self.dir).process_group(0).stdin(Stdio::null());
        for name in CLIENT_VARIABLES {
            command.env_remove(name);
        }
        let namespace = std::fs::File::open(Path::new(cluster::NAMESPACES).join(self.namespace(role)))?;
        kernel::confine(&mut command, namespace);
        Ok(command)
    }

    /// Starts a process that runs until the end, and logs to the file `NAME.log`.
    pub fn start(&self, role: Role, name: String, mut command: Command) -> anyhow::Result<()> {
        if self.machines.contains_key(&role) {
            // Relative to the working directory, because the loader splits a path at spaces.
            command.env("LD_PRELOAD", "./machine.so").env(MACHINE_ENV, self.machine_file(role));
        }
        self.processes.add(role, name.clone(), self.logged(&name, command)?)
    }

    /// Appends the output of `command` to the file `NAME.log`.
    pub fn logged(&self, name: &str, mut command: Command) -> std::io::Result<Command> {
        let file =
            std::fs::File::options().create(true).append(true).open(self.dir.join(format!("{name}.log")))?;
        command.stdout(file.try_clone()?).stderr(file);
        Ok(command)
    }
}
