//! Times the drain of an idle instance, from the call until every participant has confirmed.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use flux::{Client, Status};

/// The pause before each drain, so that the participants are idle.
const PAUSE: Duration = Duration::from_millis(50);

/// The time for all participants to put the instance in rotation, which may include loading the catalog.
const READY_WITHIN: Duration = Duration::from_secs(120);

/// Returns the duration of each drain in milliseconds.
pub(crate) async fn drain_times(
    client: &Client,
    id: &str,
    drains: u32,
    participants: usize,
) -> Result<Vec<f64>> {
    let mut millis = Vec::new();
    for _ in 0..drains {
        let reg_rev = client.set_status(id, Status::Up, None).await?.value.reg_rev;
        let ready = client.ready_barrier(id).deadline(READY_WITHIN).wait().await?;
        ensure!(ready.is_confirmed(), "{id} is not ready: {ready}");
        tokio::time::sleep(PAUSE).await;
        let begun = Instant::now();
        let drained = client.drain(id).reg_rev(reg_rev).wait().await?;
        millis.push(begun.elapsed().as_secs_f64() * 1e3);
        ensure!(
            drained.confirmed as usize == participants,
            "expected {participants} confirmations: {drained}"
        );
    }
    Ok(millis)
}
