//! Runs the shipped supervisor of one service on one host, and starts it again whenever it ends.

use std::ffi::OsString;
use std::rc::Rc;

use flux_client::Status;
use flux_supervisor::embedded::supervise;
use flux_supervisor::parse_run;
use tokio::time::Instant;

use super::machine::SimMachine;
use super::truth::{FIRST_VERSION, Order, Service, Signals, Site, Unit, UnitProcess};

pub async fn run(site: Rc<Site>, unit: Rc<Unit>, token: String) {
    let Service { name, copies, is_worker, stops_first, has_migration, .. } = *unit.service;
    let host = unit.party.address().to_string();
    let directory = format!("{name}-{host}");
    let mut line = format!(
        "{name} --host {host} --follow --version {FIRST_VERSION} --restart always --copies {copies} --state-dir {directory}"
    );
    for (is_given, flag) in [
        (is_worker, " --port none"),
        (!is_worker, " --replace-hung 10s"),
        (stops_first, " --stop-first"),
        (stops_first && !is_worker, " --wait-time 90s"),
        (unit.service.has_default_standby, " --standby 4s"),
        (has_migration, " --before-deploy migrate"),
    ] {
        line.extend(is_given.then_some(flag));
    }
    line.push_str(" -- server {version}");
    let flags = parse_run(&Vec::from_iter(line.split(' ').map(OsString::from))).expect("the flags are valid");
    let mut is_first_start = true;
    loop {
        let first_start = is_first_start.then(Instant::now);
        site.note(unit.party, &format!("run {line}"));
        let signals = Signals::default();
        let process = site.links.in_session(unit.party, &token, async |session| {
            session.stop = signals.stop.clone();
            let machine = Rc::new(SimMachine { site: site.clone(), unit: unit.clone() });
            let (supervisor, reloads) = supervise(session, &flags, machine, &host);
            unit.process.replace(Some(UnitProcess { signals: signals.clone(), reloads, first_start }));
            supervisor.await.map_err(|error| session.log_error(error))
        });
        let exit = signals.kill.run_until_cancelled(Box::pin(process)).await;
        unit.process.take();
        // A first start exits if its token is denied.
        if exit.is_some() && !signals.stop.is_cancelled() && !unit.faults.reaches(Instant::now()) {
            site.checker.violated(format!(
                "Settled: the supervisor of {directory} exits despite --restart always: {exit:?}"
            ));
        }
        let loses_state = site.one_in(6);
        is_first_start = loses_state || exit.is_some();
        if loses_state {
            site.note(unit.party, "the supervisor's state is lost");
            let _ = std::fs::remove_dir_all(&directory); // it may have saved nothing yet
        }
        for slot in &unit.slots {
            if loses_state || signals.stop.is_cancelled() {
                slot.resets.update(|count| count + 1);
                if loses_state && slot.order.get() != Order::Up
                    || slot.order.get() == Order::Out(Status::Draining)
                {
                    slot.order.set(Order::Unknown);
                }
            }
        }
        let downtime = if site.one_in(3) { 10_000..25_000 } else { 100..3_000 };
        unit.faults.during(async { _ = site.pause(downtime).await }).await;
    }
}
