//! The user of a service. systemd's dynamic users are not in `/etc/passwd`, where programs and databases look for a name,
//! and their ids can change. So `install` creates a system user of the same name, which systemd then uses.

use std::fs;
use std::os::unix::fs::MetadataExt;

use flux_session::CliError;
use flux_session::host::secret;
use nix::unistd::{Gid, Pid, Uid, User};

use super::NOBODY;
use super::Service;
use crate::system::units;

/// The running main process of a unit.
pub(super) struct Supervisor {
    pub pid: Pid,
    pub user: Uid,
    pub group: Gid,
    pub groups: Vec<Gid>,
}

impl Supervisor {
    pub fn has_dynamic_user(&self) -> bool {
        fs::exists(format!("/run/systemd/dynamic-uid/{}", self.user)).unwrap_or(false)
    }
}

impl Service<'_> {
    pub(super) async fn supervisor(&self) -> Option<Supervisor> {
        let pid = Pid::from_raw(self.property("MainPID").await.parse().ok()?);
        let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        let field =
            |name: &str| status.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default().trim();
        let ids = |name: &str| {
            field(name).split_whitespace().filter_map(|id| id.parse().ok()).collect::<Vec<u32>>()
        };
        // Under another name, it is still systemd's helper, and may be root.
        (field("Name:") == "registryctl").then_some(Supervisor {
            pid,
            user: Uid::from_raw(*ids("Uid:").first()?),
            group: Gid::from_raw(*ids("Gid:").first()?),
            groups: ids("Groups:").into_iter().map(Gid::from_raw).collect(),
        })
    }

    /// Returns the name of the unit's user, after all drop-ins.
    pub(super) async fn user_name(&self) -> Result<String, CliError> {
        match units::query("systemctl", &["show", "--property=User", &self.unit]).await.strip_prefix("User=")
        {
            Some("") => Ok("root".to_owned()),
            Some(name) => Ok(name.to_owned()),
            None => Err(CliError::Other(format!(
                "systemctl does not show the user of {}; repeat the command",
                self.unit
            ))),
        }
    }

    /// Returns the name of the service's own user if the unit must leave `DynamicUser=`. From version 257, systemd mounts such
    /// a unit's state directory with `noexec` and gives it to `nobody`. The name is the one that flux-user-generator chooses.
    pub(super) async fn user_to_declare(&self) -> Option<String> {
        let version = match self.layout.is_system {
            true => units::query("systemctl", &["show", "--value", "--property=Version"]).await,
            false => return None,
        };
        let major: u32 =
            version.split(|c: char| !c.is_ascii_digit()).find(|it| !it.is_empty())?.parse().ok()?;
        (major >= 257).then(|| match self.name.len() > 22 || self.name.contains('.') {
            true => format!("flux-run_{:.22}", secret::hash(self.name)),
            false => format!("flux-run-{}", self.name),
        })
    }

    /// Returns whether systemd has given the state directory to `nobody`, and would keep mounting it with other ids.
    pub(super) fn has_mapped_state(&self) -> bool {
        fs::metadata(self.layout.path(&self.state)).is_ok_and(|it| it.uid() == NOBODY)
    }

    /// Returns the user `name`, and creates it if necessary. The unit must not be running with a dynamic user.
    pub(super) async fn account(&self, name: &str) -> Result<User, CliError> {
        if find_user(name).is_none() {
            let line = format!("u {name} - \"flux service\" {}", self.layout.shown(&self.state));
            units::query("systemd-sysusers", &["--inline", &line]).await;
        }
        find_user(name).ok_or_else(|| CliError::Refused {
            what: format!("systemd-sysusers did not create the user {name}"),
            hint: format!("run `useradd --system --user-group {name}`, or give --user"),
        })
    }
}

/// Looks up a name or a number.
pub(super) fn find_user(name: &str) -> Option<User> {
    name.parse().map_or_else(|_| User::from_name(name), |id| User::from_uid(Uid::from_raw(id))).ok().flatten()
}
