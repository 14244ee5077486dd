//! The commands that read and change the registry, with one module for each subject.

mod availability;
pub mod balancers;
pub mod barriers;
pub mod certs;
pub mod cluster;
mod deploys;
pub mod doctor;
pub mod drains;
mod expired;
pub mod floating;
pub mod hosts;
mod jobs;
mod kv;
mod leases;
mod logs;
pub mod losses;
pub mod names;
pub mod pause;
mod peer_view;
pub mod prometheus;
mod read;
mod repeat;
mod routes;
pub mod service;
pub mod snapshot;
mod states;
pub mod tcp_ports;
mod tls;
mod tokens;
mod traffic;
mod write;

pub use self::deploys::ROLLED_BACK;

use clap::Subcommand;
use clap::builder::NonEmptyStringValueParser;
use flux_client::Status;
use flux_session::{CliError, Session};
use futures_util::future::LocalBoxFuture;

#[derive(Debug, Subcommand)]
#[allow(missing_docs, reason = "clap would put doc comments in the help")]
pub enum Command {
    /// List services, with their instances, copies and problems.
    #[command(after_help = read::SERVICES_HELP)]
    Services,
    /// List all instances, or the instances of one service.
    #[command(visible_alias = "list")]
    Instances(read::Instances),
    /// Show every field of one instance. Exits with 3 if it is not registered.
    Get {
        /// Instance id.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        id: String,
    },
    /// Print the instances of a service, then print changes until interrupted.
    Watch {
        /// Service name.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        service: String,
    },
    /// Show the recent changes to an instance, with their time, identity, actor and reason.
    ///
    /// The changes reach back only as far as the history that the node has in memory. IDENTITY is the name of the
    /// token, which the caller cannot choose. BY is the user and host name that the caller has given.
    History(read::History),
    /// Register an instance. With --keep, renew its lease until interrupted.
    #[command(after_help = write::REGISTER_HELP)]
    Register(Box<write::Register>),
    /// Deploy a version of a service step by step, and roll it back if it fails.
    #[command(after_help = deploys::DEPLOY_HELP)]
    Deploy(deploys::Start),
    /// List the running and recent deploys, or follow one.
    Deploys(deploys::List),
    /// Send all requests to the new version of a running deploy now, without waiting for its remaining steps.
    Promote(deploys::Promote),
    /// Undo the running deploy of a service, or return to the previous version if no deploy is running.
    #[command(after_help = deploys::ROLLBACK_HELP)]
    Rollback(deploys::RollBack),
    /// Replace the copies of a service host by host, with their current variables and image.
    #[command(after_help = deploys::RESTART_HELP)]
    Restart(deploys::Restart),
    /// Print the recent output of a service's copies on all hosts.
    #[command(after_help = logs::HELP)]
    Logs(logs::Logs),
    /// Run a scheduled job now, or list its recent runs.
    #[command(subcommand, after_help = jobs::HELP)]
    Job(jobs::Command),
    /// Wait until every balancer sends requests to an instance. Exits with 4 at the deadline.
    Wait(barriers::Wait),
    /// Deregister an instance. Exits with 3 if it is not registered.
    Deregister(write::Deregister),
    /// Set the status of an instance to up, draining or maintenance.
    #[command(alias = "status")]
    SetStatus(write::SetStatus),
    /// Set an instance to draining: it finishes requests in flight and receives no new ones.
    ///
    /// With --wait, exit with 0 once it is safe to stop the instance, or with 4 at the deadline.
    Drain(barriers::Drain),
    /// Set an instance to maintenance: it stays registered but receives no requests.
    ///
    /// Maintenance lasts through expired leases and new registrations, until `up` or a deregistration ends it.
    Maintenance(write::Target),
    /// Set an instance to up, so that it receives requests while its health check passes.
    Up(write::Target),
    /// Show or change the routes and settings of a service, or pause its requests.
    #[command(subcommand)]
    Service(service::Command),
    /// List the routes, with their source, their service and their state at each balancer.
    Routes(routes::List),
    /// List the balancers that deploys and drains wait for, and how far each is behind the registry.
    Balancers(balancers::Balancers),
    /// List the automatic certificates, with their expiry, next attempt and last error.
    Certs(certs::Certs),
    /// Read, write and watch keys, and list the held locks.
    #[command(subcommand, after_help = kv::HELP)]
    Kv(kv::Command),
    /// Expire the leases that the registry is holding back after many instances fell silent at once.
    #[command(subcommand)]
    Leases(leases::Command),
    /// Inspect and change the cluster's membership.
    #[command(subcommand)]
    Cluster(cluster::Command),
    /// Save, inspect and restore backups of the registry's data.
    #[command(subcommand)]
    Snapshot(snapshot::Command),
    /// Check a live cluster, and print each finding with its remedy. Exits with 1 on a problem.
    #[command(after_help = doctor::HELP)]
    Doctor(doctor::Doctor),
    /// Write a Prometheus configuration for this cluster, with its tokens and alert rules.
    Prometheus(prometheus::Prometheus),
    /// Create, list and revoke tokens.
    #[command(subcommand)]
    Token(tokens::Command),
    /// Show the name and grants that the registry gives this client.
    Whoami,
    /// Create a certificate authority and issue certificates. Needs no registry.
    #[command(subcommand, after_help = tls::HELP)]
    Tls(tls::Command),
}

impl Command {
    /// Returns whether the command works without a cluster.
    pub fn is_offline(&self) -> bool {
        matches!(self, Command::Tls(_) | Command::Snapshot(snapshot::Command::Inspect { .. }))
    }

    /// Returns whether the command can change anything in the cluster.
    pub fn changes_cluster(&self) -> bool {
        use Command::*;
        match self {
            Services
            | Instances(_)
            | Get { .. }
            | Watch { .. }
            | History(_)
            | Deploys(_)
            | Logs(_)
            | Wait(_)
            | Routes(_) => false,
            Doctor(_) | Whoami | Tls(_) => false,
            Job(command) => matches!(command, jobs::Command::Run(_)),
            Balancers(what) => what.command.is_some(),
            Certs(what) => what.command.is_some(),
            Service(command) => !matches!(command, service::Command::Get { .. }),
            Cluster(command) => !matches!(command, cluster::Command::Status),
            Snapshot(command) => matches!(command, snapshot::Command::Restore(_)),
            Token(command) => !matches!(command, tokens::Command::List),
            Kv(command) => {
                use kv::Command::{Export, Get, List, Locks, Watch};
                !matches!(command, Get(_) | List(_) | Watch(_) | Export(_) | Locks { .. })
            }
            _ => true,
        }
    }

    /// Returns whether the command handles cancellation itself, because a signal is its normal end.
    pub fn handles_stop(&self) -> bool {
        match self {
            Command::Watch { .. } | Command::Kv(kv::Command::Watch(_)) => true,
            Command::Logs(what) => what.follow,
            Command::Register(register) => register.keeps(),
            _ => false,
        }
    }
}

/// Runs `command`. For `deploy --upload`, the caller must first send the release to the hosts.
pub fn run<'a>(
    session: &'a mut Session<'_>,
    command: &'a Command,
) -> LocalBoxFuture<'a, Result<(), CliError>> {
    Box::pin(async move {
        let stop = session.stop.clone();
        match command {
            Command::Logs(what) if what.follow => {
                stop.run_until_cancelled(Box::pin(logs::run(session, what))).await.unwrap_or(Ok(()))
            }
            Command::Kv(command @ kv::Command::Watch(_)) => {
                stop.run_until_cancelled(Box::pin(kv::run(session, command))).await.unwrap_or(Ok(()))
            }
            Command::Register(register) if register.keeps() => write::keep(session, register).await,
            Command::Services => read::services(session).await,
            Command::Instances(what) => read::instances(session, what).await,
            Command::Watch { service } => read::watch(session, service).await,
            Command::Get { id } => read::get(session, id).await,
            Command::History(what) => read::history(session, what).await,
            Command::Register(register) => write::register(session, register).await,
            Command::Deregister(what) => write::deregister(session, what).await,
            Command::SetStatus(what) => write::set_status(session, &what.target, what.status.into()).await,
            Command::Deploy(what) => deploys::start(session, what).await,
            Command::Deploys(what) => deploys::list(session, what).await,
            Command::Promote(what) => deploys::promote(session, what).await,
            Command::Rollback(what) => deploys::roll_back(session, what).await,
            Command::Restart(what) => deploys::restart(session, what).await,
            Command::Logs(what) => Box::pin(logs::run(session, what)).await,
            Command::Job(command) => Box::pin(jobs::run(session, command)).await,
            Command::Wait(what) => barriers::wait(session, what).await,
            Command::Drain(what) => barriers::drain(session, what).await,
            Command::Service(command) => service::run(session, command).await,
            Command::Routes(what) => routes::list(session, what).await,
            Command::Balancers(what) => balancers::run(session, what).await,
            Command::Certs(what) => certs::run(session, what).await,
            Command::Maintenance(target) => write::set_status(session, target, Status::Maintenance).await,
            Command::Up(target) => write::set_status(session, target, Status::Up).await,
            Command::Kv(command) => Box::pin(kv::run(session, command)).await,
            Command::Leases(command) => leases::run(session, command).await,
            Command::Cluster(command) => cluster::run(session, command).await,
            Command::Snapshot(command) => snapshot::run(session, command).await,
            Command::Doctor(what) => doctor::run(session, what, Vec::new()).await,
            Command::Token(command) => tokens::run(session, command).await,
            Command::Prometheus(flags) => Box::pin(prometheus::run(session, flags)).await,
            Command::Whoami => tokens::whoami(session).await,
            Command::Tls(command) => tls::run(session, command),
        }
    })
}
