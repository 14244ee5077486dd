//! What is read once for a deploy, a restart or a reload. A copy that replaces a crashed one starts from the same.

pub(crate) mod calls;

use std::ffi::{OsStr, OsString};
use std::rc::Rc;

use flux_client::Instance;
use flux_plan::Cause;
use flux_records::{Digests, PinnedImage};
use flux_session::registry::digests::{self, Setup};
use flux_session::{CliError, Session};
use nix::unistd::geteuid;

use crate::container::{self, Image};
use crate::process::family::Family;
use crate::process::oom::Rank;
use crate::settings::flags::Run;
use crate::settings::launch::{Launch, VERSION_VARIABLE};
use crate::settings::port;
use crate::settings::variables::Variables;
use crate::state::{fallback, files, inheritance};

#[derive(Clone)]
pub(crate) struct Release {
    pub launch: Rc<Launch>,
    pub version: String,
    /// What the result of a deploy must say.
    pub notes: Vec<String>,
    pub variables: Rc<Variables>,
    /// The variables without those of `--uses`.
    pub given: Rc<Variables>,
    /// What the engine's own flags give a container.
    pub engine_variables: Vec<(String, String)>,
    pub image: Option<Rc<Image>>,
    pub digests: Option<Digests>,
    /// Only an installed program has one.
    pub rank: Option<Rc<Rank>>,
}

/// The circumstances in which a release is loaded.
pub(crate) struct Occasion {
    pub cause: Cause,
    /// Whether a release that would lose data is refused, because the host keeps its present one or a user has started `run`.
    /// A boot, a rollback and a host that catches up must start, and only warn.
    pub may_refuse: bool,
    /// How often this release has been loaded before, each time without a healthy copy.
    pub failed_starts: u32,
    pub pin: Option<PinnedImage>,
    pub serving: Option<Rc<Release>>,
}

impl Occasion {
    pub const START: Occasion =
        Occasion { cause: Cause::Start, may_refuse: false, failed_starts: 0, pin: None, serving: None };
}

impl Release {
    /// Reads the variables and finds the image. It is cancel-safe.
    pub async fn load(
        session: &Session<'_>,
        family: &Rc<Family>,
        launch: Launch,
        Occasion { cause, may_refuse, failed_starts, pin, serving }: Occasion,
    ) -> Result<Release, CliError> {
        let (version, launch, mut notes) = (launch.next_version()?, Rc::new(launch), Vec::new());
        // A supervisor that restarts waits for a corrected file.
        let invalid = |what| match launch.flags.restarts() {
            true => CliError::Other(what),
            false => CliError::Usage { what, hint: String::new() },
        };
        let serving = serving.filter(|_| cause != Cause::Start);
        let earlier_names = match &serving {
            Some(serving) => Some(serving.given.by_name.keys().cloned().collect()),
            None => files::last_variable_names(&launch),
        };
        let mut read = Variables::read(&launch, &version).await.and_then(|read| {
            read.require_not_emptied(earlier_names.as_deref().unwrap_or_default()).map(|()| read)
        });
        if cause == Cause::Start {
            read = fallback::choose(session, &launch, read, failed_starts);
        }
        if let Some(serving) = serving.as_ref().filter(|_| read.is_err()) {
            fallback::note_trial(session, &launch, None, &serving.given, false);
        }
        let given = read.map_err(invalid)?;
        let mut variables = given.clone();
        variables.warnings(&launch.flags).for_each(|text| session.log(&text));
        // The variables of `--uses`, which follow, depend on the host.
        let setup = launch.variable(digests::VARIABLE).and_then(|text| Setup::parse(text.to_str()?));
        let digests = setup.map(|setup| setup.with(variables.pairs()));
        let (mut engine_variables, mut image) = (Vec::new(), None);
        if launch.flags.image.is_some() {
            // `install` has checked the flags of its unit.
            if may_refuse && !launch.is_installed() {
                launch
                    .flags
                    .require_separate_volumes(serving.as_ref().map(|release| &release.launch.flags))?;
            }
            let mut found = Image::new(family, &launch, &version)?;
            engine_variables =
                container::engine_variables(&found.words, &launch, &variables).map_err(invalid)?;
            notes.extend(Box::pin(found.obtain(session, cause, pin.as_ref())).await?);
            match Box::pin(found.unused_data()).await {
                Ok(None) => {}
                Ok(Some(unused)) => {
                    if may_refuse {
                        unused.require_consent()?;
                    }
                    notes.push(unused.to_string());
                }
                Err(error) if may_refuse => return Err(error),
                Err(error) => notes.push(error.explain(&[]).1),
            }
            match found.require_volume() {
                Ok(()) => {}
                Err(error) if may_refuse => return Err(error),
                Err(error) => notes.push(error.explain(&[]).1),
            }
            image = Some(Rc::new(found));
        }
        if !launch.flags.uses.is_empty() {
            let is_set = |name: &str| {
                variables.by_name.contains_key(name)
                    || engine_variables.iter().any(|(own, _)| own == name)
                    || image.is_none() && launch.variable(name).is_some()
            };
            let added = Box::pin(calls::variables(session, &launch, image.as_deref(), is_set)).await;
            variables.extend(added.map_err(invalid)?);
        }
        let variables = variables.expanded(&launch.flags, &[]).map_err(invalid)?;
        // A service that has served here must also start after a boot or for a rollback.
        let has_served = earlier_names.is_some() || files::last_version(&launch).is_ok();
        match variables.require_expanded(&launch.flags) {
            Err(what) if !has_served || may_refuse && cause != Cause::Start => {
                if let Some(serving) = &serving {
                    fallback::note_trial(session, &launch, Some(&given), &serving.given, false);
                }
                return Err(invalid(what));
            }
            Err(what) => notes.push(what),
            Ok(()) => {}
        }
        let rank = (image.is_none() && launch.is_installed()).then(|| Rc::new(Rank::new(family)));
        let release = Release {
            launch,
            version,
            notes,
            variables: Rc::new(variables),
            given: Rc::new(given),
            engine_variables,
            image,
            digests,
            rank,
        };
        if let Some(serving) = serving {
            let has_new_code = release.version != serving.version || !release.has_same_image(&serving);
            fallback::note_trial(
                session,
                &release.launch,
                Some(&release.given),
                &serving.given,
                has_new_code,
            );
        }
        Ok(release)
    }

    pub fn save(&self, is_wanted: bool, copies: Vec<inheritance::SavedCopy>) -> inheritance::Release {
        inheritance::Release {
            is_wanted,
            version: self.version.clone(),
            launch: self.launch.save(),
            variables: self.variables.pairs().map(|(name, value)| (name.into(), value.into())).collect(),
            references: self.variables.references(),
            engine_variables: self.engine_variables.clone(),
            image: self.image.as_ref().map(|image| image.save()),
            digests: self.digests,
            copies,
        }
    }

    /// Reads no file again, because one may be half edited. `own` has the flags of this process.
    pub fn restore(
        family: &Rc<Family>,
        saved: &inheritance::Release,
        own: &Run,
        supervisor_id: &str,
    ) -> Result<Release, CliError> {
        let (launch, version) = (Launch::restore(&saved.launch, own)?, saved.version.clone());
        let launch = Rc::new(if launch.flags.follow { launch.at(&version, supervisor_id)? } else { launch });
        let variables = Variables::stored(saved.variables.clone(), &saved.references);
        let image = match &saved.image {
            Some(image) => Some(Rc::new(Image::new(family, &launch, &version)?.restore(image)?)),
            None => None,
        };
        Ok(Release {
            rank: (image.is_none() && launch.is_installed()).then(|| Rc::new(Rank::new(family))),
            launch,
            version,
            notes: Vec::new(),
            digests: saved.digests,
            given: Rc::new(variables.clone()),
            variables: Rc::new(variables),
            engine_variables: saved.engine_variables.clone(),
            image,
        })
    }

    pub fn pinned_image(&self) -> Option<PinnedImage> {
        self.image.as_ref()?.pin()
    }

    pub fn has_same_image(&self, other: &Release) -> bool {
        self.image.as_ref().map(|image| image.id()) == other.image.as_ref().map(|image| image.id())
    }

    /// Notes that the release serves.
    pub async fn record(&self, session: &Session<'_>) {
        self.rank.iter().for_each(|rank| rank.end_trial());
        fallback::note_serving(&self.launch, &self.given);
        files::keep_variable_names(session, &self.launch, self.given.by_name.keys().cloned().collect()).await;
        if let Some(image) = &self.image {
            Box::pin(image.record(session)).await;
        }
    }

    /// Returns the user's variables for the copy that is registered as `instance`, or else for a worker or a command.
    pub fn variables_for(
        &self,
        session: &Session<'_>,
        instance: Option<&Instance>,
    ) -> Result<Variables, CliError> {
        let mut set = vec![(VERSION_VARIABLE, self.version.clone())];
        if let Some(instance) = instance {
            let listen = match &self.image {
                Some(image) => image.listen_address(instance),
                None => port::listen_address(instance),
            };
            set.extend(port::variables(session, &instance.service, listen));
        }
        self.variables.expanded(&self.launch.flags, &set).map_err(CliError::Other)
    }

    /// Returns what a program without an image gets on top of the supervisor's environment. The last value of a name counts.
    pub fn program_variables<'a>(&'a self, own: &'a Variables) -> Vec<(&'a str, OsString)> {
        let launch = &self.launch;
        // systemd gives a dynamic user no home, or `/`.
        let lacks_home = launch.variable("HOME").is_none_or(|home| home == OsStr::new("/"));
        let state = launch.variable("STATE_DIRECTORY").and_then(|all| std::env::split_paths(all).next());
        let home = state.filter(|_| lacks_home && launch.is_installed() && !geteuid().is_root());
        let version = launch.flags.follow.then_some((VERSION_VARIABLE, self.version.as_str()));
        let given = own.pairs().chain(version).map(|(name, value)| (name, value.into()));
        // Python holds back what it prints to a pipe, and loses that when it is stopped.
        let unbuffered =
            launch.variable("PYTHONUNBUFFERED").is_none().then(|| ("PYTHONUNBUFFERED", "1".into()));
        home.map(|home| ("HOME", home.into_os_string())).into_iter().chain(unbuffered).chain(given).collect()
    }
}
