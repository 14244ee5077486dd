//! Gives the plan any assignments and failures, also those that no registry would send in that order.

use fastrand::Rng;

use super::*;

/// What really runs.
#[derive(Default)]
struct Machine {
    /// Each copy, and whether it is ending.
    copies: BTreeMap<u64, (Start, bool)>,
    work: Vec<(u64, Work)>,
    reloads: usize,
}

impl Machine {
    fn act(&mut self, plan: &mut Plan, now: Instant, seed: u64) {
        for action in plan.actions(now) {
            match action {
                Action::Work { release, work, .. } => {
                    assert!(self.work.iter().all(|it| it.0 != release), "seed {seed}: work is done twice");
                    self.work.push((release, work));
                }
                Action::Start(start) => {
                    let clashes = |other: &Start| match other.release == start.release {
                        true if other.slot != start.slot => false,
                        true if plan.profile().stop_first => true,
                        true => {
                            start.role != Role::Substitute
                                && !plan.copies.iter().any(|copy| copy.id == other.id && copy.is_dismissed)
                        }
                        false => plan.profile().stop_first,
                    };
                    assert!(!self.copies.values().any(|it| clashes(&it.0)), "seed {seed}: {start:?}");
                    self.copies.insert(start.id, (start, false));
                }
                Action::Stop { id, .. } | Action::Dismiss { id, .. } => {
                    self.copies.get_mut(&id).unwrap().1 = true
                }
                Action::Resume(id) => self.copies.get_mut(&id).unwrap().1 = false,
                Action::Release(id) => {
                    assert!(self.copies[&id].1, "seed {seed}: a copy that serves is released")
                }
                Action::AbortCommand => {}
                Action::Reloaded(_) => self.reloads -= 1,
                Action::Exit(_) => panic!("seed {seed}: the supervisor exits"),
            }
        }
        self.work.retain(|(release, work)| {
            assert!(
                plan.uses(*release) || *work != Work::BeforeDeploy,
                "seed {seed}: the command is dropped"
            );
            plan.uses(*release)
        });
    }

    /// Lets one piece of work or one copy get on, or fail.
    fn step(&mut self, plan: &mut Plan, now: Instant, rng: &mut Rng, fails: bool) {
        let ids: Vec<_> = self.work.iter().map(|it| it.0).chain(self.copies.keys().copied()).collect();
        let Some(id) = rng.choice(ids) else { return };
        self.work.retain(|it| it.0 != id);
        match self.copies.get_mut(&id) {
            copy if fails => {
                copy.into_iter().for_each(|it| it.1 = true);
                plan.failed(id, Failure::new("exited with 3"), now);
            }
            None => plan.finished(id, rng.bool()),
            Some((_, true)) if rng.bool() => plan.spared(id),
            Some((_, true)) => {
                self.copies.remove(&id);
                plan.ended(id);
            }
            Some((_, false)) => {
                plan.healthy(id, now);
                if rng.bool() {
                    plan.ready(id);
                }
            }
        }
    }
}

fn change(assignment: &mut Assignment, rng: &mut Rng) {
    use TaskKind::*;
    let (version, is_set) = (format!("v{}", rng.u8(1..4)), rng.u8(..3) == 0);
    let kind = rng.choice([BeforeDeploy, Prepare, Load]).unwrap();
    let orders = assignment.orders.get_or_insert_default();
    orders.stalled = vec!["copy".to_owned()];
    match rng.u8(..11) {
        0 => assignment.version = version,
        1 => assignment.candidate = rng.bool().then_some(version),
        2 => assignment.deploy_id = rng.u64(..3),
        3 => orders.task = rng.bool().then(|| Task { id: rng.u64(..), kind, version }),
        4 => orders.standby = is_set.then_some(version),
        5 => orders.stops_old = is_set,
        6 => orders.is_rollback = is_set,
        7 => orders.renews = rng.bool(),
        8 => orders.next = rng.bool().then(|| ReleaseId { generation: rng.u64(..4), image: None }),
        9 => orders.recorded.generation = rng.u64(..4),
        _ => orders.delays_start = is_set,
    }
}

#[test]
fn host_runs_only_the_recorded_version_once_the_failures_end() {
    for seed in 0..1_000 {
        let (mut rng, mut now) = (Rng::with_seed(seed), Instant::now());
        let (copies, stop_first, before_deploy) = (rng.u32(1..4), rng.bool(), rng.bool());
        let settings = Settings {
            profile: Profile { copies, stop_first, before_deploy, ..Profile::default() },
            restarts: true,
            has_fixed_port: false,
            hang_policy: Some(HangPolicy { after: Duration::from_secs(1), is_explicit: true }),
        };
        let mut plan = Plan::new(settings.clone(), if rng.bool() { "v1" } else { "" });
        let (mut machine, mut assignment) = (Machine::default(), Assignment::default());
        for turn in 0..500 {
            now += Duration::from_millis(rng.u64(..2_000));
            match rng.u8(..20) {
                _ if turn == 250 => plan.assign(&super::assignment("v2", None, 0, None)),
                _ if turn > 250 => machine.step(&mut plan, now, &mut rng, false),
                0..5 => {
                    (0..rng.u8(1..4)).for_each(|_| change(&mut assignment, &mut rng));
                    plan.assign(&assignment);
                }
                5 if plan.can_reload() && plan.wanted().is_some() => {
                    let version = plan.version().to_owned();
                    plan.reload(settings.clone(), &version);
                    machine.reloads += 1;
                }
                19 => {
                    if let Some(&id) = rng.choice(machine.copies.keys()) {
                        plan.checked(id, hangs::health("copy", rng.bool().then_some(now)));
                    }
                }
                draw => machine.step(&mut plan, now, &mut rng, draw < 8),
            }
            machine.act(&mut plan, now, seed);
        }
        let mut report = plan.report();
        report.copies.iter_mut().for_each(|copy| copy.generation = 0);
        assert_eq!(report.copies, vec![CopyReport::new("v2", Ready); copies as usize], "seed {seed}");
        assert_eq!(
            (machine.copies.len(), machine.reloads, report.is_between_copies),
            (copies as usize, 0, false),
            "seed {seed}"
        );
        assert!(report.task.is_none_or(|task| task.state != TaskState::Running), "seed {seed}");
    }
}
