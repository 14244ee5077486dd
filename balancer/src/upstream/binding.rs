//! Upstream connections that belong to one client connection.
//!
//! NTLM and Negotiate authenticate a connection: after the handshake, the endpoint serves every request on it as that
//! user. Such connections live in a private pool, which closes with the client's connection.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use super::pool::ConnectionPool;
use crate::pool::Endpoint;

/// Maximum endpoints that one client connection is bound to. A further one replaces the oldest, where the client then
/// has to authenticate again.
const BINDINGS_MAX: usize = 4;

/// The private pools of one client connection, newest first.
#[derive(Default)]
pub struct Bindings(RefCell<Vec<(Arc<Endpoint>, Rc<ConnectionPool>)>>);

impl Bindings {
    /// Returns the newest bound endpoint that `is_usable` accepts.
    pub fn endpoint(&self, is_usable: impl Fn(&Endpoint) -> bool) -> Option<Arc<Endpoint>> {
        self.0.borrow().iter().map(|(endpoint, _)| endpoint).find(|endpoint| is_usable(endpoint)).cloned()
    }

    /// Returns the private pool for `endpoint`, if the client is bound to it.
    pub fn pool(&self, endpoint: &Endpoint) -> Option<Rc<ConnectionPool>> {
        self.0.borrow().iter().find(|(bound, _)| bound.key == endpoint.key).map(|(_, pool)| pool.clone())
    }

    /// Returns the private pool for `endpoint`. A missing one is created with the settings of `shared`.
    pub fn bind(&self, endpoint: &Arc<Endpoint>, shared: &ConnectionPool) -> Rc<ConnectionPool> {
        self.pool(endpoint).unwrap_or_else(|| {
            let (pool, mut list) = (shared.private(), self.0.borrow_mut());
            list.truncate(BINDINGS_MAX - 1);
            list.insert(0, (endpoint.clone(), pool.clone()));
            pool
        })
    }

    /// Closes the client's idle connections to `endpoint`, and stops preferring it.
    pub fn unbind(&self, endpoint: &Endpoint) {
        self.0.borrow_mut().retain(|(bound, _)| bound.key != endpoint.key);
    }
}
