//! A service under the unit `flux-run@NAME`.
//!
//! | Module | Job |
//! |---|---|
//! | `install`, `describe`, `uninstall`, `exec` | The commands |
//! | `definition`, `dry_run` | The command that its files stand for, and how another differs from that |
//! | `install_flags`, `run_flags`, `routes` | The flags of `install`, those that it passes to `run`, and the routes among them |
//! | `files`, `versions` | The files that a command stands for, and the settings that earlier versions keep |
//! | `upkeep` | Its part in `upgrade`, `reset` and `hosts address` |
//! | `restore` | Installing it again from a backup |
//! | `ports` | Its fixed port, for the firewall |
//! | `prepare` | What its supervisor needs root for |
//! | `restart`, `hold` | Its part of `upgrade` |
//! | `unit`, `hints` | Applying its files, and explaining a failed start |
//! | `nat`, `volumes`, `findings` | Its address, its containers' data, and what `doctor` says about both |
//! | `tokens`, `variables`, `comparison` | Its secrets, and whether they are those of the other hosts and of the original |
//! | `sandbox`, `account`, `writable`, `acl` | Its user, and what that may use |

mod account;
mod acl;
mod comparison;
mod definition;
pub(super) mod describe;
mod dry_run;
pub(super) mod exec;
mod files;
pub(super) mod findings;
mod hints;
pub(super) mod install;
mod install_flags;
mod nat;
pub(super) mod ports;
pub(super) mod prepare;
pub(super) mod restart;
pub(super) mod restore;
mod routes;
mod run_flags;
mod sandbox;
mod tokens;
mod trial;
pub(super) mod uninstall;
mod unit;
pub(super) mod upkeep;
mod variables;
pub(super) mod versions;
mod volumes;
mod writable;

use flux_session::flags::instance::InstanceFlags;
use flux_session::host::layout::{self, Layout};
use flux_session::output::{line, table};
use flux_session::{CliError, Session};
use flux_supervisor::UnitStatus;
use serde_json::json;

use super::config::lines::recorded_address;
use super::config::record::{Record, SERVICES, is_name};
use super::servers::checks;
use super::system::unit_syntax::assignments;
use super::system::units;

/// The UID of the unprivileged account `nobody`, which is also the GID of its group.
pub(crate) const NOBODY: u32 = 65_534;

/// The longest name of a service. It is part of the names of files and of a unit.
const NAME_BYTES_MAX: usize = 200;

/// The names of one service's files and unit.
struct Service<'a> {
    layout: &'a Layout,
    name: &'a str,
    unit: String,
    env: String,
    token: String,
    /// Exists while the running unit may be older than its files. It holds the verb that applies them.
    marker: String,
    /// The copy of `--env` and `--env-file`.
    variables: String,
    /// The directory of the unit's drop-ins.
    drop_ins: String,
    /// The state directory.
    state: String,
}

impl<'a> Service<'a> {
    fn new(layout: &'a Layout, name: &'a str) -> Result<Service<'a>, CliError> {
        if !is_name(name) || name.len() > NAME_BYTES_MAX {
            let hint = "use up to 200 letters, digits, '.', '_' and '-', and start with a letter or digit"
                .to_owned();
            return Err(CliError::Usage { what: format!("{name:?} cannot be the name of a unit"), hint });
        }
        checks::system(layout)?;
        let [env, token, marker] =
            ["env", "token", "pending"].map(|ending| format!("{}/{name}.{ending}", layout::SERVICES));
        let unit = format!("flux-run@{name}.service");
        Ok(Service {
            layout,
            name,
            variables: format!("{}/{name}.env", layout::VARIABLES),
            drop_ins: format!("{}/{unit}.d", layout::UNITS),
            state: format!("{}/{name}", layout::SERVICE_STATE),
            unit,
            env,
            token,
            marker,
        })
    }

    /// Makes the session act as this host, which must have the role for services.
    fn connect(&self, session: &mut Session<'_>) -> Result<(), CliError> {
        let record = Record::complete(self.layout)?;
        if !record.has(SERVICES) {
            return Err(CliError::Refused {
                what: format!("this host lacks the role services: it joined as {}", record.roles.join(", ")),
                hint: "use another host, or remove this one and join with another invitation".to_owned(),
            });
        }
        self.layout.connect(session, &self.layout.endpoints()?)
    }

    /// Returns a property of the unit. It is empty below `--root`.
    async fn property(&self, name: &str) -> String {
        match self.layout.is_system {
            true => units::query("systemctl", &["show", "--value", "--property", name, &self.unit]).await,
            false => String::new(),
        }
    }

    async fn status(&self) -> UnitStatus {
        UnitStatus::parse(&self.property("StatusText").await)
    }

    /// Returns the flags in the service's file.
    fn flags(&self) -> Option<Box<flux_supervisor::Run>> {
        self.read_flags().ok()?
    }

    fn read_flags(&self) -> Result<Option<Box<flux_supervisor::Run>>, CliError> {
        let Some(text) = self.layout.read(&self.env)? else { return Ok(None) };
        let variables = assignments(&text).into_iter().map(|it| (it.name, it.value)).collect();
        run_flags::of_unit(self.name, &variables).map(|run| Some(Box::new(run)))
    }

    /// Returns the name under which the installed service reports.
    async fn host(&self) -> Option<String> {
        self.host_for(&self.flags()?.instance).await
    }

    /// Returns the name under which the unit reports with these flags.
    async fn host_for(&self, flags: &InstanceFlags) -> Option<String> {
        match recorded_address(self.layout) {
            Some(address) if flags.host.is_none() && flags.url.is_none() => Some(address.to_string()),
            _ => flux_supervisor::host_name(flags, &self.layout.endpoints().ok()?).await,
        }
    }

    fn print(&self, session: &mut Session<'_>, state: &str) -> Result<(), CliError> {
        if session.output.json {
            let (env, token) = (self.layout.shown(&self.env), self.layout.shown(&self.token));
            return session.print(&line(&json!({
                "service": self.name,
                "unit": self.unit,
                "state": state,
                "env_file": env,
                "token_file": token,
            })));
        }
        session.print(&table(
            &["SERVICE", "UNIT", "STATE"],
            vec![vec![self.name.to_owned(), self.unit.clone(), state.to_owned()]],
        ))
    }
}

/// Runs `step` until the user interrupts the command.
async fn interruptible<T>(
    session: &Session<'_>,
    step: impl Future<Output = Result<T, CliError>>,
) -> Result<T, CliError> {
    session.stop.run_until_cancelled(step).await.unwrap_or(Err(CliError::Interrupted))
}
