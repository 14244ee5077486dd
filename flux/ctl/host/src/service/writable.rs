//! The paths of `--writable`: which are allowed, and how the service gets access to them.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Component, Path, PathBuf};

use flux_session::CliError;
use nix::unistd::User;

use super::acl::{self, Subject, pin, pinned_name};

/// Access to these, or to anything in them, would give a service the host or another service's data.
const CLOSED: &str = "/bin /boot /dev /etc/flux /etc/systemd /lib /proc /run/credentials /run/systemd /sbin /sys /usr/bin /usr/lib \
    /usr/local/bin /usr/sbin /var/lib/flux-balancer /var/lib/flux-registry /var/lib/flux-run /var/lib/private";

/// These hold the files of many users and programs. A directory in them is allowed.
const SHARED: &str = "/home /root /tmp /usr/share /var/cache /var/log /var/spool /var/tmp";

/// Starts a line of the drop-in that keeps a path with `{version}` for later releases. systemd ignores it.
const VERSIONED_KEY: &str = "X-WritableInRelease=";

/// An absolute path.
pub(super) struct Writable {
    /// The part before any `{version}`, as it was given.
    pub base: PathBuf,
    /// The same without links.
    real: PathBuf,
    /// Empty, or starts with the name that has `{version}`.
    versioned: PathBuf,
}

impl Writable {
    /// `state` is the service's own directory.
    pub fn new(given: &Path, state: &Path) -> Result<Writable, CliError> {
        let invalid = |flaw: &str, hint: &str| CliError::Usage {
            what: format!("cannot use --writable {}: {flaw}", given.display()),
            hint: hint.to_owned(),
        };
        let path = std::path::absolute(given)
            .map_err(|error| invalid(&error.to_string(), "give an absolute path"))?;
        if path.to_str().is_none_or(|text| text.contains(|c: char| c.is_control() || ":\"\\".contains(c))) {
            return Err(invalid(
                "it has a colon, a quote, a backslash or an unprintable character",
                "give one plain path in each flag",
            ));
        }
        if path.components().any(|part| part == Component::ParentDir) {
            return Err(invalid("it has `..`", "give an absolute path without it"));
        }
        let is_plain = |part: &Component<'_>| !part.as_os_str().to_string_lossy().contains("{version}");
        let base: PathBuf = path.components().take_while(is_plain).collect();
        let versioned = path.components().skip_while(is_plain).collect();
        let real = match base.starts_with(state) {
            true => return Ok(Writable { real: base.clone(), base, versioned }),
            false => resolve(&base)
                .ok_or_else(|| invalid("it has a link that root does not own", "give the link's target"))?,
        };
        if CLOSED.split(' ').any(|it| real.starts_with(it))
            || CLOSED.split(' ').chain(SHARED.split(' ')).any(|it| Path::new(it).starts_with(&real))
        {
            return Err(invalid(
                "it holds files of the system or of other services",
                "name a directory such as /srv/NAME/data",
            ));
        }
        Ok(Writable { base, real, versioned })
    }

    pub fn has_version(&self) -> bool {
        !self.versioned.as_os_str().is_empty()
    }

    /// Returns the unit's lines that open the path. A missing one does not keep the unit from starting.
    pub fn setting(&self) -> String {
        // The unit has its own /tmp and /var/tmp.
        let is_hidden = self.real.starts_with("/tmp") || self.real.starts_with("/var/tmp");
        let key = if is_hidden { "BindPaths" } else { "ReadWritePaths" };
        let line = format!("{key}=\"-{}\"\n", self.real.to_string_lossy().replace('%', "%%"));
        match self.has_version() {
            true => format!("{line}{VERSIONED_KEY}{}\n", self.real.join(&self.versioned).display()),
            false => line,
        }
    }

    /// Returns all paths in the text of a drop-in, as `--writable` takes them.
    pub fn all_in(drop_in: &str) -> Vec<String> {
        let mut paths = Vec::new();
        for line in drop_in.lines() {
            if let Some(versioned) = line.strip_prefix(VERSIONED_KEY) {
                // The previous line has the directory of all releases.
                paths.pop();
                paths.push(versioned.to_owned());
            } else if let Some(("BindPaths" | "ReadWritePaths", path)) = line.split_once("=\"-") {
                paths.push(path.trim_end_matches('"').replace("%%", "%"));
            }
        }
        paths
    }

    /// Returns the paths with `{version}` in the text of a drop-in.
    pub fn versioned_in(drop_in: &str) -> Vec<&Path> {
        drop_in.lines().filter_map(|line| line.strip_prefix(VERSIONED_KEY)).map(Path::new).collect()
    }

    /// Creates the missing directories for `owner`, and gives `subject` access, in all releases or `only` in one. Returns
    /// warnings. It blocks for as long as the tree takes.
    pub fn grant(&self, owner: &User, subject: Subject, only: Option<&str>) -> Result<Vec<String>, CliError> {
        let mut warnings = Vec::new();
        for path in self.paths(only) {
            let (shown, name) = (path.display(), &owner.name);
            let file = open(&path, owner)
                .map_err(|error| CliError::Other(format!("cannot create {shown}: {error}")))?;
            if let Err(error) = acl::grant(&file, subject, 0) {
                warnings.push(format!(
                    "cannot set an ACL in {shown}: {error}; check that the service's user may write there"
                ));
            }
            let is_shut = |it: fs::Metadata| {
                it.mode() & 0o011 == 0 && it.uid() != owner.uid.as_raw() && !owner.uid.is_root()
            };
            if let Some(shut) = path.ancestors().skip(1).find(|it| it.metadata().is_ok_and(is_shut)) {
                warnings.push(format!(
                    "{name} cannot reach {shown}, because it may not enter {}",
                    shut.display()
                ));
            }
        }
        Ok(warnings)
    }

    /// Returns the path in each release that is on this host, or `only` in one of them.
    fn paths(&self, only: Option<&str>) -> Vec<PathBuf> {
        let pattern = self.versioned.to_string_lossy();
        let Some((before, after)) = pattern.split('/').next().and_then(|first| first.split_once("{version}"))
        else {
            return vec![self.real.clone()];
        };
        let of_release = |entry: fs::DirEntry| {
            let name = entry
                .file_name()
                .into_string()
                .ok()
                .filter(|_| entry.file_type().is_ok_and(|it| it.is_dir()))?;
            let version = name.strip_prefix(before)?.strip_suffix(after)?;
            // A part of a name may be `..`.
            let is_wanted =
                flux_client::check_version(version).is_ok() && only.is_none_or(|it| it == version);
            is_wanted.then(|| self.real.join(pattern.replace("{version}", version)))
        };
        fs::read_dir(&self.real).into_iter().flatten().flatten().filter_map(of_release).collect()
    }
}

/// Follows the links in the part of `path` that exists. Returns `None` if a service could have made one.
fn resolve(path: &Path) -> Option<PathBuf> {
    path.components().try_fold(PathBuf::new(), |real, part| {
        let next = real.join(part);
        match next.symlink_metadata() {
            Ok(found) if found.is_symlink() => next.canonicalize().ok().filter(|_| found.uid() == 0),
            _ => Some(next),
        }
    })
}

/// Opens `path` without following a link, and creates what is missing.
fn open(path: &Path, owner: &User) -> io::Result<File> {
    let (mut file, mut parts) = (pin(Path::new("/"))?, path.components().skip(1).peekable());
    while let Some(part) = parts.next() {
        let next = Path::new(&pinned_name(&file)).join(part);
        let is_new = next.symlink_metadata().is_err();
        if is_new {
            fs::create_dir(&next)?;
        }
        file = pin(&next)?;
        let is_last = parts.peek().is_none();
        if is_new {
            fs::set_permissions(
                pinned_name(&file),
                Permissions::from_mode(if is_last { 0o750 } else { 0o755 }),
            )?;
        }
        if is_new && is_last {
            chown(pinned_name(&file), Some(owner.uid.as_raw()), Some(owner.gid.as_raw()))?;
        }
    }
    Ok(file)
}
