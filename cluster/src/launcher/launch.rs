//! Plans and starts a cluster's processes, and adds backends later.
//!
//! Ownership and shutdown are implemented by the [`Cluster`] handle.

use std::{
    collections::BTreeSet,
    net::Ipv4Addr,
    path::{Path, PathBuf},
};

use flux_records::wording::count;

use crate::launcher::{
    adapters,
    error::at,
    partition_proxy, plan, ports,
    security::Security,
    spec::node_urls,
    state::{Process, State},
};
use crate::{Cluster, Error, Kind, Options, Ports, ProcessSpec};

/// What a launch turns on besides its [`Options`]. A directory keeps them in later launches.
#[derive(Clone, Copy, Default)]
pub(crate) struct Features {
    /// TLS and tokens.
    pub secure: bool,
    /// Consul's and Eureka's APIs, DNS and health checks on every node.
    pub adapters: bool,
    /// An internal listener at every balancer.
    pub internal: bool,
}

impl Cluster {
    /// Plans and starts a cluster. Returns once every balancer has checked every backend and has it in rotation. If the
    /// launch fails or the future is dropped, all started processes are killed. A failed launch keeps the logs.
    pub async fn launch(options: Options) -> Result<Cluster, Error> {
        launch(options, Features::default()).await
    }

    /// Like [`Cluster::launch`], but the nodes use TLS and require tokens, and each process has a token with only the
    /// grant that it needs. Call the nodes through [`Cluster::client_builder`]. A directory stays secure in later
    /// launches, and one that holds an open cluster is rejected with [`Error::Layout`].
    pub async fn launch_secure(options: Options) -> Result<Cluster, Error> {
        launch(options, Features { secure: true, ..Features::default() }).await
    }

    /// Starts processes that the caller has planned with [`Cluster::plan`] and perhaps modified, for example to use
    /// other network namespaces or addresses. Does not wait for readiness; see [`Cluster::wait_ready`].
    pub async fn launch_specs(options: Options, specs: Vec<ProcessSpec>) -> Result<Cluster, Error> {
        let cluster = own(&options, Some(specs), Features::default())?;
        for spec in cluster.specs()? {
            cluster.start(&spec.name).await?;
        }
        cluster.launched()
    }

    /// Returns the specs of the processes that [`Cluster::launch`] would start in `dir`.
    pub fn plan(options: &Options, dir: &Path) -> Result<Vec<ProcessSpec>, Error> {
        let (exe, begins, is_free) = host_environment(options)?;
        let planned = plan::plan(options, dir, &exe, begins, is_free)?;
        report_moved(options, &planned.moved);
        Ok(planned.specs)
    }

    /// Starts another sample backend and returns its name. Does not wait for readiness.
    pub async fn add_backend(&self) -> Result<String, Error> {
        let name = self.change(|state| {
            let template = state.template.clone();
            let existing: Vec<ProcessSpec> =
                state.processes.iter().map(|process| process.spec.clone()).collect();
            let options = Options {
                host: template.host,
                ports: template.ports,
                service: template.service,
                backend_args: template.backend_args,
                exe: existing.first().and_then(|spec| spec.argv.first()).map(PathBuf::from),
                ..Options::default()
            };
            let (exe, begins, is_free) = host_environment(&options)?;
            let mut spec = plan::plan_backend(&options, &existing, self.dir(), &exe, begins, is_free)?;
            if self.security().covers(&existing) {
                self.security().apply(&mut spec)?;
            }
            let name = spec.name.clone();
            state.processes.push(Process::new(spec));
            Ok(name)
        })?;
        self.start(&name).await?;
        Ok(name)
    }

    /// Returns the numbers of nodes, balancers and backends, and the [`Options::host`], of the cluster stored in `dir`.
    pub(crate) fn layout(dir: &Path) -> Option<((usize, usize, usize), Ipv4Addr)> {
        let state = State::load(dir).ok()?;
        Some((counts(state.processes.iter().map(|process| &process.spec)), state.template.host))
    }
}

fn report_moved(options: &Options, assigned: &[ports::Assigned]) {
    for ports::Assigned { want, port } in
        assigned.iter().filter(|one| options.ports != Ports::Free && one.moved())
    {
        (options.progress)(&format!("port {} is in use; {} uses {port} instead", want.port, want.owner));
    }
}

pub(crate) async fn launch(options: Options, features: Features) -> Result<Cluster, Error> {
    let mut cluster = own(&options, None, features)?;
    if let Err(error) = Box::pin(bring_up(&cluster, &options)).await {
        // Dropping the handle would remove a temporary directory, including the logs that the error refers to.
        cluster.abandon();
        return Err(error);
    }
    cluster.launched()
}

/// Takes ownership of the directory. Its processes are the `given` ones, or else the stored ones, or else a new plan.
fn own(options: &Options, given: Option<Vec<ProcessSpec>>, features: Features) -> Result<Cluster, Error> {
    let secure = features.secure;
    Cluster::own(options, |dir, before| {
        let security = Security::of(dir);
        let (mut specs, secure) = match (given, before) {
            (Some(specs), _) => (specs, false),
            (None, None) => (Cluster::plan(options, dir)?, secure),
            (None, Some(state)) => {
                let specs = stored(options, dir, state)?;
                let is_secure = security.covers(&specs);
                if secure && !is_secure {
                    let (has, wanted) = ("open nodes".into(), "secure ones".into());
                    return Err(Error::Layout { dir: dir.to_owned(), has, wanted });
                }
                (specs, is_secure)
            }
        };
        if features.internal {
            report_moved(
                options,
                &crate::launcher::internal_listeners::enable(&mut specs, options)
                    .map_err(plan::Error::from)?,
            );
        }
        if features.adapters {
            let (_, free_below, is_free) = host_environment(options)?;
            let is_free = |port| is_free(port) && ports::is_free_for_udp(options.host, port);
            let assigned = adapters::enable(&mut specs, options.ports, free_below, is_free);
            report_moved(options, &assigned.map_err(plan::Error::from)?);
        }
        if secure {
            security.secure(&mut specs)?;
        }
        specs.iter_mut().for_each(|spec| spec.env.extend(options.env.clone()));
        if options.wires {
            let cuts = dir.join(partition_proxy::PARTITION_FILE);
            partition_proxy::set_partition(dir, &BTreeSet::new()).map_err(at(&cuts))?;
            for node in specs.iter_mut().filter(|spec| matches!(spec.kind, Kind::Node { .. })) {
                node.env.insert(partition_proxy::PARTITION_ENV.into(), cuts.display().to_string());
            }
        }
        Ok(specs)
    })
}

/// Starts the nodes first, because balancers and backends would only wait for the registry and log warnings.
async fn bring_up(cluster: &Cluster, options: &Options) -> Result<(), Error> {
    let specs = cluster.specs()?;
    let (nodes, balancers, backends) = counts(specs.iter());
    let (balancers, backends) = (count(balancers, "balancer"), count(backends, "sample backend"));
    let (registry, others): (Vec<_>, Vec<_>) =
        specs.iter().partition(|spec| matches!(spec.kind, Kind::Node { .. }));
    let groups = [(registry, count(nodes, "registry node")), (others, format!("{balancers} and {backends}"))];
    for (group, what) in groups {
        if group.is_empty() {
            continue;
        }
        (options.progress)(&format!("starting {what}"));
        for spec in &group {
            cluster.start(&spec.name).await?;
        }
        let names: Vec<&str> = group.iter().map(|spec| spec.name.as_str()).collect();
        cluster.wait_ready_of(&names).await?;
        if matches!(group[0].kind, Kind::Node { .. }) && cluster.security().covers(&specs) {
            (options.progress)("creating tokens");
            let service = specs.iter().find_map(|spec| spec.flag("--service")).unwrap_or(&options.service);
            cluster.security().create_tokens(&node_urls(&specs), service).await?;
        }
    }
    cluster.wait_in_rotation().await
}

/// Returns the specs of a stored cluster, updated to use the current executable, strategy and log store.
fn stored(options: &Options, dir: &Path, state: State) -> Result<Vec<ProcessSpec>, Error> {
    let host = state.template.host;
    let mut specs: Vec<ProcessSpec> = state.processes.into_iter().map(|process| process.spec).collect();
    let has = layout(counts(specs.iter()), host);
    let wanted = layout((options.nodes, options.balancers, options.backends), options.host);
    if has != wanted {
        return Err(Error::Layout { dir: dir.to_owned(), has, wanted });
    }
    let (exe, _, is_free) = host_environment(options)?;
    for spec in &specs {
        if let Some((what, port)) = adapters::all_ports(spec).into_iter().find(|(_, port)| !is_free(*port)) {
            let owner = format!("{} {what}", spec.name);
            return Err(Error::PortTaken { dir: dir.to_owned(), owner, port });
        }
    }
    let exe = exe.display().to_string();
    specs.iter_mut().filter_map(|spec| spec.argv.first_mut()).for_each(|program| program.clone_from(&exe));
    if let Some(strategy) = &options.strategy {
        let balancers = specs.iter_mut().filter(|spec| matches!(spec.kind, Kind::Balancer { .. }));
        balancers.for_each(|balancer| balancer.set_flag("--strategy", strategy));
    }
    // A node's directory records its log store, and the node refuses another. The flag therefore applies to one launch.
    let log_store = options.node_args.windows(2).find(|pair| pair[0] == "--log-store");
    for node in specs.iter_mut().filter(|spec| matches!(spec.kind, Kind::Node { .. })) {
        node.unset_flag("--log-store");
        node.argv.extend_from_slice(log_store.unwrap_or_default());
    }
    Ok(specs)
}

fn counts<'a>(specs: impl Iterator<Item = &'a ProcessSpec>) -> (usize, usize, usize) {
    specs.fold((0, 0, 0), |(nodes, balancers, backends), spec| match spec.kind {
        Kind::Node { .. } => (nodes + 1, balancers, backends),
        Kind::Balancer { .. } => (nodes, balancers + 1, backends),
        Kind::Backend { .. } => (nodes, balancers, backends + 1),
    })
}

fn layout((nodes, balancers, backends): (usize, usize, usize), host: Ipv4Addr) -> String {
    let (nodes, balancers) = (count(nodes, "node"), count(balancers, "balancer"));
    format!("{nodes}, {balancers} and {} on {host}", count(backends, "backend"))
}

/// Returns the executable, the start of the ephemeral port range, and a function that checks whether a port is free on
/// the cluster's address. Fails if that is not an address of this machine.
fn host_environment(options: &Options) -> Result<(PathBuf, u16, impl Fn(u16) -> bool), Error> {
    let host = options.host;
    // 0.0.0.0 can be bound, but it cannot be advertised as an address to connect to.
    if host.is_unspecified() || !ports::is_free(host, 0) {
        return Err(Error::Host { host });
    }
    let exe = options.exe.clone().map_or_else(std::env::current_exe, Ok).map_err(at("/proc/self/exe"))?;
    Ok((exe, ports::ephemeral_range_start(), move |port| ports::is_free(host, port)))
}
