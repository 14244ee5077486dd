//! Chooses the variables with which an installed service starts, while an edit of them has not served.
//!
//! The file `SERVICE.variables` then has the edited variables and the ones that last served. Either may be wrong: the edit
//! may have a typing error, and the earlier password may have been withdrawn. A start prefers the likelier ones, and tries
//! the others if it keeps failing.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use flux_input::output::Replacement;
use flux_session::Session;
use serde::{Deserialize, Serialize};

use crate::settings::launch::Launch;
use crate::settings::variables::{References, Variables};
use crate::state::files;

/// One in this many attempts has the less likely variables. A start may also fail for another reason, such as a database
/// that is still booting.
const ATTEMPTS_PER_ROUND: u32 = 3;

type Pairs = BTreeMap<String, String>;

/// It does not implement `Debug`, because it holds secrets.
#[derive(Serialize, Deserialize)]
struct Trial {
    /// `None` if the edited file was invalid.
    tried: Option<Pairs>,
    served: Pairs,
    /// Those of `served`.
    #[serde(default)]
    references: References,
    /// Whether the edit was tried with another version or image, which is then the likelier cause of the failure.
    #[serde(default)]
    had_new_code: bool,
}

/// Returns the variables of a start, from those that were `read`.
pub(crate) fn choose(
    session: &Session<'_>,
    launch: &Launch,
    read: Result<Variables, String>,
    failed_starts: u32,
) -> Result<Variables, String> {
    let Some(trial) = stored(launch) else { return read };
    let present = read.as_ref().ok().map(pairs);
    if present.as_ref() == Some(&trial.served) {
        // The edit was undone.
        end_trial(launch);
    }
    let is_other_turn = (failed_starts + 1).is_multiple_of(ATTEMPTS_PER_ROUND);
    let tries_edit = if trial.had_new_code { !is_other_turn } else { is_other_turn };
    if trial.tried != present || read.is_ok() && tries_edit {
        return read;
    }
    session.log(
        "warning: using the variables that have last served, because the edited ones have failed; `registryctl restart` \
         tries those again",
    );
    Ok(Variables::stored(trial.served, &trial.references))
}

/// Records the variables that a new release is about to try. `None` stands for an invalid file.
pub(crate) fn note_trial(
    session: &Session<'_>,
    launch: &Launch,
    tried: Option<&Variables>,
    served: &Variables,
    had_new_code: bool,
) {
    let Some(path) = path(launch) else { return };
    let mut trial = Trial {
        tried: tried.map(pairs),
        served: pairs(served),
        references: served.references(),
        had_new_code,
    };
    if trial.tried.as_ref() == Some(&trial.served) {
        return end_trial(launch);
    }
    // An edit that has failed by itself stays the likelier cause.
    trial.had_new_code &=
        stored(launch).is_none_or(|earlier| earlier.tried != trial.tried || earlier.had_new_code);
    let text = serde_json::to_vec(&trial).expect("its keys are strings");
    if let Err(error) = Replacement::prepare(&path, 0o600).and_then(|file| file.commit(&text)) {
        session.log(&format!("warning: cannot write {}: {error}", path.display()));
    }
}

/// Ends the trial, unless the variables that `serve` are the earlier ones.
pub(crate) fn note_serving(launch: &Launch, serve: &Variables) {
    if stored(launch).is_some_and(|trial| trial.served != pairs(serve)) {
        end_trial(launch);
    }
}

fn end_trial(launch: &Launch) {
    if let Some(path) = path(launch) {
        let _ = fs::remove_file(path); // the next release tries again
    }
}

/// The variables of a `run` that is not installed may be meant to stay off the disk.
fn path(launch: &Launch) -> Option<PathBuf> {
    files::path(launch, "variables").filter(|_| launch.is_installed())
}

fn stored(launch: &Launch) -> Option<Trial> {
    serde_json::from_slice(&fs::read(path(launch)?).ok()?).ok()
}

fn pairs(variables: &Variables) -> Pairs {
    variables.pairs().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}
