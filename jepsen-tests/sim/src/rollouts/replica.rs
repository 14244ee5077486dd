//! One copy of the program. It takes time to start and to stop, passes the barriers, and sometimes exits.

use std::time::Duration;

use flux_plan::{Role, Start};
use flux_records::GENERATION_KEY;
use registry_catalog::{InstanceId, Origin, Spec};
use registry_core::registry::{Caller, Drained, Registry};
use registry_deploys::{barriers::Barrier, engine::FOLLOWER_KEY};
use tokio::{
    sync::mpsc::{UnboundedReceiver, UnboundedSender},
    time::{sleep, timeout},
};

use super::site::{CRASHES, PRIMARY, Site, service};
use crate::{actor::Actor, params::TTL};

/// The interval between heartbeats, and the longest wait of one call for a barrier.
const BEAT: Duration = Duration::from_millis(500);
/// The limit of a drain and of a deregistration, as with `--deadline`.
const DEADLINE: Duration = Duration::from_secs(1);

pub enum Order {
    Stop { force: bool },
    Resume,
    Release,
}

/// An input of the plan, about a copy or the work for a release.
#[derive(Clone, Copy, Debug)]
pub enum Event {
    Finished,
    Healthy,
    Ready,
    Kept,
    Failed,
    Ended,
}

pub struct Replica {
    pub actor: Actor,
    pub site: Site,
    pub host: usize,
    pub follower: String,
    pub instance: InstanceId,
    pub start: Start,
    pub events: UnboundedSender<(u64, Event)>,
    pub reg_rev: Option<u64>,
    /// The number of its attempts to register.
    pub seq: u64,
}

impl Replica {
    pub async fn run(mut self, mut orders: UnboundedReceiver<Order>) {
        loop {
            let order = tokio::select! {
                biased;
                order = orders.recv() => order,
                () = self.serve() => None,
            };
            let Some(Order::Stop { force }) = order else {
                self.send(Event::Failed);
                break;
            };
            let drain = async {
                let _ = timeout(DEADLINE, self.drain(force)).await;
                if !force && self.reg_rev.is_some() {
                    self.await_edge().await;
                }
            };
            let order = tokio::select! {
                biased;
                order = orders.recv() => order,
                () = drain => None,
            };
            let Some(Order::Resume) = order else {
                sleep(self.actor.up_to_ms(200)).await;
                break;
            };
            self.reg_rev = None;
            self.actor.checker().count(|counts| counts.resumes += 1);
        }
        self.site.lock().hosts[self.host].processes.retain(|_, process| process.instance != self.instance);
        if self.seq > 0 {
            let _ = timeout(DEADLINE, self.deregister()).await; // otherwise the lease expires
        }
        self.send(Event::Ended);
    }

    fn send(&self, event: Event) {
        let _ = self.events.send((self.start.id, event)); // fails if the supervisor has just been killed
    }

    /// Returns when the program exits.
    async fn serve(&mut self) {
        sleep(self.actor.up_to_ms(150)).await;
        if self.start.version.ends_with(CRASHES) || self.site.fault(&mut self.actor, 40) {
            return;
        }
        self.send(Event::Healthy);
        let is_worker = self.site.lock().hosts[self.host].profile.worker;
        if is_worker {
            self.send(Event::Ready);
        }
        let (site, mut actor) = (self.site.clone(), self.actor.fork(self.actor.number));
        let exit = async {
            while !site.fault(&mut actor, 100) {
                sleep(actor.up_to_ms(600)).await;
            }
        };
        tokio::select! {
            biased;
            () = exit => {}
            () = self.keep_registered(), if !is_worker => {}
        }
    }

    /// Registers, passes the ready barrier and renews the lease. Never returns.
    async fn keep_registered(&mut self) {
        let mut is_ready = false;
        loop {
            self.site.connected(self.host).await;
            if self.reg_rev.is_none() {
                self.reg_rev = self.register().await;
                continue;
            }
            if !is_ready && self.pass_ready_barrier().await {
                is_ready = true;
                self.send(Event::Ready);
            }
            if is_ready {
                sleep(BEAT).await;
            }
            let beats = vec![(self.instance.clone(), self.reg_rev)];
            let beat = async |registry: Registry| registry.heartbeat(beats).await;
            if self.actor.call("beat", Duration::ZERO, beat).await.is_some_and(|it| it.value == [false]) {
                self.reg_rev = None;
            }
        }
    }

    async fn register(&mut self) -> Option<u64> {
        let url = format!("http://{}", self.site.lock().hosts[self.host].name);
        let mut spec =
            Spec { ttl_ms: TTL.as_millis() as u32, ..Spec::new(self.instance.clone(), service(), url) };
        spec.version = self.start.version.as_str().into();
        spec.tags.extend((self.host == 0).then(|| PRIMARY.to_owned()));
        let generation = self.start.generation.to_string();
        spec.metadata =
            [(FOLLOWER_KEY, &*self.follower), (GENERATION_KEY, &*generation)].into_iter().collect();
        self.seq += 1;
        let origin = Some(Origin { client: self.instance.as_str().into(), seq: self.seq });
        let caller = Caller { origin, ..Caller::default() };
        let register = async |registry: Registry| registry.register(spec, None, caller).await;
        Some(self.actor.call("register", Duration::ZERO, register).await?.value.reg_rev)
    }

    async fn pass_ready_barrier(&mut self) -> bool {
        let (id, reachable_only) = (self.instance.clone(), self.start.role != Role::First);
        let barrier = Barrier::Ready { id, reg_rev: self.reg_rev, reachable_only };
        let wait = async |registry: Registry| registry.wait_for(barrier, BEAT, String::new()).await;
        self.actor.call("wait", BEAT, wait).await.is_some_and(|ready| ready.value.holds)
    }

    async fn drain(&mut self, force: bool) {
        while let reg_rev @ Some(_) = self.reg_rev {
            self.site.connected(self.host).await;
            let id = self.instance.clone();
            let drain =
                async |registry: Registry| registry.drain(id, reg_rev, force, BEAT, Caller::default()).await;
            let drained = self.actor.call("drain", BEAT, drain).await.map(|answer| answer.value);
            if matches!(drained, Some(Drained::Barrier(verdict)) if verdict.holds) {
                // The least drain time.
                return sleep(self.actor.up_to_ms(300)).await;
            }
        }
    }

    /// Keeps the copy and its lease until the edge balancer's outage has ended.
    async fn await_edge(&mut self) {
        let Some((outage, _)) = self.site.lock().edge_outage(&self.instance) else { return };
        self.send(Event::Kept);
        self.actor.checker().count(|counts| counts.kept_copies += 1);
        while self.site.lock().edge_outage(&self.instance).is_some_and(|(current, _)| current == outage) {
            let beats = vec![(self.instance.clone(), self.reg_rev)];
            self.actor
                .call("beat", Duration::ZERO, async |registry: Registry| registry.heartbeat(beats).await)
                .await;
            sleep(BEAT / 4).await;
        }
    }

    async fn deregister(&mut self) {
        self.site.connected(self.host).await;
        let id = self.instance.clone();
        let deregister = async |registry: Registry| registry.deregister(id, None, Caller::default()).await;
        self.actor.call("deregister", Duration::ZERO, deregister).await;
    }
}
