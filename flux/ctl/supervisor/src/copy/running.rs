//! Starts and stops the processes or the container of a copy, or of a single command.

use std::cell::{Cell, RefCell};
use std::ffi::OsString;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::rc::Rc;
use std::time::Duration;

use flux_session::flags::credentials;
use flux_session::{CliError, Session};
use nix::sys::signal::Signal;
use nix::unistd::Pid;
use tokio::time::{sleep, timeout};

use crate::capture::{self, Secrets};
use crate::container::{Container, Job};
use crate::copy::machine::Purpose;
use crate::process::child::{Child, Program, Stopped};
use crate::process::family::Family;
use crate::release::Release;
use crate::settings::grace::Grace;
use crate::settings::launch::VERSION_VARIABLE;
use crate::settings::port;
use crate::state::inheritance;
use crate::system::processes::Process;

/// How long the engine's command may take to exit after its container.
const ENGINE_EXIT_WAIT: Duration = Duration::from_secs(10);

/// The pause between two attempts to attach to a container again.
const ATTACH_PAUSE: Duration = Duration::from_secs(1);

/// The exit code with which the engines report a failure of their own.
const ENGINE_FAILED: i32 = 125;

pub(crate) struct Running {
    /// For a container, the engine's command, which is replaced if the container outlives it.
    child: RefCell<Rc<Child>>,
    container: Option<Container>,
    /// The first process of the container, once the copy is healthy.
    container_pid: Cell<Option<Pid>>,
    origin: Origin,
}

/// What the children of one copy have in common.
struct Origin {
    family: Rc<Family>,
    release: Release,
    name: String,
    removal: Vec<OsString>,
    /// Whether it is a copy, and not a single command.
    is_copy: bool,
}

impl Running {
    /// Starts what the log calls `name`. It is cancel-safe, because that is the last step.
    pub async fn start(
        session: &Session<'_>,
        family: &Rc<Family>,
        release: &Release,
        purpose: Purpose<'_>,
        name: &str,
    ) -> Result<Running, CliError> {
        let flags = &release.launch.flags;
        let (slot, instance, line) = match purpose {
            Purpose::Copy(slot, instance) => (slot, instance, None),
            Purpose::Command(line) => (0, None, Some(["/bin/sh", "-c", line].map(OsString::from).to_vec())),
        };
        let given = release.variables_for(session, instance)?;
        let container = match &release.image {
            Some(image) => Some(Box::pin(Container::prepare(session, image, &given)).await?),
            None => None,
        };
        let (command, mut variables) = if let Some(container) = &container {
            let job = line.as_deref().map_or(Job::Service(slot, instance), Job::Command);
            let mut variables = container.variables();
            // The engine's `--env PORT` takes it from here.
            variables.extend(instance.map(|instance| ("PORT", instance.port.to_string().into())));
            (Box::pin(container.command(session, job)).await?, variables)
        } else {
            let mut variables = release.program_variables(&given);
            if flags.pass_credentials {
                variables.extend(credentials::variables(&session.credentials));
                // The inherited value may name another cluster.
                variables.push(("REGISTRY_ENDPOINTS", session.endpoints.join(",").into()));
            }
            let mut command = line.unwrap_or_else(|| flags.command.clone());
            if let Some(instance) = instance {
                port::expand(&mut command, instance.port);
                let own = port::variables(session, &instance.service, port::listen_address(instance));
                variables.extend(own.map(|(name, value)| (name, value.into())));
            }
            (command, variables)
        };
        variables.extend(flags.follow.then(|| (VERSION_VARIABLE, release.version.as_str().into())));
        let removal = container.as_ref().map(Container::removal).unwrap_or_default();
        let origin = Origin {
            family: family.clone(),
            release: release.clone(),
            name: name.to_owned(),
            removal,
            is_copy: matches!(purpose, Purpose::Copy(..)),
        };
        let child = Running::spawn(&origin, &command, variables).map_err(|error| CliError::NotStarted {
            what: format!("cannot start {:?}: {error}; check the command after `--`", command[0]),
            is_missing: error.kind() == io::ErrorKind::NotFound,
        })?;
        release.rank.iter().for_each(|rank| rank.add(child.pid()));
        Ok(Running { child: RefCell::new(Rc::new(child)), container, container_pid: Cell::default(), origin })
    }

    /// Returns `None` if the program has exited.
    pub fn save(&self) -> Option<(inheritance::Child, Option<inheritance::Container>)> {
        Some((self.child().save()?, self.container.as_ref().map(Container::save)))
    }

    pub fn adopt(
        family: &Rc<Family>,
        release: &Release,
        saved: &inheritance::SavedCopy,
    ) -> io::Result<Running> {
        let container = release.image.as_ref().zip(saved.container.as_ref());
        let container = container.map(|(image, saved)| Container::adopt(image, saved)).transpose()?;
        let child = Child::adopt(family, &saved.child, container.is_some())?;
        let removal = container.as_ref().map(Container::removal).unwrap_or_default();
        let origin = Origin {
            family: family.clone(),
            release: release.clone(),
            name: saved.name.clone(),
            removal,
            is_copy: true,
        };
        Ok(Running { child: RefCell::new(Rc::new(child)), container, container_pid: Cell::default(), origin })
    }

    fn spawn(origin: &Origin, command: &[OsString], variables: Vec<(&str, OsString)>) -> io::Result<Child> {
        let (launch, removal) = (&origin.release.launch, origin.removal.clone());
        let (directory, environment) = (launch.directory(), &launch.environment);
        let release = &origin.release;
        let of_engine = release.engine_variables.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let capture = (!launch.flags.no_capture).then(|| capture::Origin {
            name: origin.name.clone(),
            version: release.version.clone(),
            secrets: Secrets::among(release.variables.pairs().chain(of_engine)),
        });
        Child::spawn(&origin.family, Program { command, directory, environment, variables, removal, capture })
    }

    fn child(&self) -> Rc<Child> {
        self.child.borrow().clone()
    }

    pub fn pid(&self) -> Pid {
        self.child().pid()
    }

    /// Returns the id of the program's first process, also in a container.
    pub fn main_pid(&self) -> Pid {
        self.container_pid.get().unwrap_or_else(|| self.pid())
    }

    /// Returns whether the listener on its port must be one of its processes.
    pub fn needs_own_listener(&self) -> bool {
        self.container.is_none() && !self.origin.release.launch.flags.any_listener
    }

    pub fn processes(&self) -> Vec<Process> {
        self.child().processes()
    }

    /// Waits until the program exits. It is cancel-safe, and can be called again.
    pub async fn wait(&self) -> ExitStatus {
        let Some(container) = &self.container else { return self.child().wait().await };
        loop {
            let child = self.child();
            let status = tokio::select! {
                biased;
                status = child.wait() => status,
                () = Box::pin(container.learn_id()) => child.wait().await,
            };
            // With live-restore, a restart of Docker ends the command but not the container.
            let Some(process) = container.process().await else { return status };
            tokio::select! {
                () = process.exit() => return if status.success() { ExitStatus::from_raw(ENGINE_FAILED << 8) } else { status },
                () = Box::pin(self.attach(container)) => {}
            }
        }
    }

    /// Asks for a container's id now if it is still unknown. Without it, a restart of the engine would end the copy.
    pub async fn identify(&self) {
        if let Some(container) = self.container.as_ref().filter(|it| !it.has_id()) {
            Box::pin(container.is_known()).await;
        }
        if let Some(container) = self.container.as_ref().filter(|container| container.has_id()) {
            self.container_pid.set(Box::pin(container.process()).await.map(|process| process.pid));
        }
    }

    /// Replaces the engine's command once the engine responds.
    async fn attach(&self, container: &Container) {
        loop {
            sleep(ATTACH_PAUSE).await;
            if container.is_known().await {
                // Otherwise dropping it would remove the container.
                self.child().stop(Signal::SIGTERM, Grace::Fixed(ENGINE_EXIT_WAIT), Vec::new).await;
                if let Ok(child) = Running::spawn(&self.origin, &container.attachment(), Vec::new()) {
                    self.child.replace(Rc::new(child));
                    return;
                }
            }
        }
    }

    /// Returns the end of the output, without secrets.
    pub async fn last_lines(&self) -> String {
        self.child().last_lines().await
    }

    /// Stops what a program that has exited has left behind.
    pub async fn clean_up(&self) {
        let flags = &self.origin.release.launch.flags;
        // The next copy waits for this, and what a crashed worker has left behind has no job to finish.
        let grace = match self.grace(false) {
            Grace::Job => Grace::Fixed(flags.short_grace()),
            other => other,
        };
        self.child().stop(flags.stop_signal(), grace, Vec::new).await;
        if let Some(container) = &self.container {
            Box::pin(container.clean_up(grace)).await;
        }
    }

    fn grace(&self, is_exclusive: bool) -> Grace {
        let Release { launch, image, .. } = &self.origin.release;
        match self.origin.is_copy {
            true => launch.flags.grace(is_exclusive || image.as_ref().is_some_and(|image| image.owns_data())),
            false => Grace::Fixed(launch.flags.short_grace()),
        }
    }

    /// Sends the stop signal, and SIGKILL after the grace period. `listeners` returns the inodes of the program's listeners.
    pub async fn stop(&self, is_exclusive: bool, listeners: impl Fn() -> Vec<u64>) -> Stopped {
        let (child, flags) = (self.child(), &self.origin.release.launch.flags);
        let (signal, grace) = (flags.stop_signal(), self.grace(is_exclusive));
        let Some(container) = &self.container else {
            if flags.stop_signal.is_none() {
                child.hasten_postgres(&listeners());
            }
            return child.stop(signal, grace, listeners).await;
        };
        let outcome = Box::pin(container.stop(grace)).await;
        if outcome.is_ok() {
            let _ = timeout(ENGINE_EXIT_WAIT, child.wait()).await;
        }
        // If the container did not exist yet, the engine's command is still there to be stopped.
        let stopped = child.stop(signal, Grace::Fixed(grace.shortest()), listeners).await;
        container.remove().await;
        match (stopped, outcome) {
            (Stopped::Exited(status), Ok(Some(time)))
                if status.code() == Some(128 + Signal::SIGKILL as i32) =>
            {
                Stopped::Killed(time)
            }
            (stopped, _) => stopped,
        }
    }
}
