//! A copy that is a container. The engine's `run` stays in the foreground as the copy's process, and passes on the output
//! and the exit code.

mod conflicts;
mod containers;
mod control_group;
mod data;
mod engine;
mod environment;
mod host_names;
mod image;
mod inspect;
mod ledger;
mod publish;
mod stop;
mod volumes;

use std::cell::OnceCell;
use std::ffi::OsString;
use std::io::{self, IsTerminal};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use flux_client::{Instance, TTL_DEFAULT};
use flux_records::supervision::SAVE_TIME_MAX;
use flux_session::{CliError, Session};
use tokio::time::sleep;

pub use self::conflicts::Conflict;
pub use self::containers::Containers;
use self::engine::CALL_TIMEOUT;
use self::environment::Environment;
pub(crate) use self::environment::engine_variables;
pub(crate) use self::image::Image;
use self::publish::Published;
use self::volumes::USER_LABEL;
pub use self::volumes::volume_prefix;
use crate::settings::flags::{Port, Pull, Run};
use crate::settings::grace::{Grace, SHORT_GRACE};
use crate::settings::host_address::local_host;
use crate::settings::launch::{Launch, VERSION_VARIABLE};
use crate::settings::port;
use crate::settings::variables::Variables;
use crate::settings::words::Words;
use crate::state::inheritance;
use crate::system::address::Claim;
use crate::system::processes::Process;

/// Limits the engine's copy of the output, which `run` passes on anyway.
const LOG_LIMIT: [&str; 4] = ["--log-opt", "max-size=10m", "--log-opt", "max-file=3"];
const PODMAN_LOG_LIMIT: [&str; 4] = ["--log-opt", "max-size=10m", "--log-driver", "k8s-file"];

/// The engine's flags that take what the serving container has, or would send its requests to a single command.
const SERVING_FLAGS: [&str; 8] =
    ["--publish", "-p", "--ip", "--ip6", "--mac-address", "--network-alias", "--cidfile", "--entrypoint"];

/// The pause before the first request for a new container's id. It doubles up to [`CALL_TIMEOUT`].
const ID_PAUSE: Duration = Duration::from_millis(100);

/// What a container is started for.
#[derive(Clone, Copy)]
pub(crate) enum Job<'a> {
    /// The service's own command, for the copy in a slot. A worker has no instance.
    Service(u32, Option<&'a Instance>),
    /// A program and its arguments. It gets the volumes of the first copy.
    Command(&'a [OsString]),
    /// The same, with this process's standard input and terminal.
    Interactive(&'a [OsString]),
}

pub(crate) struct Container {
    image: Rc<Image>,
    name: String,
    id: OnceCell<String>,
    environment: Environment,
    /// Shows other `run` commands that the container is not a leftover.
    claim: Claim,
}

impl Image {
    /// Returns the address on which the program listens inside the container of `instance`.
    pub fn listen_address(&self, instance: &Instance) -> SocketAddr {
        if self.words.has_host_network() {
            return port::listen_address(instance);
        }
        (Ipv4Addr::UNSPECIFIED, self.engine.launch.flags.container_port.unwrap_or(instance.port)).into()
    }
}

impl Container {
    /// Removes the containers that a killed `run` or a stopped engine has left.
    pub async fn remove_leftovers(session: &Session<'_>, image: &Image) -> Result<(), CliError> {
        let engine = &image.engine;
        let all = engine.containers().await?;
        let leftovers: Vec<_> =
            all.split_whitespace().filter(|name| claim(name).is_ok()).map(|it| (it, None)).collect();
        if image.owns_data() {
            Box::pin(host_names::adopt(engine, &leftovers)).await?;
        }
        for (name, _) in leftovers {
            if image.holds_data() || engine.launch.flags.is_worker() {
                // The removal reports a failure of the engine.
                let _ = Box::pin(stop::stop(engine, name, "", image.grace())).await;
            }
            session.log(&match engine.call(image.removal(name), CALL_TIMEOUT).await {
                Ok(_) => format!("removed the container {name}, which an earlier run left behind"),
                Err(error) => format!("warning: cannot remove the leftover container {name}: {error}"),
            });
        }
        Ok(())
    }

    /// Names a container, and removes the leftovers.
    pub async fn prepare(
        session: &Session<'_>,
        image: &Rc<Image>,
        variables: &Variables,
    ) -> Result<Container, CliError> {
        let engine = &image.engine;
        Box::pin(Container::remove_leftovers(session, image)).await?;
        let name = format!("flux-{}-{:012x}", engine.service, fastrand::u64(..1 << 48));
        Ok(Container {
            image: image.clone(),
            id: OnceCell::new(),
            environment: Environment::new(&image.words, &engine.launch, variables).map_err(|error| {
                CliError::Other(format!("cannot write the container's variables: {error}"))
            })?,
            claim: claim(&name).map_err(|error| CliError::Other(format!("cannot claim {name}: {error}")))?,
            name,
        })
    }

    pub fn save(&self) -> inheritance::Container {
        inheritance::Container {
            name: self.name.clone(),
            id: self.id.get().cloned(),
            claim: self.claim.descriptor(),
            variables_file: self.environment.file.as_ref().map(|file| file.path().into()),
        }
    }

    pub fn adopt(image: &Rc<Image>, saved: &inheritance::Container) -> io::Result<Container> {
        // The engine has read it.
        saved.variables_file.iter().for_each(|file| _ = std::fs::remove_file(file));
        Ok(Container {
            image: image.clone(),
            name: saved.name.clone(),
            id: saved.id.clone().map(OnceCell::from).unwrap_or_default(),
            environment: Environment::default(),
            claim: Claim::inherit(saved.claim)?,
        })
    }

    /// Returns the command that runs the container. It needs the [variables](Container::variables).
    pub async fn command(&self, session: &Session<'_>, job: Job<'_>) -> Result<Vec<OsString>, CliError> {
        let Image { engine, words, entry, .. } = &*self.image;
        let (flags, mut own) = (&engine.launch.flags, Vec::new());
        let (slot, user) =
            if let Job::Service(slot, _) = job { (slot, "copy") } else { (0, volumes::COMMAND) };
        let named = volumes::names(&engine.launch, &self.image.volume_targets, slot)?;
        if let Some((_, name)) = named.first().filter(|_| matches!(job, Job::Service(..)) && !flags.overlap) {
            Box::pin(volumes::require_unused(engine, name)).await?;
        }
        if !named.is_empty() || user == volumes::COMMAND && self.image.holds_data() {
            own.extend(["--label".to_owned(), format!("{USER_LABEL}={user}")]);
        }
        // `install` allows one supervisor of a service on a host.
        let is_only_copy =
            matches!(job, Job::Service(..)) && flags.copies == 1 && !engine.launch.is_installed();
        if is_only_copy && let Some(conflict) = Box::pin(conflicts::twin(engine, words)).await {
            return Err(conflict.into_error());
        }
        if self.image.owns_data()
            && let Some(name) = host_names::for_slot(engine, words, slot)?
        {
            own.extend(["--hostname".to_owned(), name]);
        }
        if matches!(job, Job::Service(..)) {
            own.extend(self.stop_timeout().map(|time| format!("--stop-timeout={}", stop::seconds(time))));
        }
        let mut words = words.with_volumes(&named);
        if let Job::Service(_, Some(instance)) = job {
            let listen = self.image.listen_address(instance);
            if !words.has_host_network() {
                let published = Published::find(flags, instance, &session.endpoints).await?;
                if !flags.is_behind_firewall() && !self.image.has_warned.replace(true) {
                    published.warning().iter().for_each(|text| session.log(text));
                }
                own.extend(published.flags(instance.port, listen.port()));
            }
            port::expand(&mut words.command, listen.port());
            for (name, value) in port::variables(session, &instance.service, listen) {
                own.extend(["--env".to_owned(), format!("{name}={value}")]);
            }
        }
        if !entry.version.is_empty() {
            own.extend(["--env".to_owned(), format!("{VERSION_VARIABLE}={}", entry.version)]);
        }
        // Otherwise the image's STOPSIGNAL applies.
        if let Some(signal) = flags.stop_signal {
            own.extend(["--stop-signal".to_owned(), signal.to_string()]);
        }
        if self.image.has_unlimited_log {
            own.extend(if self.image.is_podman { PODMAN_LOG_LIMIT } else { LOG_LIMIT }.map(String::from));
        }
        let has_own_group =
            ["--cgroups", "--cgroup-parent", "--pod"].iter().any(|flag| words.value(&[flag]).is_some());
        if self.image.is_podman
            && engine.launch.is_installed()
            && !has_own_group
            && control_group::enter(&self.name)
        {
            own.push("--cgroups=split".to_owned());
        }
        own.extend((words.pull == Some(Pull::Never)).then(|| "--pull=never".to_owned()));
        if let Job::Interactive(_) = job {
            own.push("--interactive".to_owned());
            own.extend((io::stdin().is_terminal() && io::stdout().is_terminal()).then(|| "--tty".to_owned()));
        }
        let mut command = self.line(&["run", "--name", &self.name, "--label", &engine.label]);
        // Before version 25, a restart of Docker kills a container with --rm, even with live-restore.
        command.extend(matches!(job, Job::Interactive(_)).then(|| "--rm".into()));
        command.extend(self.environment.flags().chain(own.into_iter().map(OsString::from)));
        let arguments = match job {
            Job::Service(..) => {
                command.extend(words.flags.iter().cloned());
                &words.command[..]
            }
            // An entry point such as `java -jar app.jar` would ignore the command, and start the server.
            Job::Command(line) | Job::Interactive(line) => {
                command.extend(words.without(&SERVING_FLAGS).chain(["--entrypoint".into(), line[0].clone()]));
                &line[1..]
            }
        };
        command.push(Box::pin(self.image.reference(session)).await.into());
        command.extend(arguments.iter().cloned());
        Ok(command)
    }

    /// Returns how long the engine must wait for the container when the engine itself stops, unless its default suffices.
    fn stop_timeout(&self) -> Option<Duration> {
        // All containers of the host stay down until the engine has stopped the last.
        let time = self.image.grace().longest().min(SAVE_TIME_MAX);
        // Podman has no daemon that could stop, and would apply the time to each removal.
        (time > SHORT_GRACE && !self.image.is_podman).then_some(time)
    }

    /// Returns what the engine's command takes from its environment for the container.
    pub fn variables(&self) -> Vec<(&str, OsString)> {
        self.environment.exported.iter().map(|(name, value)| (name.as_str(), value.into())).collect()
    }

    /// Returns the command that ends the container if this process is killed. One that holds data is only stopped, and
    /// the next start removes it.
    pub fn removal(&self) -> Vec<OsString> {
        match self.image.holds_data() {
            true => self.line(
                &stop::arguments(&self.name, self.image.grace().longest()).each_ref().map(String::as_str),
            ),
            false => self.line(&self.image.removal(&self.name)),
        }
    }

    /// Returns the command that passes on the output and the exit code of the running container.
    pub fn attachment(&self) -> Vec<OsString> {
        self.line(&["attach", "--no-stdin", &self.name])
    }

    fn line(&self, arguments: &[&str]) -> Vec<OsString> {
        [self.image.engine.program.clone()].into_iter().chain(arguments.iter().map(OsString::from)).collect()
    }

    pub fn has_id(&self) -> bool {
        self.id.get().is_some()
    }

    /// Asks for the container's id until the engine has created it. It is cancel-safe.
    pub async fn learn_id(&self) {
        let mut pause = ID_PAUSE;
        while !self.has_id() {
            sleep(pause).await;
            pause = CALL_TIMEOUT.min(pause * 2);
            self.is_known().await;
        }
    }

    /// Returns whether the engine responds, and has the container.
    pub async fn is_known(&self) -> bool {
        let inspect = ["container", "inspect", "--format", "{{.Id}}", &self.name];
        self.image
            .engine
            .call(inspect, CALL_TIMEOUT)
            .await
            .map(|id| self.id.set(id.trim().to_owned()))
            .is_ok()
    }

    fn id(&self) -> &str {
        self.id.get().map_or("", String::as_str)
    }

    /// Returns the container's first process, even while the engine is down.
    pub async fn process(&self) -> Option<Process> {
        stop::processes(self.id()).await.into_iter().next()
    }

    /// Sends the stop signal, and SIGKILL after `grace`. Returns the time that the container had, if that has run out.
    /// Fails if the container does not exist yet, or if the engine is down.
    pub async fn stop(&self, grace: Grace) -> io::Result<Option<Duration>> {
        stop::stop(&self.image.engine, &self.name, self.id(), grace).await
    }

    /// Removes a container whose engine command has ended, although the container may still run.
    pub async fn clean_up(&self, grace: Grace) {
        if self.image.holds_data() {
            let _ = self.stop(grace).await; // the next start repeats it
        }
        self.remove().await;
    }

    /// Removes the container. If that fails, the next start does it.
    pub async fn remove(&self) {
        let _ = self.image.engine.call(self.image.removal(&self.name), CALL_TIMEOUT).await;
    }
}

/// Returns the engine's command.
pub fn engine_of(flags: &Run) -> OsString {
    engine::program(&Launch::first(flags.clone()))
}

/// Records the host names of the `containers` that a handover is about to pass on.
pub(crate) async fn adopt_host_names(
    image: &Image,
    containers: &[(&str, Option<u32>)],
) -> Result<(), CliError> {
    Box::pin(host_names::adopt(&image.engine, containers)).await
}

fn claim(name: &str) -> io::Result<Claim> {
    Claim::new(&format!("registryctl-container/{name}"))
}

/// Checks the words for the engine, and warns of an open port, as the start of a container would.
pub(crate) async fn preview(
    session: &Session<'_>,
    flags: &Run,
    variables: &Variables,
    endpoints: &[String],
) -> Result<(), CliError> {
    let (words, launch) = (Words::of(flags, &flags.instance.version)?, Launch::first(flags.clone()));
    // The unit does not inherit this command's environment.
    engine_variables(&words, &Launch { environment: Vec::new(), ..launch.clone() }, variables)
        .map_err(|what| CliError::Usage { what, hint: String::new() })?;
    passing_login(&launch).iter().for_each(|text| session.log(text));
    if !words.has_host_network() && !flags.is_worker() && !flags.is_behind_firewall() {
        let instance = flags.instance.build(local_host(endpoints).await.as_deref(), Some(1), TTL_DEFAULT);
        // The files of --root may be meant for another machine, where the address can be found.
        if let Ok(instance) = instance
            && let Ok(published) = Published::find(flags, &instance, endpoints).await
        {
            published.warning().iter().for_each(|text| session.log(text));
        }
    }
    Ok(())
}

/// Returns a warning if Podman has a login only where a unit does not look, or where a reboot deletes it.
fn passing_login(launch: &Launch) -> Option<String> {
    const LASTING: &str = "/root/.config/containers/auth.json";
    let of_session = launch.variable("XDG_RUNTIME_DIR").map(|it| Path::new(it).join("containers/auth.json"));
    let login =
        of_session.into_iter().chain(["/run/containers/0/auth.json".into()]).find(|it| it.exists())?;
    (Path::new(&engine::program(launch)).ends_with("podman") && !Path::new(LASTING).exists()).then(|| {
        format!(
            "warning: Podman's login in {} does not last; for a private image, run `podman login --authfile {LASTING}`",
            login.display()
        )
    })
}

/// Describes the flags that do not have the intended effect beside the words for the engine.
pub(crate) fn unused_flags(flags: &Run) -> Vec<&'static str> {
    let Ok(words) = Words::of(flags, &flags.instance.version) else { return Vec::new() };
    let cases = [
        (
            flags.internal && words.value(&["--publish", "-p"]).is_some(),
            "--internal does not protect a port that the engine's --publish opens; remove that flag, and give --tcp-port",
        ),
        (
            words.value(&["--network-alias", "--net-alias"]).is_some(),
            "containers that call the engine's --network-alias bypass the balancers, so a deploy can fail their requests; let \
             them call the service through the internal listener",
        ),
        (
            words.has_host_network()
                && flags.container_port.is_some_and(|port| flags.port() != Some(Port::Fixed(port))),
            "--container-port has no effect with --network host; listen on $PORT",
        ),
        (
            flags.stop_signal.is_some() && words.value(&["--stop-signal"]).is_some(),
            "--stop-signal has no effect beside the engine's --stop-signal; remove one",
        ),
        (
            words.value(&["--stop-timeout"]).is_some(),
            "the engine's --stop-timeout has no effect when registryctl stops the container; use --grace",
        ),
        (
            flags.directory.is_some() && flags.version_file.is_none() && words.flags.is_empty(),
            "--directory has no effect inside the container of --image; use `-- --workdir DIRECTORY`",
        ),
    ];
    cases.into_iter().filter_map(|(applies, text)| applies.then_some(text)).collect()
}
