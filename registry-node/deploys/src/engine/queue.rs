//! The order of the requests that wait for a running deploy. Their clients repeat them, so it is not replicated.

use std::{collections::BTreeMap, time::Duration};

use registry_catalog::ServiceName;

/// A request that is not repeated for this long loses its place.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// The maximum number of waiting requests of one service.
const WAITING_MAX: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Queues(BTreeMap<ServiceName, Vec<Ticket>>);

#[derive(Debug)]
struct Ticket {
    request_id: String,
    /// When the client began to wait, in milliseconds of the engine's clock. That may be before this term.
    since_ms: i64,
    heard: Duration,
}

impl Queues {
    /// Adds or renews a request, and returns the number of those before it.
    pub fn enter(
        &mut self,
        service: &ServiceName,
        request_id: &str,
        waited_ms: u32,
        now: Duration,
    ) -> Result<usize, String> {
        let queue = self.0.entry(service.clone()).or_default();
        if let Some(place) = queue.iter().position(|it| it.request_id == request_id) {
            queue[place].heard = now;
            return Ok(place);
        }
        if queue.len() >= WAITING_MAX {
            return Err(format!("{WAITING_MAX} deploys of {service} are queued already: try again later"));
        }
        let since_ms = now.as_millis() as i64 - i64::from(waited_ms);
        let place = queue.partition_point(|it| it.since_ms <= since_ms);
        queue.insert(place, Ticket { request_id: request_id.to_owned(), since_ms, heard: now });
        Ok(place)
    }

    pub fn leave(&mut self, service: &ServiceName, request_id: &str) {
        if let Some(queue) = self.0.get_mut(service) {
            queue.retain(|it| it.request_id != request_id);
        }
    }

    pub fn expire(&mut self, now: Duration) {
        self.0.retain(|_, queue| {
            queue.retain(|it| now < it.heard + SILENCE_MAX);
            !queue.is_empty()
        });
    }
}
