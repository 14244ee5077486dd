//! Keeps an installed service from starting with variables that have failed their trial.
//!
//! While edited variables have not served, the file `SERVICE.variables` has them and the ones that last did. A start that finds
//! the same edit uses the latter, as the running copies have done.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use flux_input::output::Replacement;
use flux_plan::Cause;
use flux_session::Session;
use flux_session::files::dotenv::Variable;
use serde::{Deserialize, Serialize};

use super::launch::Launch;
use super::memory;
use super::variables::Variables;

type Pairs = BTreeMap<String, String>;

/// It does not implement `Debug`, because it holds secrets.
#[derive(Serialize, Deserialize)]
struct Trial {
    /// `None` if the edited file was invalid.
    tried: Option<Pairs>,
    served: Pairs,
}

/// Returns the variables of a release, from those that were `read` and those of the `serving` release.
pub(super) fn choose(
    session: &Session<'_>,
    launch: &Launch,
    cause: Cause,
    read: Result<Variables, String>,
    serving: Option<&Variables>,
) -> Result<Variables, String> {
    let Some(path) = path(launch) else { return read };
    let tried = read.as_ref().ok().map(pairs);
    if stored(launch).is_some_and(|trial| Some(trial.served) == tried) {
        let _ = fs::remove_file(&path); // the edit was undone, and the next release tries again
    }
    if cause == Cause::Start {
        let Some(trial) = stored(launch).filter(|trial| trial.tried == tried) else { return read };
        session.log(
            "warning: using the variables that have last served, because the edited ones have failed; `registryctl restart` \
             tries those again",
        );
        let mut served = Variables::default();
        served.extend(trial.served.into_iter().map(|(name, value)| Variable {
            name,
            value,
            ..Variable::default()
        }));
        return Ok(served);
    }
    if let Some(served) = serving.map(pairs).filter(|served| Some(served) != tried.as_ref()) {
        let text = serde_json::to_vec(&Trial { tried, served }).expect("its keys are strings");
        if let Err(error) = Replacement::prepare(&path, 0o600).and_then(|file| file.commit(&text)) {
            session.log(&format!("warning: cannot write {}: {error}", path.display()));
        }
    }
    read
}

/// Ends the trial, unless the variables that `serve` are the earlier ones.
pub(super) fn note_serving(launch: &Launch, serve: &Variables) {
    if let Some(path) = path(launch)
        && stored(launch).is_some_and(|trial| trial.served != pairs(serve))
    {
        let _ = fs::remove_file(path); // the next release tries again
    }
}

/// The variables of a `run` that is not installed may be meant to stay off the disk.
fn path(launch: &Launch) -> Option<PathBuf> {
    memory::path(launch, "variables").filter(|_| launch.is_installed())
}

fn stored(launch: &Launch) -> Option<Trial> {
    serde_json::from_slice(&fs::read(path(launch)?).ok()?).ok()
}

fn pairs(variables: &Variables) -> Pairs {
    variables.pairs().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}
