//! The cached response body of `/metrics` on the data port.
//!
//! A client can request it without reading the response. With many endpoints it is large, and rendering it would
//! stall a worker. It is therefore rendered on a blocking thread, one rendering at a time, and reused for a second.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Mutex;
use tokio::time::Instant;

#[cfg(test)]
mod tests;

/// How long a rendering is reused. Scrape intervals are longer than this.
const CACHE_TTL: Duration = Duration::from_secs(1);

/// A handle to the cache, which all workers share.
#[derive(Clone)]
pub struct Exposition {
    render: Arc<dyn Fn() -> String + Send + Sync>,
    cached: Arc<Mutex<Option<(Instant, Bytes)>>>,
    is_on_data_port: bool,
}

impl Exposition {
    /// Creates an empty cache that calls `render` to fill itself.
    pub fn new(render: impl Fn() -> String + Send + Sync + 'static) -> Exposition {
        Exposition { render: Arc::new(render), cached: Arc::default(), is_on_data_port: true }
    }

    /// Sets whether the data port serves the metrics to loopback clients. It does not if the admin API requires a token for them.
    pub fn with_data_port(self, is_on_data_port: bool) -> Exposition {
        Exposition { is_on_data_port, ..self }
    }

    /// Whether the data port serves the metrics.
    pub fn is_on_data_port(&self) -> bool {
        self.is_on_data_port
    }

    /// Returns the metrics in the Prometheus text format.
    pub async fn text(&self) -> Bytes {
        let mut cached = self.cached.clone().lock_owned().await;
        if let Some((rendered_at, text)) = &*cached
            && rendered_at.elapsed() < CACHE_TTL
        {
            return text.clone();
        }
        let render = self.render.clone();
        // The task owns the lock, so the next caller waits for this rendering even if this caller is cancelled.
        let rendering = tokio::task::spawn_blocking(move || {
            let text = Bytes::from(render());
            *cached = Some((Instant::now(), text.clone()));
            text
        });
        rendering.await.expect("rendering metrics does not panic")
    }
}
