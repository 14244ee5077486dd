//! The [`Machine`] on which this process runs.

use std::io;
use std::process::ExitStatus;
use std::rc::Rc;

use flux_client::Instance;
use flux_session::{CliError, Session};
use futures_util::future::LocalBoxFuture;
use tokio::sync::watch;

use crate::copy::health::{self, Prober};
use crate::copy::machine::{Machine, Program, Purpose, Reservation, Startable};
use crate::copy::running::Running;
use crate::process::child::Stopped;
use crate::process::family::Family;
use crate::process::relay::{self, RelayRoute};
use crate::process::{firewall, listener};
use crate::system::{address, processes};

pub(crate) struct LocalMachine(pub Rc<Family>);

impl Machine for LocalMachine {
    fn start<'a>(
        &'a self,
        session: &'a Session<'_>,
        what: Startable<'a>,
    ) -> LocalBoxFuture<'a, Result<Rc<dyn Program>, CliError>> {
        Box::pin(async move {
            if let Purpose::Copy(_, Some(instance)) = what.purpose {
                Box::pin(firewall::announce(session, &what.release.launch.flags, instance)).await?;
            }
            let running =
                Box::pin(Running::start(session, &self.0, what.release, what.purpose, what.name)).await?;
            Ok(Rc::new(running) as Rc<dyn Program>)
        })
    }

    fn free_port(&self, preferred: Option<u16>) -> io::Result<(u16, Reservation)> {
        let (port, claim) = address::free_port(preferred)?;
        Ok((port, Box::new(claim)))
    }

    fn claim_port(&self, port: u16) -> Reservation {
        Box::new(address::claim_port(port).ok())
    }

    fn is_taken<'a>(&'a self, instance: &'a Instance) -> LocalBoxFuture<'a, bool> {
        Box::pin(address::is_taken(&instance.host, instance.port))
    }

    fn relay(&self, port: u16, route: watch::Receiver<RelayRoute>) -> io::Result<Reservation> {
        Ok(Box::new(relay::listen(port, route)?))
    }

    fn prober(&self, host: &str) -> Box<dyn Prober> {
        health::over_tcp(host)
    }
}

impl Program for Running {
    fn pid(&self) -> i32 {
        Running::pid(self).as_raw()
    }

    fn is_frozen(&self) -> bool {
        processes::is_stopped(self.main_pid())
    }

    fn wait(&self) -> LocalBoxFuture<'_, ExitStatus> {
        Box::pin(Running::wait(self))
    }

    fn stop<'a>(&'a self, instance: Option<&'a Instance>, is_exclusive: bool) -> LocalBoxFuture<'a, Stopped> {
        Box::pin(Running::stop(self, is_exclusive, move || {
            instance.map(listener::sockets).unwrap_or_default()
        }))
    }

    fn clean_up(&self) -> LocalBoxFuture<'_, ()> {
        Box::pin(Running::clean_up(self))
    }

    fn last_lines(&self) -> LocalBoxFuture<'_, String> {
        Box::pin(Running::last_lines(self))
    }

    fn confirm<'a>(&'a self, instance: Option<&'a Instance>) -> LocalBoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            if let Some(instance) = instance.filter(|_| self.needs_own_listener())
                && let Some(who) = listener::stranger(instance, || self.processes()).await
            {
                let port = instance.port;
                return Err(format!(
                    "port {port} belongs to {who}, not to the program; if that is intended, give --any-listener"
                ));
            }
            self.identify().await;
            Ok(())
        })
    }

    fn is_only_on_loopback(&self, instance: &Instance) -> bool {
        listener::is_only_on_loopback(instance)
    }

    fn is_in_background<'a>(
        &'a self,
        instance: Option<&'a Instance>,
        was_healthy: bool,
    ) -> LocalBoxFuture<'a, bool> {
        Box::pin(async move {
            let has_left_processes = !self.processes().is_empty();
            match instance {
                Some(instance) if was_healthy => has_left_processes && listener::is_open(instance),
                Some(instance) => has_left_processes || listener::may_be_container(instance).await,
                None => has_left_processes,
            }
        })
    }
}
