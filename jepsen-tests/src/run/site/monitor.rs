//! The monitor that receives the heartbeats of the first host, and the timer that sends them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::Router;
use tokio::net::TcpListener;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::context::Site;
use super::{ctl, hosts};
use crate::site_log::Role;

/// This is more often than the packaged timer, so that a short run has heartbeats during its faults.
const HEARTBEAT_EVERY: Duration = Duration::from_secs(15);
const HEARTBEAT: [&str; 2] = ["hosts", "heartbeat"];

pub(super) struct Monitor {
    received: Arc<AtomicUsize>,
    _server: AbortOnDropHandle<std::io::Result<()>>,
}

impl Monitor {
    /// Gives the first host the URL, and waits until the healthy site has sent a heartbeat. Returns `None` for a release
    /// without that command.
    pub async fn start(site: &Site<'_>) -> anyhow::Result<Option<Monitor>> {
        if !ctl::help(site, "hosts").await?.contains("heartbeat") {
            return Ok(None);
        }
        let listener = TcpListener::bind((site.address(Role::Operator), 0)).await?;
        let url = format!("http://{}/", listener.local_addr()?);
        let received = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&received);
        let router = Router::new().fallback(move || {
            counter.fetch_add(1, Ordering::Relaxed);
            async {}
        });
        let server = AbortOnDropHandle::new(tokio::spawn(axum::serve(listener, router).into_future()));
        let monitor = Monitor { received, _server: server };
        hosts::until_done(site, &["hosts", "heartbeat", &url]).await?;
        let before = monitor.received();
        hosts::until_done(site, &HEARTBEAT).await?;
        anyhow::ensure!(monitor.received() > before, "`hosts heartbeat` has succeeded without a request");
        Ok(Some(monitor))
    }

    fn received(&self) -> usize {
        self.received.load(Ordering::Relaxed)
    }

    /// Runs the timer until `stop`. A heartbeat that arrives vouches for the site, as a run of `doctor` without problems does.
    pub async fn watch(&self, site: &Site<'_>, stop: &CancellationToken) -> anyhow::Result<()> {
        while stop.run_until_cancelled(sleep(HEARTBEAT_EVERY)).await.is_some() {
            let before = self.received();
            let output = ctl::run(site, &HEARTBEAT, ctl::PATIENCE).await?;
            if self.received() > before {
                site.log.with(|log| log.heartbeats.push(output.during));
            }
        }
        Ok(())
    }
}
