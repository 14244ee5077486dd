//! What really runs in a site, and which faults and orders are in force. The programs see none of it.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use balancer::embedded::Embedded;
use flux_client::Status;
use flux_supervisor::embedded::Reloads;
use registry_catalog::Catalog;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::links::{Links, Party};
use super::ports::Ports;
use crate::checker::Checker;
use crate::cluster::Cluster;
use crate::trace::Trace;
use crate::world::World;

/// How long a program may take to be in touch with the registry again, once a fault has ended.
pub const RECONNECT_TIME: Duration = Duration::from_secs(12);

pub const FIRST_VERSION: &str = "good0";

pub struct Site {
    pub links: Links,
    pub checker: Checker,
    cluster: Cluster,
    trace: Trace,
    pub rng: RefCell<fastrand::Rng>,
    pub services: Vec<Rc<Service>>,
    pub units: Vec<Rc<Unit>>,
    pub proxies: Vec<Rc<Proxy>>,
    /// The copies that have not exited, oldest first.
    pub copies: RefCell<Vec<Rc<ServiceCopy>>>,
    pub ports: Ports,
    pub registry_faults: Disturbance,
    /// Cancelled when no further faults and commands begin.
    pub calm: CancellationToken,
    /// Whether new requests take almost the whole deadline of a drain.
    pub has_long_requests: Cell<bool>,
    pub counts: RefCell<BTreeMap<String, u64>>,
}

/// A service with the flags of its supervisors.
#[derive(Default)]
pub struct Service {
    pub name: &'static str,
    pub copies: u32,
    pub is_worker: bool,
    /// Whether the supervisors have `--standby`.
    pub has_default_standby: bool,
    pub stops_first: bool,
    pub has_migration: bool,
    /// The last version that the operator has seen recorded.
    pub version: RefCell<String>,
    /// Set until the operator has seen the end of a deploy, a restart or a rollback, and of its standby.
    pub release: RefCell<Option<Release>>,
    /// The versions that were deployed with `--stop-first`.
    pub exclusive_versions: RefCell<BTreeSet<String>>,
    /// The versions whose `--before-deploy` has been started, and whether it has succeeded.
    pub migrations: RefCell<BTreeMap<String, bool>>,
    /// When a copy has last ended without a stop signal.
    pub crashed_at: Cell<Option<Instant>>,
    /// A version that has run, but now exits as soon as it starts.
    pub failing_version: RefCell<Option<String>>,
    /// The condition in which its copies start.
    pub condition: Cell<Condition>,
    /// Whether its copies fail every request, but pass their checks.
    pub lacks_database: Cell<bool>,
    /// The results of the attempts at its copies, and of the requests that have found none.
    pub successes: Cell<u64>,
    pub failures: Cell<u64>,
    pub failed_at: Cell<Option<Instant>>,
}

#[derive(Clone, Copy)]
pub struct Release {
    pub has_standby: bool,
}

/// One service on one host.
pub struct Unit {
    pub party: Party,
    pub service: Rc<Service>,
    pub faults: Rc<Disturbance>,
    pub process: RefCell<Option<UnitProcess>>,
    pub slots: Vec<Slot>,
    /// What `hosts drain` and `hosts resume` have ordered.
    pub host_order: Cell<Order>,
    /// The start and the end of the latest period in which an established copy is missing from the registry.
    pub expired: Cell<Option<(Instant, Instant)>>,
}

pub struct UnitProcess {
    pub signals: Signals,
    pub reloads: Reloads,
    /// When it has started, unless it continues the work of a supervisor that was killed.
    pub first_start: Option<Instant>,
}

#[derive(Clone, Default)]
pub struct Signals {
    pub stop: CancellationToken,
    pub kill: CancellationToken,
}

#[derive(Default)]
pub struct Slot {
    pub order: Cell<Order>,
    /// Counts the events after which the manual promises nothing about an order.
    pub resets: Cell<u32>,
    /// The balancers that a copy in this slot has served, with no crash, stop or order since. They must keep finding one.
    pub serves: RefCell<BTreeSet<Party>>,
}

/// What the operator can rely on for a slot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Order {
    #[default]
    Up,
    Out(Status),
    /// A command has had no clear result.
    Unknown,
}

/// To whom a copy that listens responds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Condition {
    #[default]
    Sound,
    /// To the balancers, but not to its supervisor.
    Busy,
    /// To everyone, until its next request starts a long response. That one then occupies it.
    BeforeStream,
    /// To no one.
    Hung,
}

/// A copy of a service.
pub struct ServiceCopy {
    pub unit: Rc<Unit>,
    pub slot: u32,
    /// The id of its instance, or the name of a worker.
    pub id: String,
    /// `host:port`, which is empty for a worker.
    pub address: String,
    pub version: String,
    pub listens_at: Instant,
    pub condition: Cell<Condition>,
    /// Whether it has been the only copy of its slot outside a release, so that it is not on trial.
    pub is_established: Cell<bool>,
    /// Whether it may have an order that binds only itself, and that passes to its slot with its promotion.
    pub has_own_order: Cell<bool>,
    /// Its slot's [`Slot::resets`] at its start.
    pub resets: u32,
    pub is_signalled: Cell<bool>,
    pub exited: CancellationToken,
    /// One clone for each open request of a balancer.
    pub requests: BTreeMap<Party, Rc<()>>,
}

/// A balancer.
pub struct Proxy {
    pub party: Party,
    /// Whether the registry lists it as a host, and so remembers it while it is stopped.
    pub is_of_host: bool,
    pub faults: Disturbance,
    /// Whether it is cut off from the registry while it runs.
    pub is_cut_off: Cell<bool>,
    /// When the roster has last had it as stopped.
    pub stopped_at: Cell<Option<Instant>>,
    pub process: RefCell<Option<(Rc<Embedded>, Signals)>>,
}

/// When a part of the site has last had a fault.
#[derive(Default)]
pub struct Disturbance {
    active: Cell<u32>,
    ended: Cell<Option<Instant>>,
    /// The start of the latest series of faults, each of which has begun while the one before could still have an effect.
    began: Cell<Option<Instant>>,
}

impl Disturbance {
    pub async fn during(&self, fault: impl Future<Output = ()>) {
        if !self.reaches(Instant::now()) {
            self.began.set(Some(Instant::now()));
        }
        self.active.update(|count| count + 1);
        fault.await;
        self.active.update(|count| count - 1);
        self.ended.set(Some(Instant::now()));
    }

    /// Returns whether faults may have had an effect throughout the last `time`.
    pub fn has_lasted(&self, time: Duration) -> bool {
        self.reaches(Instant::now()) && self.began.get().is_some_and(|began| began.elapsed() >= time)
    }

    /// Returns whether a fault may have had an effect at any time from `since` on.
    pub fn reaches(&self, since: Instant) -> bool {
        self.active.get() > 0 || self.ended.get().is_some_and(|end| since < end + RECONNECT_TIME)
    }
}

impl Site {
    /// Draws the hosts, the services and the balancers.
    pub fn draw(world: &mut World) -> Rc<Site> {
        let mut rng = world.rng.fork();
        let names = &["web", "pay"][..if rng.u8(..4) == 0 { 2 } else { 1 }];
        let services = Vec::from_iter(names.iter().map(|&name| {
            Rc::new(Service {
                name,
                copies: if rng.u8(..4) == 0 { 2 } else { 1 },
                is_worker: name != "web" && rng.bool(),
                has_default_standby: rng.u8(..6) == 0,
                stops_first: rng.u8(..4) == 0,
                has_migration: rng.u8(..4) == 0,
                version: FIRST_VERSION.to_owned().into(),
                ..Service::default()
            })
        }));
        let mut units = Vec::new();
        for party in (Party::HOSTS.start..=rng.u8(Party::HOSTS)).map(Party) {
            let faults = Rc::<Disturbance>::default();
            for service in &services {
                let slots = (0..service.copies).map(|_| Slot::default()).collect();
                units.push(Rc::new(Unit {
                    party,
                    service: service.clone(),
                    faults: faults.clone(),
                    process: None.into(),
                    slots,
                    host_order: Cell::default(),
                    expired: Cell::default(),
                }));
            }
        }
        let is_of_host = rng.bool();
        let proxy = |number| Proxy {
            is_of_host,
            party: Party(number),
            faults: Disturbance::default(),
            is_cut_off: false.into(),
            stopped_at: None.into(),
            process: None.into(),
        };
        Rc::new(Site {
            links: Links::new(&world.cluster, rng.fork(), &world.trace),
            checker: world.cluster.checker().clone(),
            cluster: world.cluster.clone(),
            trace: world.trace.clone(),
            proxies: (201..=rng.u8(201..=202)).map(proxy).map(Rc::new).collect(),
            rng: rng.into(),
            services,
            units,
            copies: RefCell::default(),
            ports: Ports::default(),
            registry_faults: Disturbance::default(),
            calm: CancellationToken::new(),
            has_long_requests: Cell::default(),
            counts: RefCell::default(),
        })
    }

    /// Reads what is durable on a quorum now.
    pub fn committed<T>(&self, read: impl FnOnce(&Catalog) -> T) -> T {
        self.checker.look(&self.cluster.observe());
        self.checker.read(read)
    }

    pub fn note(&self, party: Party, what: &str) {
        self.trace.note(&[party.0.into()], &format!("* {what}"));
    }

    pub fn count(&self, what: &str) {
        *self.counts.borrow_mut().entry(what.to_owned()).or_default() += 1;
    }

    pub fn one_in(&self, cases: u32) -> bool {
        self.rng.borrow_mut().u32(..cases) == 0
    }

    pub fn millis(&self, range: Range<u64>) -> Duration {
        Duration::from_millis(self.rng.borrow_mut().u64(range))
    }

    pub fn pick<T: Clone>(&self, choices: &[T]) -> T {
        self.rng.borrow_mut().choice(choices).expect("there is a choice").clone()
    }

    /// Waits for a random time. Returns false as soon as the calm begins.
    pub async fn pause(&self, range: Range<u64>) -> bool {
        self.calm.run_until_cancelled(tokio::time::sleep(self.millis(range))).await.is_some()
    }

    /// Returns the copies of `unit`, oldest first.
    pub fn copies_of(&self, unit: &Rc<Unit>) -> Vec<Rc<ServiceCopy>> {
        self.copies.borrow().iter().filter(|copy| Rc::ptr_eq(&copy.unit, unit)).cloned().collect()
    }

    /// Returns the copies of `service` on all hosts, oldest first.
    pub fn copies_of_service(&self, service: &Rc<Service>) -> Vec<Rc<ServiceCopy>> {
        self.copies.borrow().iter().filter(|copy| Rc::ptr_eq(&copy.unit.service, service)).cloned().collect()
    }

    pub fn listener_at(&self, address: &str) -> Option<Rc<ServiceCopy>> {
        self.copies.borrow().iter().find(|copy| copy.address == address && copy.listens()).cloned()
    }

    /// Returns whether the registry and every program have been free of faults from `since` on.
    pub fn is_undisturbed(&self, since: Instant) -> bool {
        let of_programs =
            self.units.iter().map(|unit| &*unit.faults).chain(self.proxies.iter().map(|proxy| &proxy.faults));
        !of_programs.chain([&self.registry_faults]).any(|faults| faults.reaches(since))
    }

    /// Returns the copy that a connection from `party` to `address` reaches, perhaps through a relay.
    pub fn reach(&self, party: Party, address: &str) -> Option<Rc<ServiceCopy>> {
        self.listener_at(&self.ports.destination(self.links.address_of(party).into(), address))
    }

    /// Ends the process of `copy`, unless it has ended.
    pub fn end(&self, copy: &Rc<ServiceCopy>) {
        if copy.exited.is_cancelled() {
            return;
        }
        if !copy.is_signalled.get() && copy.listens() {
            copy.place().serves.take();
            copy.unit.service.crashed_at.set(Some(Instant::now()));
        }
        copy.exited.cancel();
        self.ports.close(&copy.address);
        self.copies.borrow_mut().retain(|other| !Rc::ptr_eq(other, copy));
    }
}

impl Service {
    pub fn note_result(&self, has_succeeded: bool) {
        if has_succeeded {
            self.successes.update(|count| count + 1);
        } else {
            self.failures.update(|count| count + 1);
            self.failed_at.set(Some(Instant::now()));
        }
    }

    /// Notes the version that the registry has recorded. It has none until the first deploy.
    pub fn note_recorded(&self, version: String) {
        if !version.is_empty() {
            self.version.replace(version);
        }
    }
}

impl Unit {
    pub fn is_stopping(&self) -> bool {
        self.process.borrow().as_ref().is_none_or(|process| process.signals.stop.is_cancelled())
    }
}

impl ServiceCopy {
    pub fn place(&self) -> &Slot {
        &self.unit.slots[self.slot as usize]
    }

    pub fn listens(&self) -> bool {
        self.listens_at <= Instant::now() && !self.is_signalled.get() && !self.exited.is_cancelled()
    }

    /// Returns whether it passes its checks, but fails the visitors' requests.
    pub fn is_broken(&self) -> bool {
        self.version.starts_with("broken") || self.unit.service.lacks_database.get()
    }
}

impl Proxy {
    /// Returns the balancer if it accepts requests.
    pub fn serving(&self) -> Option<Rc<Embedded>> {
        let process = self.process.borrow();
        let (balancer, signals) = process.as_ref()?;
        (balancer.is_open() && !signals.stop.is_cancelled()).then(|| balancer.clone())
    }
}
