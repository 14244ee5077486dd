//! The processes and ports that a supervisor sees. The name of a version says how its program behaves.

use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::rc::Rc;

use flux_client::Instance;
use flux_probe::{Failure, Form, FormSearch, Passed, Probe};
use flux_session::{CliError, Session};
use flux_supervisor::embedded::{
    Machine, Page, Prober, Program, Purpose, RelayRoute, Reservation, Startable, Stopped,
};
use futures_util::future::{LocalBoxFuture, ready};
use http::{HeaderMap, StatusCode};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::ports::Listener;
use super::truth::{Condition, ServiceCopy, Site, Unit};
use super::{hangs, rules};

#[derive(Clone)]
pub struct SimMachine {
    pub site: Rc<Site>,
    pub unit: Rc<Unit>,
}

impl SimMachine {
    fn address(&self, port: u16) -> String {
        format!("{}:{port}", self.unit.party.address())
    }

    fn is_free(&self, port: u16) -> bool {
        let address = self.address(port);
        !self.site.ports.is_relayed(&address)
            && self.site.copies.borrow().iter().all(|copy| copy.address != address)
    }

    fn start_copy(&self, what: &Startable<'_>, slot: u32, instance: Option<&Instance>) -> Rc<ServiceCopy> {
        let (site, now) = (&self.site, Instant::now());
        let copy = Rc::new(ServiceCopy {
            unit: self.unit.clone(),
            slot,
            id: what.name.to_owned(),
            address: instance.map(|instance| self.address(instance.port)).unwrap_or_default(),
            version: what.version().to_owned(),
            listens_at: now + site.millis(if site.one_in(5) { 1_000..6_000 } else { 20..500 }),
            condition: self.unit.service.condition.clone(),
            is_established: false.into(),
            resets: self.unit.slots[slot as usize].resets.get(),
            has_own_order: false.into(),
            is_signalled: false.into(),
            exited: CancellationToken::new(),
            requests: site.proxies.iter().map(|proxy| (proxy.party, Rc::default())).collect(),
        });
        site.note(self.unit.party, &format!("{} has slot {slot} and version {}", copy.id, copy.version));
        rules::check_start(site, &copy);
        let listener = Listener { since: copy.listens_at, is_hung: copy.condition.get() == Condition::Hung };
        site.ports.listen(&copy.address, listener);
        site.copies.borrow_mut().push(copy.clone());
        let is_failing = self.unit.service.failing_version.borrow().as_ref() == Some(&copy.version);
        if is_failing || copy.version.starts_with("crash") {
            site.end(&copy);
        }
        copy
    }

    async fn connect(&self, probe: &Probe) -> Result<(), Failure> {
        sleep(self.site.millis(1..20)).await;
        let refused = || Failure::Connect(io::ErrorKind::ConnectionRefused.into());
        let copy = self.site.listener_at(&self.address(probe.port.number)).ok_or_else(refused)?;
        let response = hangs::wait_while(&copy, &[Condition::Busy, Condition::Hung]);
        timeout(probe.timeout, response).await.map_err(|_| Failure::Timeout(probe.timeout))?;
        if copy.listens() { Ok(()) } else { Err(refused()) }
    }
}

impl Machine for SimMachine {
    fn start<'a>(
        &'a self,
        _: &'a Session<'_>,
        what: Startable<'a>,
    ) -> LocalBoxFuture<'a, Result<Rc<dyn Program>, CliError>> {
        let job = match what.purpose {
            Purpose::Copy(slot, instance) => Job::Serve(self.start_copy(&what, slot, instance)),
            Purpose::Command(_) => {
                rules::check_migration(&self.site, &self.unit.service, what.version());
                Job::Migrate {
                    version: what.version().to_owned(),
                    end: Instant::now() + self.site.millis(10..3_000),
                }
            }
        };
        Box::pin(ready(Ok(Rc::new(SimProgram { machine: self.clone(), job }) as Rc<dyn Program>)))
    }

    fn free_port(&self, preferred: Option<u16>) -> io::Result<(u16, Reservation)> {
        let others = std::iter::repeat_with(|| self.site.rng.borrow_mut().u16(10_000..60_000));
        let port = preferred.into_iter().chain(others).find(|port| self.is_free(*port));
        Ok((port.expect("the sequence has no end"), Box::new(())))
    }

    fn is_taken<'a>(&'a self, instance: &'a Instance) -> LocalBoxFuture<'a, bool> {
        Box::pin(ready(!self.is_free(instance.port)))
    }

    fn relay(&self, port: u16, route: watch::Receiver<RelayRoute>) -> io::Result<Reservation> {
        self.site.count("relays");
        self.site.ports.relay(self.address(port), route)
    }

    fn prober(&self, _: &str) -> Box<dyn Prober> {
        Box::new(self.clone())
    }
}

impl Prober for SimMachine {
    fn check<'a>(
        &'a self,
        probe: &'a Probe,
        _: &'a [Form],
        _: &'a mut FormSearch,
    ) -> LocalBoxFuture<'a, Result<Passed, Failure>> {
        Box::pin(async { self.connect(probe).await.map(|()| Passed::Status(StatusCode::OK)) })
    }

    fn get<'a>(
        &'a self,
        probe: &'a Probe,
        _: &'a Form,
        _: &'a str,
        _: HeaderMap,
    ) -> LocalBoxFuture<'a, Result<Page, Failure>> {
        Box::pin(async { self.connect(probe).await.map(|()| (http::Response::new(()).into_parts().0, None)) })
    }

    fn was_asked_for_certificate(&self) -> bool {
        false
    }
}

struct SimProgram {
    machine: SimMachine,
    job: Job,
}

enum Job {
    Serve(Rc<ServiceCopy>),
    Migrate { version: String, end: Instant },
}

impl Program for SimProgram {
    fn is_frozen(&self) -> bool {
        false
    }

    fn pid(&self) -> i32 {
        0
    }

    fn wait(&self) -> LocalBoxFuture<'_, ExitStatus> {
        Box::pin(async {
            let has_succeeded = match &self.job {
                Job::Serve(copy) => {
                    copy.exited.cancelled().await;
                    false
                }
                Job::Migrate { version, end } => {
                    sleep_until(*end).await;
                    let has_succeeded = !version.starts_with("crash");
                    self.machine.unit.service.migrations.borrow_mut().insert(version.clone(), has_succeeded);
                    has_succeeded
                }
            };
            ExitStatus::from_raw(i32::from(!has_succeeded) << 8)
        })
    }

    fn stop<'a>(&'a self, _: Option<&'a Instance>, _: bool) -> LocalBoxFuture<'a, Stopped> {
        Box::pin(async {
            let site = &self.machine.site;
            if let Job::Serve(copy) = &self.job {
                rules::check_stop(site, copy);
                copy.is_signalled.set(true);
                site.ports.close(&copy.address);
                sleep(site.millis(1..1_500)).await;
                site.end(copy);
            }
            Stopped::Exited(ExitStatus::default())
        })
    }

    fn clean_up(&self) -> LocalBoxFuture<'_, ()> {
        Box::pin(ready(()))
    }

    fn last_lines(&self) -> LocalBoxFuture<'_, String> {
        Box::pin(ready(String::new()))
    }

    fn confirm<'a>(&'a self, _: Option<&'a Instance>) -> LocalBoxFuture<'a, Result<(), String>> {
        Box::pin(ready(Ok(())))
    }

    fn is_only_on_loopback(&self, _: &Instance) -> bool {
        false
    }

    fn is_in_background<'a>(&'a self, _: Option<&'a Instance>, _: bool) -> LocalBoxFuture<'a, bool> {
        Box::pin(ready(false))
    }
}

impl Drop for SimProgram {
    fn drop(&mut self) {
        if let Job::Serve(copy) = &self.job {
            self.machine.site.end(copy);
        }
    }
}
