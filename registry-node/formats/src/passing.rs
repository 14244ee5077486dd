//! Keeps the copies that fail their supervisor's health check from clients that check nothing themselves.

use registry_catalog::{Spec, Status};

/// Returns whether a client can use the instance in place of a failing copy.
pub(crate) fn is_passing(spec: &Spec) -> bool {
    spec.effective_status() == Status::Up && spec.own_failure().is_none()
}

/// Returns whether a result with a passing instance must omit this one.
pub(crate) fn is_failing(spec: &Spec) -> bool {
    spec.status == Status::Up && spec.own_failure().is_some()
}

/// Removes the failing copies from a result, unless no instance in it passes. The check of every copy may fail with their
/// database, although they can still serve some requests.
pub(crate) fn prefer_passing<T>(result: &mut Vec<T>, spec: impl Fn(&T) -> &Spec) {
    if result.iter().any(|item| is_passing(spec(item))) {
        result.retain(|item| !is_failing(spec(item)));
    }
}
