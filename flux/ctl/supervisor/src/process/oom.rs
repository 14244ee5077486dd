//! Tells the kernel what to kill when memory runs out: first a release that does not serve yet, then one that does, and the
//! supervisor last. By itself it would choose the largest process, which is often the old version.

use std::cell::RefCell;
use std::fs;
use std::rc::Rc;

use nix::unistd::Pid;

use crate::process::family::Family;

/// The highest `oom_score_adj`. Its unit is a thousandth of the available memory.
const SCORE_MAX: i32 = 1_000;

/// How far a serving copy ranks above the supervisor.
const SERVING_MARGIN: i32 = 200;

/// The rank of one release's copies.
pub(crate) struct Rank {
    family: Rc<Family>,
    /// The copies' first processes, or `None` once the release serves.
    on_trial: RefCell<Option<Vec<Pid>>>,
}

impl Rank {
    pub fn new(family: &Rc<Family>) -> Rank {
        Rank { family: family.clone(), on_trial: RefCell::new(Some(Vec::new())) }
    }

    pub fn add(&self, main: Pid) {
        let mut on_trial = self.on_trial.borrow_mut();
        let Some(mains) = on_trial.as_mut() else { return self.set(main, serving_score()) };
        mains.retain(|pid| self.family.mains().contains(pid));
        mains.push(main);
        self.set(main, SCORE_MAX);
    }

    pub fn end_trial(&self) {
        self.on_trial.take().into_iter().flatten().for_each(|main| self.set(main, serving_score()));
    }

    /// Ranks one copy like a release on trial, or again like one that serves.
    pub fn set_expendable(&self, main: Pid, is_expendable: bool) {
        self.set(main, if is_expendable { SCORE_MAX } else { serving_score() });
    }

    /// Later children inherit the score. A process that has exited or changed its user keeps its own.
    fn set(&self, main: Pid, score: i32) {
        let write = |pid: Pid| _ = fs::write(format!("/proc/{pid}/oom_score_adj"), score.to_string());
        if self.family.mains().contains(&main) {
            write(main);
            self.family.processes(main).iter().for_each(|process| write(process.pid));
        }
    }
}

fn serving_score() -> i32 {
    let own = fs::read_to_string("/proc/self/oom_score_adj").ok().and_then(|text| text.trim().parse().ok());
    SCORE_MAX.min(own.unwrap_or(0) + SERVING_MARGIN)
}
