//! `restore.json`: how far a restore has come. A repeated command skips the finished steps, so it reverts no later change.

use flux_session::CliError;
use flux_session::host::layout::{Layout, RESTORE_PROGRESS};
use serde::{Deserialize, Serialize};

use crate::config::record::Record;
use crate::system::changes::Changes;

#[derive(Clone, Copy, PartialEq, PartialOrd, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Step {
    Settings,
    Registry,
    Services,
    /// Everything is in place, but a service has not started.
    Start,
    Done,
}

#[derive(Deserialize, Serialize)]
pub(super) struct Progress {
    /// The backup's host and time.
    pub backup: String,
    pub next: Step,
}

impl Progress {
    pub fn read(layout: &Layout) -> Result<Option<Progress>, CliError> {
        let damaged =
            |error| CliError::Other(format!("{} is damaged: {error}", layout.shown(RESTORE_PROGRESS)));
        layout.read(RESTORE_PROGRESS)?.map(|text| serde_json::from_str(&text)).transpose().map_err(damaged)
    }

    pub fn write(&self, changes: &mut Changes<'_>) -> Result<(), CliError> {
        let text = serde_json::to_string(self).expect("the progress is valid JSON");
        changes.write(RESTORE_PROGRESS, &text, 0o600, None).map(drop)
    }

    pub fn require_finished(layout: &Layout, record: &Record) -> Result<(), CliError> {
        let Some(progress) = Progress::read(layout)?.filter(|it| it.next < Step::Start) else {
            return Ok(());
        };
        Err(CliError::Refused {
            what: format!("the restore of {} has not finished", progress.backup),
            hint: format!(
                "repeat `registryctl {} --restore` with that file, or delete {} to go on without the rest",
                record.command(),
                layout.shown(RESTORE_PROGRESS)
            ),
        })
    }
}
