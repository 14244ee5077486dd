//! Whether two copies of a program may run at once, and the settings of the plan that depend on that.
//!
//! The `VOLUME` lines of an image also prevent an overlap. They are known only once a release is loaded.

use flux_plan::Settings;
use flux_records::supervision::Profile;
use flux_session::CliError;

use super::flags::{Port, Run};
use super::mounts::shared_volumes;

impl Run {
    /// Returns whether two copies would use the same files, so that the old one stops first even without `--stop-first`.
    pub fn implies_stop_first(&self) -> bool {
        *self.implied_stop_first.get_or_init(|| {
            !self.has_fixed_port() && (self.expects_data() || !shared_volumes(self).is_empty())
        })
    }

    /// Returns whether the old copy stops before the one that replaces it starts.
    pub fn stops_first(&self) -> bool {
        self.stop_first || self.implies_stop_first()
    }

    /// Returns whether a new copy starts while the one that it replaces still runs.
    pub fn overlaps(&self) -> bool {
        self.is_replaceable() && !self.stops_first()
    }

    /// Fails if several of `--copies` would write to one volume, unless they already do with the `present` flags.
    pub fn require_separate_volumes(&self, present: Option<&Run>) -> Result<(), CliError> {
        let shared = |flags: &Run| if flags.copies > 1 { shared_volumes(flags) } else { Vec::new() };
        let already = present.map(shared).unwrap_or_default();
        match shared(self).into_iter().find(|volume| !already.contains(volume)) {
            Some(volume) => Err(CliError::Usage {
                what: format!("the {} copies would all write to {volume}", self.copies),
                hint: "if the program allows that, give --overlap; if it only reads there, add `:ro`"
                    .to_owned(),
            }),
            None => Ok(()),
        }
    }

    /// Returns what the plan depends on. `last_version` stands in for `--version`.
    pub(crate) fn settings(&self, last_version: &str, installed: bool) -> Settings {
        let profile = Profile {
            version: self.first_version(last_version).to_owned(),
            copies: self.copies,
            fixed: !self.follow,
            installed,
            worker: self.is_worker(),
            image: self.image.is_some(),
            before_deploy: self.before_deploy.is_some(),
            stop_first: self.stops_first(),
            job: self.is_job(),
        };
        Settings {
            profile,
            restarts: self.restarts(),
            has_fixed_port: self.has_fixed_port(),
            hang_policy: self.hang_policy(),
        }
    }

    fn has_fixed_port(&self) -> bool {
        !matches!(self.port(), Some(Port::Auto | Port::None))
    }
}
