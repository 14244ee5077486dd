//! Bugs that can be planted in our own code, to see whether the tests would find them.
//!
//! The code asks [`is`] at the line that a bug would change. In a build without debug assertions, as every release is, the
//! answer is a constant `false`, and nothing is left of the question. In all others one bug can be planted at run time: in a
//! process by the environment ([`from_environment`]), in a thread of a test by `here`.

use std::fmt::{self, Display};

/// The variable that names the bug of a process.
pub const VARIABLE: &str = "FLUX_SABOTAGE";

/// Declares every bug once: its name on the outside, and what it does.
macro_rules! bugs {
    ($($(#[doc = $what:literal])+ $bug:ident = $name:literal,)+) => {
        /// A bug that can be planted.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Bug {
            $($(#[doc = $what])+ $bug,)+
        }

        impl Bug {
            /// All of them.
            pub const ALL: &[Bug] = &[$(Bug::$bug,)+];

            /// What it is called on the outside.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Bug::$bug => $name,)+
                }
            }
        }
    };
}

bugs! {
    /// The database and its sidecar are never synced.
    SkipFdatasync = "skip-fdatasync",
    /// A vote is never written to the disk.
    VoteNotPersisted = "vote-not-persisted",
    /// A leader answers linearizable reads without asking its quorum whether it still leads.
    ReadWithoutQuorum = "read-without-quorum",
    /// A round for a read point that fails answers with the point of an earlier one.
    ReadPointReused = "read-point-reused",
    /// An expiry applies whatever its term, and to whichever incarnation is registered.
    ExpireUnchecked = "expire-unchecked",
    /// A new leader arms every lease as if it had run out just now.
    NoGrace = "no-grace",
    /// A watch that resumes after r is told r again.
    ResumeAtR = "resume-at-r",
    /// A watcher that is far behind misses the oldest of what it has not heard.
    SlowWatcherDrops = "slow-watcher-drops",
    /// A snapshot takes the catalog's place, and watchers are not told to start over.
    SilentInstall = "silent-install",
    /// A watch resumes from one revision before those that are remembered.
    CompactionOffByOne = "compaction-off-by-one",
    /// A request that is sent twice applies twice.
    NoDedupe = "no-dedupe",
    /// What one command did is told in the order of a hash map.
    HashOrder = "hash-order",
    /// A node that starts takes all that it knows to be committed for applied: that mark is saved apart from the data.
    AppliedIndexApart = "applied-index-apart",
    /// A watch that reconnects goes on after the newest revision that it has heard of anywhere.
    RevisionAdvances = "revision-advances",
    /// A watch takes a snapshot that is older than what it holds.
    OlderSnapshotAccepted = "older-snapshot-accepted",
    /// A balancer repeats a request whatever its method.
    PostRetried = "post-retried",
}

impl Display for Bug {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Whether this bug is planted where this is asked.
#[cfg(not(debug_assertions))]
#[inline(always)]
pub const fn is(_: Bug) -> bool {
    false
}

/// Nothing: this build has no bugs to plant.
#[cfg(not(debug_assertions))]
pub fn from_environment() -> Result<Option<Bug>, String> {
    Ok(None)
}

/// As they come: this build has no bugs to plant.
#[cfg(not(debug_assertions))]
pub fn in_hash_order<T>(items: Vec<T>) -> Vec<T> {
    items
}

#[cfg(debug_assertions)]
pub use self::planted::{from_environment, here, in_hash_order, is};

#[cfg(debug_assertions)]
mod planted {
    use std::{
        cell::Cell,
        env,
        hash::{DefaultHasher, Hash as _, Hasher as _},
        sync::OnceLock,
    };

    use super::{Bug, VARIABLE};

    /// The whole process's, for as long as it lives.
    static EVERYWHERE: OnceLock<Bug> = OnceLock::new();

    thread_local! {
        static HERE: Cell<Option<Option<Bug>>> = const { Cell::new(None) };
        /// Calls of [`in_hash_order`] since [`here`] began.
        static CALLS: Cell<u64> = const { Cell::new(0) };
    }

    /// Whether this bug is planted where this is asked.
    pub fn is(bug: Bug) -> bool {
        HERE.get().unwrap_or_else(|| EVERYWHERE.get().copied()) == Some(bug)
    }

    /// Plants the bug that the environment names in the whole process, and says which, if any. Fails on a name that
    /// is none, and says which there are.
    pub fn from_environment() -> Result<Option<Bug>, String> {
        let Some(value) = env::var_os(VARIABLE) else { return Ok(None) };
        let bug = named(&value.to_string_lossy())?;
        Ok(Some(*EVERYWHERE.get_or_init(|| bug)))
    }

    fn named(name: &str) -> Result<Bug, String> {
        Bug::ALL.iter().copied().find(|bug| bug.name() == name).ok_or_else(|| {
            let names: Vec<_> = Bug::ALL.iter().map(|bug| bug.name()).collect();
            format!("{VARIABLE}={name} names no bug: unset it, or choose one of {}", names.join(", "))
        })
    }

    /// Runs something with the bug planted in this thread, or with none, whatever is planted elsewhere.
    pub fn here<T>(bug: Option<Bug>, run: impl FnOnce() -> T) -> T {
        /// Puts back what was there, after a panic as well.
        struct Before(Option<Option<Bug>>);
        impl Drop for Before {
            fn drop(&mut self) {
                HERE.set(self.0);
            }
        }
        let _before = Before(HERE.replace(Some(bug)));
        CALLS.set(0);
        run()
    }

    /// The same items, in an order that differs from one call to the next: by hashes of a number that counts on and
    /// their places. From one [`here`] to the next the orders repeat, so that a seed finds again what it found.
    pub fn in_hash_order<T>(items: Vec<T>) -> Vec<T> {
        let call = CALLS.get();
        CALLS.set(call + 1);
        let mut placed: Vec<(usize, T)> = items.into_iter().enumerate().collect();
        placed.sort_by_cached_key(|(place, _)| {
            let mut hasher = DefaultHasher::new();
            (call, place).hash(&mut hasher);
            hasher.finish()
        });
        placed.into_iter().map(|(_, item)| item).collect()
    }

    #[cfg(test)]
    mod tests {
        use super::*;

        #[test]
        fn a_bug_is_planted_here_and_nowhere_else() {
            let elsewhere = || std::thread::spawn(|| is(Bug::NoGrace)).join().expect("no panic");
            here(Some(Bug::NoGrace), || {
                assert!(is(Bug::NoGrace) && !is(Bug::NoDedupe) && !elsewhere());
                here(None, || assert!(!is(Bug::NoGrace)));
                assert!(is(Bug::NoGrace));
            });
            assert!(!is(Bug::NoGrace));
        }

        #[test]
        fn an_unknown_name_is_told_with_all_that_there_are() {
            for bug in Bug::ALL {
                assert_eq!(named(bug.name()), Ok(*bug));
            }
            let error = named("no-such").expect_err("it is none");
            assert!(error.contains("no-such") && Bug::ALL.iter().all(|bug| error.contains(bug.name())));
        }
    }
}
