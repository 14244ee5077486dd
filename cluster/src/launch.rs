//! Launching: from what is wanted to processes that do their work, and later to one more.
//!
//! Whose the directory is, and how everything ends, is the business of the handle: [`Cluster`].

use std::{
    collections::BTreeSet,
    net::Ipv4Addr,
    path::{Path, PathBuf},
};

use crate::{
    Cluster, Error, Kind, Options, ProcessSpec,
    error::at,
    partition_proxy, plan, ports,
    spec::port_of,
    state::{Process, State},
};

impl Cluster {
    /// Plans and starts a whole system. Returns once requests flow: every balancer has reached every backend and has it in
    /// rotation. On failure, and when dropped, everything started is killed; on failure the logs stay.
    pub async fn launch(options: Options) -> Result<Cluster, Error> {
        let mut cluster = own(&options, None)?;
        if let Err(error) = bring_up(&cluster, options.progress).await {
            // Not left to the drop: the logs that the error names must stay.
            cluster.abandon();
            return Err(error);
        }
        cluster.launched()
    }

    /// Starts processes that the caller has planned ([`Cluster::plan`]) and perhaps changed: in other network
    /// namespaces, with other addresses. Waits for nothing; see [`Cluster::wait_ready`].
    pub async fn launch_specs(options: Options, specs: Vec<ProcessSpec>) -> Result<Cluster, Error> {
        let cluster = own(&options, Some(specs))?;
        for spec in cluster.specs()? {
            cluster.start(&spec.name).await?;
        }
        cluster.launched()
    }

    /// What [`Cluster::launch`] would start in `dir`.
    pub fn plan(options: &Options, dir: &Path) -> Result<Vec<ProcessSpec>, Error> {
        let (exe, begins, is_free) = surroundings(options)?;
        let planned = plan::plan(options, dir, &exe, begins, is_free)?;
        for ports::Assigned { want, port } in planned.moved {
            (options.progress)(&format!("port {} is taken, {} is on {port}", want.port, want.owner));
        }
        Ok(planned.specs)
    }

    /// Plans and starts a further sample backend and returns its name. Does not wait for it.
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
            let (exe, begins, is_free) = surroundings(&options)?;
            let spec = plan::plan_backend(&options, &existing, self.dir(), &exe, begins, is_free)?;
            let name = spec.name.clone();
            state.processes.push(Process::new(spec));
            Ok(name)
        })?;
        self.start(&name).await?;
        Ok(name)
    }

    /// How many nodes, balancers and backends the directory holds, and their [`Options::host`], if it holds a cluster.
    pub(crate) fn layout(dir: &Path) -> Option<((usize, usize, usize), Ipv4Addr)> {
        let state = State::load(dir).ok()?;
        Some((counts(state.processes.iter().map(|process| &process.spec)), state.template.host))
    }
}

/// Makes the directory the caller's, to run what is `given`; else what it has had before, or what is planned for it.
fn own(options: &Options, given: Option<Vec<ProcessSpec>>) -> Result<Cluster, Error> {
    Cluster::own(options, |dir, before| {
        let mut specs = match (given, before) {
            (Some(specs), _) => specs,
            (None, Some(state)) => stored(options, dir, state)?,
            (None, None) => Cluster::plan(options, dir)?,
        };
        specs.iter_mut().for_each(|spec| spec.env.extend(options.env.clone()));
        if options.wires {
            let cuts = dir.join(partition_proxy::CUTS);
            partition_proxy::cut(dir, &BTreeSet::new()).map_err(at(&cuts))?;
            for node in specs.iter_mut().filter(|spec| matches!(spec.kind, Kind::Node { .. })) {
                node.env.insert(partition_proxy::CUTS_ENV.into(), cuts.display().to_string());
            }
        }
        Ok(specs)
    })
}

/// Nodes first: whoever starts before the registry answers only waits and logs that it does.
async fn bring_up(cluster: &Cluster, progress: fn(&str)) -> Result<(), Error> {
    let specs = cluster.specs()?;
    let (nodes, balancers, backends) = counts(specs.iter());
    let (balancers, backends) = (noun(balancers, "balancer"), noun(backends, "sample backend"));
    let (registry, others): (Vec<_>, Vec<_>) =
        specs.iter().partition(|spec| matches!(spec.kind, Kind::Node { .. }));
    let groups = [(registry, noun(nodes, "registry node")), (others, format!("{balancers} and {backends}"))];
    for (group, what) in groups {
        if group.is_empty() {
            continue;
        }
        progress(&format!("starting {what}"));
        for spec in &group {
            cluster.start(&spec.name).await?;
        }
        let names: Vec<&str> = group.iter().map(|spec| spec.name.as_str()).collect();
        cluster.wait_ready_of(&names).await?;
    }
    cluster.wait_flowing().await
}

/// The processes of a directory that has had a cluster before, run by today's program.
fn stored(options: &Options, dir: &Path, state: State) -> Result<Vec<ProcessSpec>, Error> {
    let host = state.template.host;
    let mut specs: Vec<ProcessSpec> = state.processes.into_iter().map(|process| process.spec).collect();
    let has = layout(counts(specs.iter()), host);
    let wanted = layout((options.nodes, options.balancers, options.backends), options.host);
    if has != wanted {
        return Err(Error::Layout { dir: dir.to_owned(), has, wanted });
    }
    let (exe, _, is_free) = surroundings(options)?;
    for spec in &specs {
        for (what, url) in spec.kind.listens() {
            if let Some(port) = port_of(url).filter(|port| !is_free(*port)) {
                let owner = format!("{} {what}", spec.name);
                return Err(Error::PortTaken { dir: dir.to_owned(), owner, port });
            }
        }
    }
    let exe = exe.display().to_string();
    specs.iter_mut().filter_map(|spec| spec.argv.first_mut()).for_each(|program| program.clone_from(&exe));
    if let Some(strategy) = &options.strategy {
        let balancers = specs.iter_mut().filter(|spec| matches!(spec.kind, Kind::Balancer { .. }));
        balancers.for_each(|balancer| set(&mut balancer.argv, "--strategy", strategy));
    }
    Ok(specs)
}

/// Gives `flag` this value, whatever it was before.
fn set(argv: &mut Vec<String>, flag: &str, value: &str) {
    if let Some(at) = argv.iter().position(|arg| arg == flag) {
        argv.drain(at..argv.len().min(at + 2));
    }
    argv.extend([flag.to_owned(), value.to_owned()]);
}

fn counts<'a>(specs: impl Iterator<Item = &'a ProcessSpec>) -> (usize, usize, usize) {
    specs.fold((0, 0, 0), |(nodes, balancers, backends), spec| match spec.kind {
        Kind::Node { .. } => (nodes + 1, balancers, backends),
        Kind::Balancer { .. } => (nodes, balancers + 1, backends),
        Kind::Backend { .. } => (nodes, balancers, backends + 1),
    })
}

fn layout((nodes, balancers, backends): (usize, usize, usize), host: Ipv4Addr) -> String {
    let (nodes, balancers) = (noun(nodes, "node"), noun(balancers, "balancer"));
    format!("{nodes}, {balancers} and {} on {host}", noun(backends, "backend"))
}

fn noun(count: usize, what: &str) -> String {
    format!("{count} {what}{}", if count == 1 { "" } else { "s" })
}

/// What a plan must know of this machine: the program, where ephemeral ports begin, and whether a port is free where the
/// cluster is to be. Fails if that is nowhere on this machine.
fn surroundings(options: &Options) -> Result<(PathBuf, u16, impl Fn(u16) -> bool), Error> {
    let host = options.host;
    // A listener on 0.0.0.0 is on all addresses, and none is reached at that one.
    if host.is_unspecified() || !ports::is_free(host, 0) {
        return Err(Error::Host { host });
    }
    let exe = options.exe.clone().map_or_else(std::env::current_exe, Ok).map_err(at("/proc/self/exe"))?;
    Ok((exe, ports::ephemeral_begins(), move |port| ports::is_free(host, port)))
}
