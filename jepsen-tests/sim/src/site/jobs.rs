//! A job on three hosts, which are killed, stopped and cut off while an operator deploys it and asks for runs.
//!
//! The rule Once: no run starts twice or beside another, no two runs have the same time of the schedule, the registry has the
//! true result of each run, and the job keeps running after the faults.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::rc::Rc;
use std::time::Duration;

use flux_client::Instance;
use flux_session::{CliError, Session};
use flux_supervisor::embedded::{
    Machine, Prober, Program, RelayRoute, Reservation, Startable, Stopped, supervise,
};
use flux_supervisor::parse_run;
use futures_util::future::{LocalBoxFuture, join_all, ready};
use registry_catalog::ServiceName;
use registry_deploys::jobs::{Job, RunState};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use super::links::{LinkFault, Party};
use super::operator::{create_token, ctl};
use super::truth::{Signals, Site};

/// How long faults and commands begin.
pub const BUSY_TIME: Duration = Duration::from_secs(150);
/// After that, the faults end and a run that was lost reaches its TTL within this time.
const SETTLE_TIME: Duration = Duration::from_secs(120);

/// What has really run.
struct Truth {
    site: Rc<Site>,
    /// The run whose program exists.
    running: Cell<Option<u64>>,
    /// By number, whether the program has exited with 0.
    results: RefCell<BTreeMap<u64, bool>>,
    /// The run of each time of the schedule.
    times: RefCell<BTreeMap<u64, u64>>,
}

impl Truth {
    fn violated(&self, what: String) {
        self.site.checker.violated(format!("Once: {what}"));
    }

    /// Compares the registry's record with the runs.
    fn check_record(&self) {
        let name = ServiceName::new("report").expect("the name is valid");
        for run in self.site.committed(|catalog| Job::read(catalog, &name)).unwrap_or_default().runs {
            let result = self.results.borrow().get(&run.id).copied();
            if run.request_id.is_none() && result.is_some() {
                let first = *self.times.borrow_mut().entry(run.due_ms).or_insert(run.id);
                if first != run.id {
                    self.violated(format!("the runs {first} and {} have the same time", run.id));
                }
            }
            let is_true = match run.state {
                RunState::Waiting => result.is_none(),
                RunState::Running | RunState::Lost => true,
                RunState::Succeeded => result == Some(true),
                RunState::Failed => result == Some(false),
            };
            if !is_true {
                self.violated(format!("the registry has {run:?}, but the program's success is {result:?}"));
            }
        }
    }
}

/// Plays the job, with faults until `end`.
pub async fn play(site: Rc<Site>, end: Instant) {
    let token = create_token(&site, "report", "register:report").await;
    let truth = Rc::new(Truth {
        site: site.clone(),
        running: Cell::new(None),
        results: RefCell::default(),
        times: RefCell::default(),
    });
    let hosts = join_all(Party::JOB_HOSTS.map(|party| Box::pin(host(&truth, party, &token, end))));
    let watch_record = async {
        loop {
            truth.check_record();
            sleep(Duration::from_millis(500)).await;
        }
    };
    let operator = async {
        for number in (2..).take_while(|_| Instant::now() < end) {
            sleep(site.millis(1_000..20_000)).await;
            let deploy = format!("deploy report v{number}");
            Box::pin(ctl(&site, site.pick(&[&*deploy, "restart report --hold 1s", "job run report"]))).await;
        }
        sleep_until(end + SETTLE_TIME).await;
        let before = truth.results.borrow().len();
        sleep(Duration::from_secs(60)).await;
        if truth.results.borrow().len() == before {
            truth.violated("the job no longer runs".to_owned());
        }
    };
    tokio::select! {
        biased;
        () = operator => {}
        _ = hosts => {}
        () = watch_record => {}
    }
}

/// Runs the supervisor of one host, and starts it again after each fault that ends it.
async fn host(truth: &Rc<Truth>, party: Party, token: &str, end: Instant) {
    let (site, address) = (&truth.site, party.address().to_string());
    let line = format!(
        "report --host {address} --follow --version v1 --restart always --state-dir report-{address} --ttl 12s --grace 8s \
         --schedule */5_*_*_*_*_* -- report {{version}}"
    );
    let words = Vec::from_iter(line.split(' ').map(|word| OsString::from(word.replace('_', " "))));
    let flags = parse_run(&words).expect("the flags are valid");
    loop {
        let signals = Signals::default();
        let process = site.links.in_session(party, token, async |session| {
            session.stop = signals.stop.clone();
            let (supervisor, _reloads) =
                supervise(session, &flags, Rc::new(JobMachine(truth.clone())), &address);
            supervisor.await.map_err(|error| session.log_error(error))
        });
        tokio::select! {
            biased;
            () = signals.kill.cancelled() => {}
            _ = Box::pin(process) => {}
            () = disturb(site, party, &signals, end) => {}
        }
        site.links.set_fault(party, None);
        sleep(site.millis(100..10_000)).await;
    }
}

/// Breaks a host's link, and stops or kills its supervisor, until `end`. Never returns.
async fn disturb(site: &Site, party: Party, signals: &Signals, end: Instant) {
    loop {
        sleep(site.millis(1_000..40_000)).await;
        if Instant::now() >= end {
            return std::future::pending().await;
        }
        let fault = site.pick(&["stopped", "killed", "cut off", "cut off", "slow"]);
        site.note(party, &format!("the job's supervisor is {fault}"));
        match fault {
            "stopped" => signals.stop.cancel(),
            "killed" => signals.kill.cancel(),
            _ => {
                site.links
                    .set_fault(party, Some(if fault == "slow" { LinkFault::Slow } else { LinkFault::Cut }));
                sleep(site.millis(500..30_000)).await;
                site.links.set_fault(party, None);
            }
        }
    }
}

struct JobMachine(Rc<Truth>);

impl Machine for JobMachine {
    fn start<'a>(
        &'a self,
        _: &'a Session<'_>,
        what: Startable<'a>,
    ) -> LocalBoxFuture<'a, Result<Rc<dyn Program>, CliError>> {
        let (truth, site) = (self.0.clone(), self.0.site.clone());
        let id = what.name.trim_start_matches("run-").parse().expect("a run is named by its number");
        site.count("runs of jobs");
        if let Some(other) = truth.running.replace(Some(id)) {
            truth.violated(format!("run {id} starts beside run {other}"));
        }
        if truth.results.borrow_mut().insert(id, false).is_some() {
            truth.violated(format!("run {id} starts twice"));
        }
        let end = Instant::now() + site.millis(if site.one_in(3) { 5_000..40_000 } else { 10..3_000 });
        let program = JobProgram { truth, id, end, succeeds: !site.one_in(5) };
        Box::pin(ready(Ok(Rc::new(program) as Rc<dyn Program>)))
    }

    fn free_port(&self, _: Option<u16>) -> io::Result<(u16, Reservation)> {
        unreachable!("a job has no port")
    }

    fn is_taken<'a>(&'a self, _: &'a Instance) -> LocalBoxFuture<'a, bool> {
        unreachable!("a job has no port")
    }

    fn relay(&self, _: u16, _: watch::Receiver<RelayRoute>) -> io::Result<Reservation> {
        unreachable!("a job has no port")
    }

    fn prober(&self, _: &str) -> Box<dyn Prober> {
        unreachable!("a job has no port")
    }
}

struct JobProgram {
    truth: Rc<Truth>,
    id: u64,
    end: Instant,
    succeeds: bool,
}

impl Program for JobProgram {
    fn pid(&self) -> i32 {
        0
    }

    fn is_frozen(&self) -> bool {
        false
    }

    fn wait(&self) -> LocalBoxFuture<'_, ExitStatus> {
        Box::pin(async {
            sleep_until(self.end).await;
            self.truth.results.borrow_mut().insert(self.id, self.succeeds);
            ExitStatus::from_raw(i32::from(!self.succeeds) << 8)
        })
    }

    /// The program may last until SIGKILL, which comes after a sixth of the TTL.
    fn stop<'a>(&'a self, _: Option<&'a Instance>, _: bool) -> LocalBoxFuture<'a, Stopped> {
        Box::pin(async {
            self.truth.site.count("runs stopped");
            sleep(self.truth.site.millis(1..2_000)).await;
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

impl Drop for JobProgram {
    fn drop(&mut self) {
        self.truth.running.set(None);
    }
}
