//! Gives a change that restarts the unit the checks and the hold that its supervisor gives a reload.

use flux_client::{Instance, Status};
use flux_plan::{RELOAD_HOLD, Waiver};
use flux_session::{CliError, Session};
use flux_supervisor::{Responses, UnitStatus};
use tokio::time::sleep;

use super::Service;
use super::files::Files;

impl Service<'_> {
    /// Notes how a copy on `host` responds, before the unit stops.
    pub(super) async fn measure(&self, session: &Session<'_>, host: Option<&str>) -> Option<Responses> {
        Some(Responses::of(&session.client, &self.newest_copy(session, host).await?).await)
    }

    /// Fails unless the copies of a unit that has just started pass the checks and keep running.
    pub(super) async fn try_copies(
        &self,
        session: &Session<'_>,
        files: &Files<'_>,
        old: Option<&Responses>,
    ) -> Result<(), CliError> {
        let unit = &self.unit;
        let failed = |why: &str| {
            Err(CliError::Other(format!(
                "the new copies of {} failed: {why}; see `journalctl -u {unit}`",
                self.name
            )))
        };
        if let (Some(old), Some(new)) = (old, self.newest_copy(session, files.host.as_deref()).await)
            && let Err(why) =
                old.compare(&session.client, &new, files.waivers.contains(&Waiver::StatusChange)).await
        {
            return failed(&why);
        }
        session.console.progress(&format!("waiting to see whether {unit} keeps running"));
        // The hold is a fixed time. The status afterwards counts every exit during it.
        sleep(RELOAD_HOLD).await;
        session.console.end_progress();
        match self.status().await {
            UnitStatus::Failed(why) => failed(&why),
            UnitStatus::Restarted(_) => failed("a copy exited soon after its start"),
            _ => Ok(()),
        }
    }

    async fn newest_copy(&self, session: &Session<'_>, host: Option<&str>) -> Option<Instance> {
        let all = Box::pin(session.client.list(Some(self.name))).await.ok()?.value;
        all.into_iter()
            .filter(|it| Some(it.host.as_str()) == host && it.status != Status::Draining)
            .max_by_key(|it| it.reg_rev)
    }
}
