//! `--user`, `--writable` and `--memory`. They become drop-ins of the unit, or with `--image`, flags of the engine.

use std::path::{Path, PathBuf};

use clap::Args;
use flux_input::size;
use flux_session::{CliError, Session};
use flux_supervisor::Words;
use nix::unistd::{Group, User};

use super::account::find_user;
use super::acl::Subject;
use super::writable::Writable;
use crate::config::service_files::IMAGE_DROP_IN;
use crate::installed::Flag;

/// The least `--memory`. A smaller one lacks its unit, or leaves no room beside the supervisor.
const MEMORY_BYTES_MIN: u64 = 16 << 20;

/// The package's group by which a container writes to its volumes, whichever user its image has.
pub(super) const VOLUME_GROUP: &str = "flux-volumes";

/// The drop-ins that `install` writes. Only the limit of memory changes without a restart.
pub(super) const DROP_INS: [&str; 3] = ["10-image.conf", SANDBOX_DROP_IN, MEMORY_DROP_IN];
pub(super) const SANDBOX_DROP_IN: &str = "10-sandbox.conf";
pub(super) const MEMORY_DROP_IN: &str = "10-memory.conf";

/// The sandbox that `DynamicUser=` implies, without `RemoveIPC=`, which would harm the user's other programs.
const OTHER_USER: &str = "DynamicUser=no
Environment=HOME=%S/flux-run/%i
NoNewPrivileges=yes
PrivateTmp=yes
ProtectHome=read-only
ProtectProc=invisible
ProtectSystem=strict
RestrictSUIDSGID=yes
";

#[derive(Debug, Args)]
pub(super) struct SandboxFlags {
    /// Run the program as this existing user [default: a new user for this service, or the image's].
    #[arg(long, value_parser = user_name)]
    user: Option<String>,
    /// A directory in which the program may write. It is created if it is missing. May be repeated.
    #[arg(long, value_name = "PATH")]
    writable: Vec<PathBuf>,
    /// The memory limit of the service on this host, which both versions share during a deploy. With --image, it is
    /// the limit of each container.
    #[arg(long, value_name = "SIZE", value_parser = memory)]
    memory: Option<u64>,
}

impl SandboxFlags {
    /// Returns the words that all hosts of the service should have in common.
    pub fn common_words(&self) -> Vec<String> {
        let writable = self.writable.iter().map(|path| format!("--writable={}", path.display()));
        self.user.iter().map(|name| format!("--user={name}")).chain(writable).collect()
    }

    /// Returns the flags as they were given.
    pub fn pairs(&self) -> Vec<Flag> {
        let user = self.user.iter().map(|name| ("user", name.clone()));
        let writable = self.writable.iter().map(|path| {
            (
                "writable",
                if path.is_absolute() { path.clone() } else { std::path::absolute(path).unwrap_or_default() }
                    .display()
                    .to_string(),
            )
        });
        let memory = self.memory.map(|bytes| ("memory", memory_text(bytes)));
        user.chain(writable).chain(memory).map(|(flag, value)| (flag.to_owned(), Some(value))).collect()
    }

    pub fn relative_path(&self) -> Option<&str> {
        self.writable.iter().find(|path| path.is_relative())?.to_str()
    }
}

pub(super) struct Sandbox<'a> {
    flags: &'a SandboxFlags,
    has_image: bool,
    pub writable: Vec<Writable>,
    /// `None` for a user that only the image has, and below `--root`.
    user: Option<User>,
    volume_group: Option<u32>,
    /// The service's own user, if the drop-in must name it.
    pub own_user: Option<String>,
}

impl<'a> Sandbox<'a> {
    /// `state` is the service's own directory.
    pub fn new(
        flags: &'a SandboxFlags,
        state: &Path,
        has_image: bool,
        is_system: bool,
    ) -> Result<Sandbox<'a>, CliError> {
        let user = flags.user.as_deref().filter(|_| is_system).and_then(find_user);
        if let Some(name) = flags.user.as_ref().filter(|_| user.is_none() && is_system && !has_image) {
            let hint =
                "create it, or leave out --user, so that the service gets a user of its own".to_owned();
            return Err(CliError::Usage { what: format!("the user {name} does not exist"), hint });
        }
        let mut writable: Vec<_> =
            flags.writable.iter().map(|path| Writable::new(path, state)).collect::<Result<_, _>>()?;
        writable.retain(|path| has_image || !path.base.starts_with(state));
        if has_image && writable.iter().any(Writable::has_version) {
            let hint =
                "a container can write to its own files; name a directory that all versions share".to_owned();
            return Err(CliError::Usage {
                what: "--writable cannot have `{version}` with --image".to_owned(),
                hint,
            });
        }
        let group = || {
            Group::from_name(VOLUME_GROUP).ok().flatten().map(|it| it.gid.as_raw()).ok_or_else(|| {
                CliError::Refused {
                    what: format!("the group {VOLUME_GROUP} does not exist"),
                    hint: "install the package, or run `systemd-sysusers flux.conf`".to_owned(),
                }
            })
        };
        let volume_group = (has_image && is_system && !writable.is_empty()).then(group).transpose()?;
        Ok(Sandbox { flags, has_image, writable, user, volume_group, own_user: None })
    }

    /// Returns the texts of the [`DROP_INS`].
    pub fn drop_ins(&self) -> [Option<String>; 3] {
        if self.has_image {
            return [Some(IMAGE_DROP_IN.to_owned()), None, None];
        }
        let own = || self.own_user.as_ref().map(|name| format!("User={name}\n{OTHER_USER}RemoveIPC=yes\n"));
        let user = self.flags.user.as_ref().map(|name| format!("User={name}\n{OTHER_USER}")).or_else(own);
        let access = user.into_iter().chain(self.writable.iter().map(Writable::setting)).collect();
        // With swap, a program that leaks would become slow instead of being restarted.
        let memory = self.flags.memory.map(|bytes| format!("MemoryMax={bytes}\nMemorySwapMax=0\n"));
        let file = |lines: String| {
            (!lines.is_empty()).then(|| format!("# Written by `registryctl install`.\n[Service]\n{lines}"))
        };
        [None, file(access), memory.and_then(file)]
    }

    /// Returns the flags to add to the engine's `given` ones. Fails if those have other values.
    pub fn engine_flags(&self, given: &Words) -> Result<Vec<String>, CliError> {
        let mut added: Vec<String> =
            self.volume_group.map(|id| format!("--group-add={id}")).into_iter().collect();
        let mut add = |flag: &str, agrees: Option<bool>, word: String| {
            added.extend(agrees.is_none().then_some(word));
            let what = format!("{flag} conflicts with the engine's flag after `--`");
            if agrees == Some(false) {
                Err(CliError::Usage { what, hint: "remove one".to_owned() })
            } else {
                Ok(())
            }
        };
        if let Some(name) = &self.flags.user {
            let ids = self.user.as_ref().map_or(name.clone(), |user| format!("{}:{}", user.uid, user.gid));
            add(
                "--user",
                given.value(&["--user", "-u"]).map(|it| it == name || it == ids),
                format!("--user={ids}"),
            )?;
        }
        if let Some(bytes) = self.flags.memory {
            // The engines take MB for MiB.
            let is_same = |text: &str| {
                [text, text.trim_end_matches(['b', 'B'])].iter().any(|it| size::parse(it) == Ok(bytes))
            };
            add("--memory", given.value(&["--memory", "-m"]).map(is_same), format!("--memory={bytes}"))?;
            // The value includes the memory, so this allows no swap.
            add("--memory", given.value(&["--memory-swap"]).map(|_| true), format!("--memory-swap={bytes}"))?;
        }
        for path in self.writable.iter().map(|path| path.base.as_path()) {
            let mut volumes =
                given.values(&["--volume", "-v"]).map(|it| it.split(':').map(Path::new).collect::<Vec<_>>());
            let rival = volumes.find(|parts| parts.get(1) == Some(&path));
            let agrees = rival.map(|parts| parts[0] == path && parts.get(2) != Some(&Path::new("ro")));
            add("--writable", agrees, format!("--volume={0}:{0}", path.display()))?;
        }
        Ok(added)
    }

    /// Gives the service access to its paths. `of_unit` is the user that systemd starts it as.
    pub fn grant(&self, session: &Session<'_>, of_unit: &User) -> Result<(), CliError> {
        let owner = self.user.as_ref().unwrap_or(of_unit);
        if owner.uid != of_unit.uid && !self.has_image {
            let what = format!("--user conflicts with User={} in a drop-in of the unit", of_unit.name);
            return Err(CliError::Refused {
                what,
                hint: "remove one; `systemctl cat` shows the drop-ins".to_owned(),
            });
        }
        let subject = self.volume_group.map_or(Subject::user(owner.uid.as_raw()), Subject::group);
        for path in &self.writable {
            path.grant(owner, subject, None)?
                .iter()
                .for_each(|text| session.log(&format!("warning: {text}")));
        }
        Ok(())
    }
}

/// Returns the flags that the text of the drop-ins stands for.
pub(super) fn flags_in(drop_ins: &str) -> Vec<Flag> {
    let value = |key: &str| drop_ins.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
    // Only the service's own user has that setting.
    let user = value("User").filter(|_| value("RemoveIPC").is_none()).map(str::to_owned);
    let writable = Writable::all_in(drop_ins).into_iter().map(PathBuf::from).collect();
    SandboxFlags { user, writable, memory: value("MemoryMax").and_then(|bytes| bytes.parse().ok()) }.pairs()
}

fn memory_text(bytes: u64) -> String {
    match [(30, "GiB"), (20, "MiB")].into_iter().find(|(bits, _)| bytes.trailing_zeros() >= *bits) {
        Some((bits, unit)) => format!("{}{unit}", bytes >> bits),
        None => bytes.to_string(),
    }
}

fn user_name(text: &str) -> Result<String, &'static str> {
    let is_plain = text.starts_with(|c| c != '-')
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "_-.@:".contains(c));
    is_plain.then(|| text.to_owned()).ok_or("expected a user's name or id, such as www-data")
}

fn memory(text: &str) -> Result<u64, String> {
    match size::parse(text).map_err(|error| error.to_string())? {
        bytes @ MEMORY_BYTES_MIN.. => Ok(bytes),
        _ => Err("expected at least 16MiB, with a unit, such as 512MiB or 2GiB".to_owned()),
    }
}
