//! Repeats a change whose outcome is unknown, as it is when the leader fails during the call.
//!
//! The SDK leaves these calls to its caller, because the response to a repetition does not tell what the first attempt
//! did. Changes to instances do not come here: they carry a sequence number, and the registry deduplicates them.

use std::time::Duration;

use flux_client::Error;
use flux_client::internal::final_error;
use flux_session::Session;
use tokio::time::{Instant, sleep};

/// The pause before a repetition. An election takes about half a second.
const PAUSE: Duration = Duration::from_millis(250);

/// Calls `attempt` until its outcome is known. No attempt starts after the session's timeout. The argument tells whether
/// an earlier attempt may have taken effect.
pub(crate) async fn until_known<T>(
    session: &Session<'_>,
    attempt: impl AsyncFn(bool) -> Result<T, Error>,
) -> Result<T, Error> {
    let (deadline, mut is_repetition) = (Instant::now() + session.timeout, false);
    loop {
        match Box::pin(attempt(is_repetition)).await {
            Err(error)
                if error.is_retryable() && !error.had_no_effect() && Instant::now() + PAUSE < deadline =>
            {
                if !is_repetition {
                    session.log(&format!("repeating the request, which may have taken effect: {error}"));
                }
                is_repetition = true;
                sleep(PAUSE).await;
            }
            result => return result.map_err(|error| final_error(error, false, is_repetition)),
        }
    }
}
