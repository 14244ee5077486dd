//! The command line of `install`, which is that of `run`. It is kept as words, so that every flag of `run` reaches the unit.

use std::collections::BTreeMap;
use std::ffi::OsString;

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use flux_session::CliError;
use flux_supervisor::{Run, parse_run};

use crate::installed::{Flag, VersionSettings, flag_words, is_of_version, values};
use crate::system::unit_syntax::{assignments, words};

/// The flags that name a path. The unit has another working directory.
const PATHS: [&str; 3] = ["directory", "state-dir", "version-file"];

/// The flags that may differ between the hosts of a service. Variables are compared by themselves.
const OF_ONE_HOST: &str =
    "copies env env-file host id meta nat no-nat status tag url version weight why zone";

const DIRECTORY_HELP: &str = "The program's working directory, such as `.` for the current one. Symbolic links in the path are \
    resolved again for each new copy [default: /var/lib/flux-run/SERVICE]";

const RESTART_HELP: &str = "Whether the supervisor starts the program again after an exit that was not requested: `always` or \
    `no` [default: always]";

const PORT_HELP: &str = "The port that the program listens on, `auto` to pick a free one for each copy, or `none` for a \
    worker [default: that of --url, otherwise auto]";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RunFlags {
    pub(super) service: String,
    flags: Vec<Flag>,
    pub(super) command: Vec<String>,
}

impl Args for RunFlags {
    fn augment_args(command: Command) -> Command {
        Run::augment_args(command)
            .mut_arg("directory", |arg| arg.help(DIRECTORY_HELP))
            .mut_arg("port", |arg| arg.help(PORT_HELP))
            .mut_arg("restart", |arg| arg.help(RESTART_HELP))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Run::augment_args_for_update(command)
    }
}

impl FromArgMatches for RunFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<RunFlags, clap::Error> {
        let mut own = RunFlags::default();
        for arg in Run::augment_args(Command::new("run")).get_arguments() {
            let id = arg.get_id().as_str();
            if matches.value_source(id) != Some(ValueSource::CommandLine) {
                continue;
            }
            let values =
                matches.get_raw(id).into_iter().flatten().map(|value| value.to_str().map(str::to_owned));
            let not_text =
                || clap::Error::raw(ErrorKind::InvalidUtf8, "a unit's arguments must be valid UTF-8\n");
            let values: Vec<String> = values.collect::<Option<_>>().ok_or_else(not_text)?;
            match arg.get_long() {
                None if arg.is_last_set() => own.command = values,
                None => own.service = values.concat(),
                Some(flag) if !arg.get_action().takes_values() => own.flags.push((flag.to_owned(), None)),
                Some(flag) => {
                    own.flags.extend(values.into_iter().map(|value| (flag.to_owned(), Some(value))))
                }
            }
        }
        Ok(own)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        RunFlags::from_arg_matches(matches).map(|new| *self = new)
    }
}

impl RunFlags {
    /// Reads the flags in the text of `NAME.env`. They get the order that a command line gets.
    pub(super) fn of_file(service: &str, text: &str) -> Option<RunFlags> {
        RunFlags::of_words(service, words_of(text, "OPTIONS"), words_of(text, "COMMAND"))
    }

    fn of_words(service: &str, options: Vec<String>, command: Vec<String>) -> Option<RunFlags> {
        let arguments = [vec![service.to_owned()], options, vec!["--".to_owned()], command];
        let command = RunFlags::augment_args(Command::new("install").no_binary_name(true));
        RunFlags::from_arg_matches(&command.try_get_matches_from(arguments.concat()).ok()?).ok()
    }

    /// Returns these flags for a version that has `settings`, or `None` if the two contradict each other.
    pub(super) fn with(&self, settings: &VersionSettings) -> Option<RunFlags> {
        let shared = self.flags.iter().filter(|flag| !is_of_version(flag));
        let options = shared.chain(&settings.flags).flat_map(flag_words).collect();
        let flags = RunFlags::of_words(&self.service, options, settings.command.clone())?;
        // Only the unit of an image runs as root.
        (flags.has("image") == self.has("image") && flags.check().is_ok()).then_some(flags)
    }

    /// Returns each flag with its value.
    pub(super) fn pairs(&self) -> impl Iterator<Item = &Flag> {
        self.flags.iter()
    }

    /// Removes `--stop-first` if the other flags imply it.
    pub(super) fn without_implied(mut self) -> RunFlags {
        if parse(&self.service, &self.options(), &self.command, "").is_ok_and(|run| run.implies_stop_first())
        {
            self.unset("stop-first");
        }
        self
    }

    /// Removes the flags that [`RunFlags::completed`] adds again.
    pub(super) fn remove_defaults(&mut self) {
        self.flags.retain(|(flag, value)| flag != "port" || value.as_deref() != Some("auto"));
        let mut shorter = self.clone();
        shorter.unset("follow");
        if shorter.completed(false).is_ok_and(|completed| completed.has("follow")) {
            *self = shorter;
        }
    }

    pub(super) fn unset(&mut self, flag: &str) {
        self.flags.retain(|(own, _)| own != flag);
    }

    pub(super) fn has(&self, flag: &str) -> bool {
        self.flags.iter().any(|(own, _)| own == flag)
    }

    pub(super) fn values<'a>(&'a self, flag: &'a str) -> impl Iterator<Item = &'a str> {
        values(&self.flags, flag)
    }

    /// Adds the defaults of `install`, and makes paths absolute. A service that `has_followed` needs no first version.
    pub(super) fn completed(&self, has_followed: bool) -> Result<RunFlags, CliError> {
        let mut own = self.clone();
        if !own.has("port") && !own.has("url") && !own.has("schedule") {
            own.flags.push(("port".to_owned(), Some("auto".to_owned())));
        }
        let names_version =
            [own.options(), own.command.clone()].concat().iter().any(|it| it.contains("{version}"));
        if (own.has("version") || has_followed && names_version && !own.has("version-file"))
            && !own.has("follow")
            && own.is_replaceable()
            && !own.has("id")
            && !own.has("url")
        {
            own.flags.push(("follow".to_owned(), None));
        }
        let has_directory = own.has("directory");
        for (flag, value) in &mut own.flags {
            if let Some(path) = value
                .as_mut()
                .filter(|_| PATHS.contains(&flag.as_str()) && !(has_directory && flag == "version-file"))
            {
                *path = absolute(path)?;
            }
        }
        if !has_directory
            && !own.has("image")
            && let Some(program) = own.command.first_mut().filter(|program| program.contains('/'))
        {
            *program = absolute(program)?;
        }
        Ok(own)
    }

    /// Adds a flag without a value, unless it is given.
    pub(super) fn set(&mut self, flag: &str) {
        if !self.has(flag) {
            self.flags.push((flag.to_owned(), None));
        }
    }

    /// Changes the value of a flag that is given.
    pub(super) fn replace(&mut self, flag: &str, value: &str) {
        for (_, old) in self.flags.iter_mut().filter(|(name, _)| name == flag) {
            *old = Some(value.to_owned());
        }
    }

    /// Returns the flags as a command line.
    pub(super) fn options(&self) -> Vec<String> {
        self.flags.iter().flat_map(flag_words).collect()
    }

    /// Returns the words that all hosts of the service should have in common.
    pub(super) fn common_words(&self) -> Vec<String> {
        let mut common = self.clone();
        // These three may apply without being given.
        let is_own =
            |flag: &str| OF_ONE_HOST.split(' ').chain(["follow", "port", "stop-first"]).any(|it| it == flag);
        common.flags.retain(|(flag, _)| !is_own(flag));
        [common.options(), vec!["--".to_owned()], common.command].concat()
    }

    /// Returns a path that depends on the caller's working directory.
    pub(super) fn relative_path(&self) -> Option<&str> {
        let program =
            self.command.first().filter(|it| it.contains('/') && !self.has("image")).map(String::as_str);
        let below = program.into_iter().chain(self.values("version-file")).filter(|_| !self.has("directory"));
        self.values("directory")
            .chain(self.values("state-dir"))
            .chain(below)
            .find(|path| !path.starts_with('/'))
    }

    /// Parses and checks the command line as `run` will.
    pub(super) fn check(&self) -> Result<Run, CliError> {
        let hint = "`install` adds --port auto and --follow, unless there is a fixed --port";
        let run = parse(&self.service, &self.options(), &self.command, hint)?;
        run.check().map(|()| run)
    }

    /// Replaces `--env` and `--env-file` by their `copy`, so that no value is among the unit's arguments.
    pub(super) fn take_variables_from(&mut self, copy: Option<String>) {
        self.flags.retain(|(flag, _)| flag != "env" && flag != "env-file");
        self.flags.extend(copy.map(|path| ("env-file".to_owned(), Some(path))));
    }

    /// Returns whether a new copy can take the place of a running one.
    pub(super) fn is_replaceable(&self) -> bool {
        parse(&self.service, &self.options(), &self.command, "").is_ok_and(|run| run.is_replaceable())
    }
}

/// Returns the words of a variable in the text of `NAME.env`.
pub(super) fn words_of(text: &str, variable: &str) -> Vec<String> {
    assignments(text)
        .iter()
        .rfind(|found| found.name == variable)
        .map(|found| words(&found.value))
        .unwrap_or_default()
}

/// Returns the flags of a unit that has these `variables`.
pub(super) fn of_unit(service: &str, variables: &BTreeMap<String, String>) -> Result<Run, CliError> {
    let [options, command] =
        ["OPTIONS", "COMMAND"].map(|name| variables.get(name).map(|it| words(it)).unwrap_or_default());
    parse(
        service,
        &options,
        &command,
        "correct OPTIONS and COMMAND in the service's file in /etc/flux/services",
    )
}

fn parse(service: &str, options: &[String], command: &[String], hint: &str) -> Result<Run, CliError> {
    let arguments = [&[service.to_owned()], options, &["--".to_owned()], command].concat();
    let arguments: Vec<OsString> = arguments.into_iter().map(OsString::from).collect();
    match parse_run(&arguments) {
        Ok(run) => Ok(run),
        Err(error) => {
            let text = error.to_string();
            let first: Vec<_> = text.split("\n\n").next().unwrap_or_default().split_whitespace().collect();
            Err(CliError::Usage {
                what: first.join(" ").trim_start_matches("error: ").to_owned(),
                hint: hint.to_owned(),
            })
        }
    }
}

fn absolute(path: &str) -> Result<String, CliError> {
    let absolute = std::path::absolute(path).ok().and_then(|path| path.into_os_string().into_string().ok());
    let invalid = || CliError::Usage {
        what: format!("cannot resolve the path {path:?}"),
        hint: "give an absolute path".to_owned(),
    };
    absolute.ok_or_else(invalid)
}
