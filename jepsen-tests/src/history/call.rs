//! An invocation paired with its completion.

use super::{F, Kind, Op, Value};

/// A call from its invocation to its outcome.
#[derive(Clone, Debug, PartialEq)]
pub struct Call {
    /// The invocation.
    pub invoke: Op,
    /// The completion. `None` if the run ended first, which counts as an unknown outcome.
    pub outcome: Option<Op>,
}

impl Call {
    /// The operation type.
    pub fn f(&self) -> F {
        self.invoke.f
    }

    /// The instance id or listed service. `None` for a list of all services.
    pub fn key(&self) -> Option<&str> {
        self.invoke.key.as_deref()
    }

    /// Returns whether this is a final read of the whole catalog.
    pub fn is_final_read(&self) -> bool {
        self.invoke.last && self.f() == F::List && self.key().is_none()
    }

    /// The invocation time.
    pub fn invoked(&self) -> u64 {
        self.invoke.time
    }

    /// The completion time, if the outcome is known.
    pub fn returned(&self) -> Option<u64> {
        self.outcome.as_ref().filter(|op| op.kind != Kind::Info).map(|op| op.time)
    }

    /// [`Kind::Ok`], [`Kind::Fail`] or [`Kind::Info`].
    pub fn kind(&self) -> Kind {
        self.outcome.as_ref().map_or(Kind::Info, |op| op.kind)
    }

    /// The outcome, if the call was acknowledged.
    pub fn ok(&self) -> Option<&Op> {
        self.outcome.as_ref().filter(|op| op.kind == Kind::Ok)
    }

    /// The revision that this call created, if it is known to have created one.
    pub fn wrote(&self) -> Option<u64> {
        let ok = self.ok()?;
        let effective = self.f() != F::Deregister || ok.value == Value::Bool(true);
        if self.f().writes() && effective { ok.revision } else { None }
    }

    /// Returns whether the call may have changed the catalog, based on the client's result.
    pub fn may_have_written(&self) -> bool {
        self.f().writes()
            && self.kind() != Kind::Fail
            && (self.kind() == Kind::Info || self.wrote().is_some())
    }
}
