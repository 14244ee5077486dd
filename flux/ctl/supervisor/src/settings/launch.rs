//! What each copy of the program is started from. Names are looked up anew for each copy.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::{fs, io};

use flux_client::check_version;
use flux_input::file::{self, Streams};
use flux_session::CliError;
use flux_session::registry::digests;
use nix::unistd::Pid;

use crate::parse_run;
use crate::settings::flags::Run;
use crate::system::processes::Process;

pub(crate) type Environment = BTreeMap<String, String>;

/// The first and the latest environment of the unit, shared by a launch and its clones.
#[derive(Clone, Default)]
pub(crate) struct Edits(pub Rc<RefCell<Option<(Environment, Environment)>>>);

/// The variable that tells a followed program or a container its version.
pub(crate) const VERSION_VARIABLE: &str = "FLUX_VERSION";

/// The unit's variable with a [`KeptLaunch`] for each version that has settings of its own, as a JSON object.
pub const KEPT_VARIABLE: &str = "FLUX_KEPT_VERSIONS";

/// What one version runs with instead of the supervisor's own command line.
#[derive(serde::Serialize, serde::Deserialize)]
pub struct KeptLaunch {
    /// What follows `registryctl run`.
    pub arguments: Vec<String>,
    /// The value of [`digests::VARIABLE`].
    pub digests: Option<String>,
}

/// A command line of `run`, with the directory and the environment in which it was given.
#[derive(Clone)]
pub(crate) struct Launch {
    pub flags: Run,
    /// The words of a reload that `flags` come from. `None` stands for those of this process.
    pub arguments: Option<Vec<OsString>>,
    /// `None` if the directory has no name that this process can use.
    pub started_in: Option<PathBuf>,
    pub environment: Vec<(OsString, OsString)>,
    /// The id of the supervisor that starts this copy.
    pub supervisor_id: Option<String>,
    /// How the unit's variables have changed since systemd set `environment`.
    pub edits: Edits,
}

/// The process that has asked for a replacement.
pub(crate) struct Caller {
    /// Its working directory, without links.
    directory: PathBuf,
    /// Whether it is the `ExecReload=` of this process's systemd unit.
    is_of_unit: bool,
    /// Whether it has `$PWD`, as a shell's commands have.
    is_of_shell: bool,
}

impl Caller {
    /// Returns `None` if this process may not see the other.
    pub fn read(pid: Pid) -> Option<Caller> {
        let process = Process::read(pid)?;
        Some(Caller {
            directory: fs::read_link(format!("/proc/{pid}/cwd")).ok()?,
            is_of_unit: process.variable("MAINPID") == Some(std::process::id().to_string()),
            is_of_shell: process.variable("PWD").is_some(),
        })
    }
}

/// A [`Launch`] in a handover. Fields may only be added, with a default.
#[derive(serde::Serialize, serde::Deserialize)]
pub(crate) struct SavedLaunch {
    /// `None` stands for those of the process.
    pub arguments: Option<Vec<OsString>>,
    pub directory: Option<OsString>,
    pub environment: Vec<(OsString, OsString)>,
    pub edits: Option<(Environment, Environment)>,
}

impl Launch {
    /// Combines `flags` with the directory and the environment of this process.
    pub fn first(flags: Run) -> Launch {
        let environment = std::env::vars_os().collect();
        Launch {
            flags,
            arguments: None,
            started_in: working_directory(),
            environment,
            supervisor_id: None,
            edits: Edits::default(),
        }
    }

    pub fn save(&self) -> SavedLaunch {
        SavedLaunch {
            arguments: self.arguments.clone(),
            directory: self.started_in.clone().map(Into::into),
            environment: self.environment.clone(),
            edits: self.edits.0.borrow().clone(),
        }
    }

    /// Returns a saved launch with `{version}` in it. `own` has the flags of this process.
    pub fn restore(saved: &SavedLaunch, own: &Run) -> Result<Launch, CliError> {
        Ok(Launch {
            flags: saved.arguments.as_deref().map_or_else(|| Ok(own.clone()), parse_flags)?,
            arguments: saved.arguments.clone(),
            started_in: saved.directory.clone().map(Into::into),
            environment: saved.environment.clone(),
            supervisor_id: None,
            edits: Edits(Rc::new(RefCell::new(saved.edits.clone()))),
        })
    }

    /// Returns the launch of one of the copies of a supervisor. The label becomes a part of paths and commands, so it is
    /// checked here, whoever has checked it before.
    pub fn at(&self, version: &str, supervisor_id: &str) -> Result<Launch, CliError> {
        check_version(version).map_err(|flaw| CliError::Other(format!("invalid version: {flaw}")))?;
        let mut launch = Launch { supervisor_id: Some(supervisor_id.to_owned()), ..self.clone() };
        if let Some(KeptLaunch { arguments, digests }) = self.kept_for(version)? {
            let arguments = Vec::from_iter(arguments.into_iter().map(OsString::from));
            launch.flags = parse_flags(&arguments)?;
            launch.arguments = Some(arguments);
            launch.environment.retain(|(name, _)| name != digests::VARIABLE);
            launch.environment.extend(digests.map(|value| (digests::VARIABLE.into(), value.into())));
        }
        let flags = &mut launch.flags;
        version.clone_into(&mut flags.instance.version);
        flags.command.iter_mut().for_each(|word| *word = with_version(word, version));
        flags.directory = flags.directory.take().map(|name| with_version(name.as_os_str(), version).into());
        Ok(launch)
    }

    fn kept_for(&self, version: &str) -> Result<Option<KeptLaunch>, CliError> {
        let Some(json) = self.variable(KEPT_VARIABLE) else { return Ok(None) };
        let mut all: BTreeMap<String, KeptLaunch> = serde_json::from_slice(json.as_bytes())
            .map_err(|error| CliError::Other(format!("invalid {KEPT_VARIABLE}: {error}; repeat `apply`")))?;
        Ok(all.remove(version))
    }

    pub fn variable(&self, name: &str) -> Option<&OsStr> {
        self.environment.iter().find(|it| it.0 == name).map(|it| it.1.as_os_str())
    }

    /// Whether this is the unit of `install`.
    pub fn is_installed(&self) -> bool {
        self.variable("FLUX_INSTALLED").is_some_and(|value| value == "1")
    }

    /// Returns the launch for a replacement without new arguments. systemd and Docker resolve the links in a working
    /// directory before they start a process, so only a `caller` that they have started shows where these lead now.
    pub fn again(&self, caller: Option<Caller>) -> Launch {
        let mut next = self.clone();
        let (Some(caller), Some(current)) = (caller, &self.started_in) else { return next };
        let variable = |name: &str| self.variable(name).map(Path::new);
        let is_from_cd = variable("OLDPWD").is_some() && variable("PWD") == Some(current.as_path());
        let has_lost_links =
            !is_from_cd && fs::canonicalize(current).ok().is_none_or(|real| real == *current);
        // These are the working directories of a unit without `WorkingDirectory=`.
        let is_default = [Some(Path::new("/")), variable("HOME")].contains(&Some(caller.directory.as_path()));
        let is_next_release = !caller.is_of_shell && caller.directory.parent() == current.parent();
        if has_lost_links && !is_default && (caller.is_of_unit || is_next_release) {
            next.started_in = Some(caller.directory);
        }
        next
    }

    /// Returns the name of the program's working directory, or `None` to keep that of this process.
    pub fn directory(&self) -> Option<PathBuf> {
        match (&self.started_in, &self.flags.directory) {
            (Some(base), Some(directory)) => Some(base.join(directory)),
            (base, directory) => base.as_ref().or(directory.as_ref()).cloned(),
        }
    }

    /// Returns the directory for what must outlast the supervisor.
    pub fn state_directory(&self) -> Option<PathBuf> {
        let variable = |name| self.variable(name).filter(|value: &&OsStr| !value.is_empty());
        let of_unit = || std::env::split_paths(variable("STATE_DIRECTORY")?).next();
        let of_user = || match variable("XDG_STATE_HOME") {
            Some(base) => Some(Path::new(base).join("flux")),
            None => Some(Path::new(variable("HOME")?).join(".local/state/flux")),
        };
        self.flags.state_dir.clone().or_else(of_unit).or_else(of_user)
    }

    /// Fails if the command names a file that does not exist. It also looks into the `sh -c "exec PROGRAM"` of a unit.
    pub fn require_program(&self) -> Result<(), CliError> {
        let words: Vec<_> = self.flags.command.iter().map(|word| word.to_str().unwrap_or_default()).collect();
        let is_literal = |word: &&str| word.chars().all(|c| c.is_alphanumeric() || "/._-+@".contains(c));
        let program = match words[..] {
            ["/bin/sh", "-c", line] => {
                let word = line.strip_prefix("exec ").and_then(|rest| rest.split(' ').next());
                let quotes = ['\'', '"'];
                word.map(|it| it.strip_prefix(quotes).and_then(|it| it.strip_suffix(quotes)).unwrap_or(it))
                    .filter(is_literal)
            }
            _ => words.first().copied(),
        };
        match program.filter(|name| name.contains('/') && self.flags.image.is_none()) {
            Some(name) if !self.directory().unwrap_or_default().join(name).exists() => {
                Err(CliError::NotStarted {
                    what: format!(
                        "cannot start {name:?}, which does not exist; copy the release to this host"
                    ),
                    is_missing: true,
                })
            }
            _ => Ok(()),
        }
    }

    /// Checks the flags and the directory, and returns the version of the next copy.
    pub fn next_version(&self) -> Result<String, CliError> {
        self.flags.check()?;
        if let Some(directory) = self.directory().filter(|directory| !directory.is_dir()) {
            return Err(CliError::NotFound {
                what: format!("the working directory {} does not exist", directory.display()),
                hint: "create it, or name another one with --directory".to_owned(),
            });
        }
        match &self.flags.version_file {
            Some(file) => read_version(&self.directory().unwrap_or_default().join(file)),
            None => Ok(self.flags.instance.version.clone()),
        }
    }
}

/// Parses what follows `registryctl run`.
pub(crate) fn parse_flags(arguments: &[OsString]) -> Result<Run, CliError> {
    match parse_run(arguments) {
        Ok(flags) => Ok(flags),
        Err(error) => {
            let text = error.to_string();
            let words: Vec<_> = text.split("\n\n").next().unwrap_or_default().split_whitespace().collect();
            Err(CliError::Other(format!(
                "invalid arguments: {}",
                words.join(" ").trim_start_matches("error: ")
            )))
        }
    }
}

/// Replaces each `{version}` in `word`.
pub(crate) fn with_version(word: &OsStr, version: &str) -> OsString {
    let mut bytes = Vec::new();
    for chunk in word.as_bytes().utf8_chunks() {
        bytes.extend(chunk.valid().replace("{version}", version).bytes());
        bytes.extend(chunk.invalid());
    }
    OsString::from_vec(bytes)
}

/// Returns the name of the working directory. `$PWD` is preferred, because it keeps the links that led there.
pub(crate) fn working_directory() -> Option<PathBuf> {
    let identity = |path: &Path| fs::metadata(path).ok().map(|found| (found.dev(), found.ino()));
    let here = identity(Path::new("."))?;
    let names = [std::env::var_os("PWD").map(PathBuf::from), std::env::current_dir().ok()];
    names.into_iter().flatten().find(|name| name.is_absolute() && identity(name) == Some(here))
}

fn read_version(path: &Path) -> Result<String, CliError> {
    let what = |flaw: &dyn std::fmt::Display| format!("cannot use --version-file {}: {flaw}", path.display());
    let hint = "name a text file with one line, such as 1.4.2".to_owned();
    // Reading a pipe would block the supervisor.
    let read = file::read(path, 1, Streams::Refuse).and_then(|bytes| file::text(&bytes));
    match read.as_deref().map(str::trim) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            Err(CliError::NotFound { what: what(&error), hint })
        }
        Err(error) => Err(CliError::Usage { what: what(&error), hint }),
        Ok("") => Err(CliError::Usage { what: what(&"it is empty"), hint }),
        Ok(version) if version.contains(char::is_control) => {
            Err(CliError::Usage { what: what(&"it has several lines or a control character"), hint })
        }
        Ok(version) => Ok(version.to_owned()),
    }
}
