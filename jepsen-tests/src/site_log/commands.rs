//! The operator's commands in a site test, with their meaning and their results.

use std::fmt;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::layout::{Host, Role, Service};

/// A run of `registryctl`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Command {
    pub action: Action,
    /// The arguments. A flag and its value are one word, as in `--hold=1s`.
    pub words: Vec<String>,
    pub during: Range<u64>,
    /// `None` if the command was killed.
    pub exit: Option<i32>,
    /// The balancers and the hosts that the result names as exceptions.
    pub named: Vec<Role>,
    /// The result of a deploy, restart or rollback that has ended.
    pub deploy: Option<Deploy>,
    /// The reason for a failure, or the notes of a result.
    pub message: String,
}

impl Command {
    pub fn has_succeeded(&self) -> bool {
        self.exit == Some(0)
    }

    /// Returns whether the exit code says that the command has changed nothing. Any other failure may come from
    /// the wait that follows the change.
    pub fn was_refused(&self) -> bool {
        // These also exit with 6 if the wait fails, because a balancer is lost or the instance is registered again.
        let may_have_waited =
            matches!(self.action, Action::Set(_, Setting::State(_) | Setting::Status { .. }));
        self.exit == Some(6) && !may_have_waited
    }

    pub fn is(&self, verb: &str) -> bool {
        self.words.first().is_some_and(|first| first == verb)
    }

    /// Returns the value of `flag`, which is empty for a flag without one.
    pub fn flag(&self, flag: &str) -> Option<&str> {
        let mut flags = self.words.iter().map(|word| word.split_once('=').unwrap_or((word, "")));
        flags.find(|(name, _)| *name == flag).map(|(_, value)| value)
    }

    pub fn has(&self, flag: &str) -> bool {
        self.flag(flag).is_some()
    }

    /// Returns whether the command can change which copies of `service` run.
    pub fn replaces(&self, service: Service) -> bool {
        match self.action {
            Action::Deploy(it) | Action::Restart(it) | Action::Rollback(it) | Action::Promote(it) => {
                it == service
            }
            Action::Restore { .. } => self.flag("--revert").is_some_and(|kinds| kinds.contains("versions")),
            _ => false,
        }
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}`", self.words.join(" "))
    }
}

/// What a command means to the checkers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Action {
    Deploy(Service),
    Restart(Service),
    Rollback(Service),
    Promote(Service),
    Set(Service, Setting),
    /// `hosts drain`, `hosts resume` or `hosts remove`.
    SetHost(Host, HostState),
    /// Writes a backup or a snapshot.
    Save {
        is_written: bool,
    },
    /// Restores the snapshot of the command that began at the time `saved`.
    Restore {
        saved: u64,
    },
    /// Must change nothing that a client can see.
    Other,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Setting {
    State(State),
    /// Who may use the service's guarded route.
    Access(Access),
    Internal(bool),
    /// `--max-requests`, or 0 for no limit.
    Limit(u32),
    MinReady(u32),
    /// The own status of the instance at this port, which is independent of its host's drain.
    Status {
        host: Host,
        port: u16,
        is_up: bool,
    },
}

impl Setting {
    /// Returns whether the setting keeps allowed clients from the service.
    pub fn is_outage(self) -> bool {
        matches!(
            self,
            Self::State(State::Paused { .. } | State::Stopped)
                | Self::Access(Access::NoRoute)
                | Self::Internal(false)
        )
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum State {
    Running,
    Paused { max_hold_s: u64 },
    Stopped,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum HostState {
    InService,
    Drained,
    Removed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Access {
    NoRoute,
    /// The route has the policy.
    Protected,
    Public,
}

/// A deploy, restart or rollback that has ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Deploy {
    pub from: String,
    pub to: String,
    /// A command may attach to a deploy that an earlier command has started.
    pub began: u64,
    /// When the registry recorded the new version, or `None` after a rollback.
    pub promoted: Option<u64>,
    pub is_restart: bool,
    /// Whether the versions were compared on enough requests.
    pub is_judged: bool,
    pub has_standby: bool,
    pub stops_first: bool,
}

impl Deploy {
    /// The version that runs afterwards, and the other one.
    pub fn winner_and_loser(&self) -> (&str, &str) {
        if self.promoted.is_some() { (&self.to, &self.from) } else { (&self.from, &self.to) }
    }
}
