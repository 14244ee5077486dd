//! The image of a release: when it is pulled, which id its name stands for, and when it is removed.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use flux_plan::Cause;
use flux_records::PinnedImage;
use flux_session::host::internal_listener::Bridge;
use flux_session::{CliError, Session};
use serde::Deserialize;
use tokio::time::{Instant, sleep};

use super::conflicts::{self, Conflict};
use super::data::{Storage, Unused};
use super::engine::{CALL_TIMEOUT, Engine};
use super::ledger::{Entry, Ledger};
use super::volumes;
use crate::process::family::Family;
use crate::settings::flags::Pull;
use crate::settings::grace::Grace;
use crate::settings::launch::Launch;
use crate::settings::mounts::{Mount, Source, written};
use crate::settings::words::Words;
use crate::state::inheritance;

/// How long one attempt to pull may take.
const PULL_TIMEOUT: Duration = Duration::from_mins(10);

/// How long a failed pull is repeated, with and without a present image to use instead, and the pause between attempts.
const RETRY_TIME_PRESENT: Duration = Duration::from_secs(15);
const RETRY_TIME_MISSING: Duration = Duration::from_secs(45);
const RETRY_PAUSE: Duration = Duration::from_secs(3);

/// Parts of the errors that another attempt would repeat.
const FINAL_ERRORS: [&str; 9] = [
    "manifest unknown",
    "no matching manifest",
    "not found",
    "denied",
    "unauthorized",
    "no basic auth",
    "invalid reference",
    "short-name",
    "no space left",
];

/// The prefix of the names of images that are built on this host, by Podman's convention.
const LOCAL_PREFIX: &str = "localhost/";

pub(crate) struct Image {
    pub(super) engine: Engine,
    pub words: Words,
    /// The id is empty if the engine reports none.
    pub(super) entry: Entry,
    /// The digest under which an image registry is known to have it.
    digest: Option<String>,
    /// Whether the engine would let a container's log grow without a limit.
    pub(super) has_unlimited_log: bool,
    pub(super) is_podman: bool,
    /// The paths in the container at which the service keeps [volumes] of its own.
    pub(super) volume_targets: Vec<String>,
    /// Whether the warning about the published port has been logged.
    pub(super) has_warned: Cell<bool>,
    /// What was pulled before. A later pull belongs to a release that may be about to start.
    earlier: Vec<Entry>,
    /// See [`Ledger::add_served`].
    refresh: Option<u64>,
}

/// What `image inspect` prints.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Present {
    id: String,
    architecture: String,
    repo_tags: Option<Vec<String>>,
    repo_digests: Option<Vec<String>>,
    config: Option<Config>,
    /// Where the image came from. Only Docker's containerd store has it, from API version 1.53.
    identity: Option<Identity>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Config {
    volumes: Option<BTreeMap<String, serde::de::IgnoredAny>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Identity {
    pull: Option<Vec<Pulled>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Pulled {
    repository: String,
}

/// What is known of the origin of a present image.
#[derive(Debug, PartialEq, Eq)]
enum Origin {
    /// Its name is a tag in a registry, which may have moved.
    Registry,
    /// It was built or loaded on this host, or is named by its digest.
    Local,
    /// The engine does not say, and on Docker Hub its name may be a stranger's.
    Unknown,
}

impl Image {
    pub fn new(family: &Rc<Family>, launch: &Rc<Launch>, version: &str) -> Result<Image, CliError> {
        let template = launch.flags.image.as_deref().unwrap_or_default();
        if version.is_empty() && template.contains("{version}") {
            return Err(CliError::Usage {
                what: format!("--image {template} needs a version"),
                hint: "give --follow, --version or --version-file".to_owned(),
            });
        }
        Ok(Image {
            engine: Engine::new(family, launch),
            words: Words::of(&launch.flags, version)?,
            entry: Entry {
                version: version.to_owned(),
                name: template.replace("{version}", version),
                id: String::new(),
            },
            digest: None,
            has_unlimited_log: false,
            is_podman: false,
            volume_targets: Vec::new(),
            has_warned: Cell::new(false),
            earlier: Vec::new(),
            refresh: None,
        })
    }

    pub fn save(&self) -> inheritance::Image {
        inheritance::Image {
            id: self.entry.id.clone(),
            digest: self.digest.clone(),
            has_unlimited_log: self.has_unlimited_log,
            is_podman: self.is_podman,
            volume_targets: self.volume_targets.clone(),
        }
    }

    /// Takes the place of [`Image::obtain`] after a handover.
    pub fn restore(mut self, saved: &inheritance::Image) -> Result<Image, CliError> {
        self.entry.id.clone_from(&saved.id);
        self.digest.clone_from(&saved.digest);
        (self.has_unlimited_log, self.is_podman) = (saved.has_unlimited_log, saved.is_podman);
        self.volume_targets.clone_from(&saved.volume_targets);
        Ok(self)
    }

    pub fn has_volumes(&self) -> bool {
        !self.volume_targets.is_empty()
    }

    /// Returns the data of the last served release that this one would not use.
    pub async fn unused_data(&self) -> Result<Option<Unused>, CliError> {
        let last = Ledger::last_storage(&self.engine).await?;
        if last.is_empty() {
            return Ok(None);
        }
        Ok(last.unused_by(&self.engine, &self.storage().await?, &self.engine.launch.flags).await)
    }

    async fn storage(&self) -> Result<Storage, CliError> {
        let declared = if self.holds_data() { self.declared().await? } else { Vec::new() };
        Storage::of(&self.engine.launch, &self.words, &self.entry.version, &self.volume_targets, &declared)
    }

    /// Returns whether its containers write to a volume, and so must get the time to save their data before a removal.
    pub fn holds_data(&self) -> bool {
        let is_written = |mount: &Mount| matches!(mount.source, Source::Lasting(_)) && !mount.is_read_only;
        self.has_volumes()
            || self.words.mounts().iter().any(is_written)
            || self.words.volumes_from().next().is_some()
    }

    /// Returns whether its containers hold data, and never run beside the one that replaces them.
    pub fn owns_data(&self) -> bool {
        let flags = &self.engine.launch.flags;
        self.has_volumes() && !flags.overlap || self.holds_data() && !flags.overlaps()
    }

    /// Fails if the program [looks like a database](crate::Run::expects_data), and has nowhere to keep its data.
    pub fn require_volume(&self) -> Result<(), CliError> {
        let has_volume = self.has_volumes()
            || !written(&self.words).is_empty()
            || self.words.volumes_from().any(|(_, is_read_only)| !is_read_only);
        if has_volume || !self.engine.launch.flags.expects_data() {
            return Ok(());
        }
        // A deploy reports no separate hint.
        let what = "the container has --tcp-port and no volume, so each restart deletes what it has stored; give `install` or `run` \
                    its data directory with `-- --volume PATH`, or --overlap if it stores nothing";
        Err(CliError::Usage { what: what.to_owned(), hint: String::new() })
    }

    pub(super) fn grace(&self) -> Grace {
        self.engine.launch.flags.grace(self.owns_data())
    }

    pub(super) async fn is_present(&self) -> bool {
        self.inspect(&self.entry.name).await.is_some()
    }

    /// Returns the engine's arguments that kill and remove a container.
    pub(super) fn removal<'a>(&self, name: &'a str) -> Vec<&'a str> {
        let volumes = self.engine.launch.flags.discard_volumes.then_some("--volumes");
        ["rm", "--force"].into_iter().chain(volumes).chain([name]).collect()
    }

    /// Returns the bridge of the containers' network.
    pub async fn bridge(&self) -> Result<Bridge, String> {
        let inspect = async |name: &str| {
            self.engine.call(["network", "inspect", name], CALL_TIMEOUT).await.unwrap_or_default()
        };
        Bridge::find(self.words.network(), inspect).await
    }

    pub fn id(&self) -> &str {
        &self.entry.id
    }

    /// Returns what other hosts need to run the same image.
    pub fn pin(&self) -> Option<PinnedImage> {
        PinnedImage::parse(&format!("{}@{}", self.entry.name, self.digest.as_ref()?))
    }

    /// Chooses the id, after a pull if one is due. Returns what the result of a deploy must say.
    pub async fn obtain(
        &mut self,
        session: &Session<'_>,
        cause: Cause,
        pin: Option<&PinnedImage>,
    ) -> Result<Option<String>, CliError> {
        // Without this call, a stopped engine would look like a missing image.
        self.engine.containers().await?;
        let driver = self.engine.call(["info", "--format", "{{.LoggingDriver}}"], CALL_TIMEOUT).await;
        let of_podman = match driver {
            Ok(_) => None,
            Err(_) => self.engine.call(["info", "--format", "{{.Host.LogDriver}}"], CALL_TIMEOUT).await.ok(),
        };
        self.is_podman = of_podman.is_some();
        let default = driver.ok().or(of_podman);
        let (given, default) = (self.words.value(&["--log-driver"]), default.as_deref().map(str::trim));
        // The unit's journal would have each line twice.
        let is_repeated = self.is_podman
            && given.is_none()
            && default == Some("journald")
            && self.engine.launch.is_installed();
        self.has_unlimited_log = (is_repeated || matches!(given.or(default), Some("json-file" | "k8s-file")))
            && !self.words.values(&["--log-opt"]).any(|it| it.starts_with("max-size"));
        let (ledger, note) = (Ledger::read(&self.engine.launch).await, &mut None);
        if let Some(conflict) = Box::pin(conflicts::find(&self.engine, &self.words, &ledger)).await {
            // A service that has served with the volume is not kept down, or in a bad release. `doctor` names the conflict.
            let must_start = matches!(cause, Cause::Start | Cause::Rollback | Cause::Revert(_))
                && matches!(&conflict, Conflict::Writer { volume, .. } if ledger.has_served_with(volume));
            if !must_start {
                return Err(conflict.into_error());
            }
            session.log(&format!("warning: {}", conflict.into_error().explain(&[]).1));
        }
        let pin = pin.filter(|it| it.name == self.entry.name);
        // A reload applies what the operator has put on this host.
        let binding = pin.filter(|_| cause != Cause::Reload);
        (self.entry.id, self.digest) = match Box::pin(self.obtain_pinned(session, binding, &ledger)).await {
            Ok(Some(id)) => (id, pin.map(|it| it.digest.clone())),
            Err(error) if matches!(cause, Cause::Deploy | Cause::Renewal(_) | Cause::CatchUp) => {
                return Err(error);
            }
            // A service that is down, or must leave a bad release, is better off with the image that this host has.
            result => {
                let is_exempt = result.is_ok() && pin.is_some();
                *note = result.err().map(|error| error.explain(&[]).1);
                let (id, is_pulled) = Box::pin(self.choose(session, cause, &ledger, note)).await?;
                let is_known = is_pulled || ledger.has_pulled(&self.entry.name, &id);
                let found = if is_known && !id.is_empty() { self.inspect(&id).await } else { None };
                // Without a digest, the plan does not replace an image that the operator has chosen.
                let digest = found.and_then(|it| it.digest(&self.entry.name));
                (id, digest.filter(|it| !is_exempt || pin.is_some_and(|pin| pin.digest == *it)))
            }
        };
        self.earlier = ledger.pulled;
        self.volume_targets =
            Box::pin(volumes::targets(&self.engine, &self.words, self.declared().await?)).await?;
        if let Cause::Renewal(deploy) = cause {
            self.refresh = Some(deploy);
            let id = self.entry.id.clone();
            Ledger::update(session, &self.engine.launch, |ledger| ledger.tried = id).await;
        }
        Ok(note.take())
    }

    /// Returns the paths of the image's `VOLUME` lines. A failed call must not look like an image without any.
    async fn declared(&self) -> Result<Vec<String>, CliError> {
        let Entry { name, id, .. } = &self.entry;
        if id.is_empty() {
            return Ok(Vec::new());
        }
        let found = self.inspect(id).await;
        let found = found.ok_or_else(|| CliError::Other(format!("cannot inspect the image {name}")))?;
        Ok(found.config.and_then(|it| it.volumes).unwrap_or_default().into_keys().collect())
    }

    /// Returns the id of the image that `pin` names, after a pull if it is missing. Returns `None` if the pin does not apply.
    async fn obtain_pinned(
        &self,
        session: &Session<'_>,
        pin: Option<&PinnedImage>,
        ledger: &Ledger,
    ) -> Result<Option<String>, CliError> {
        let name = &self.entry.name;
        let Some(pin) = pin else { return Ok(None) };
        let reference = format!("{}@{}", without_tag(name), pin.digest);
        let served = ledger.digests.iter().filter(|(digest, _)| *digest == pin.digest).map(|(_, id)| id);
        for known in served.chain([&reference]) {
            if let Some(found) = self.inspect(known).await {
                return Ok(self.unless_foreign(found).await);
            }
        }
        // This host may get its images in another way than the one that has chosen the pin.
        let is_own =
            |found: Present| found.origin(name) != Origin::Registry && !ledger.has_pulled(name, &found.id);
        if self.words.pull == Some(Pull::Never) || self.inspect(name).await.is_some_and(is_own) {
            return Ok(None);
        }
        // The tag usually still stands for the image, and gives it a name that `docker ps` can show.
        for source in [name, &reference] {
            let pulled = self.pull(session, source, false).await;
            if let Some(id) = self.inspect(source).await.map(|it| it.id).filter(|_| pulled.is_ok()) {
                let entry = Entry { id, ..self.entry.clone() };
                Ledger::update(session, &self.engine.launch, |ledger| ledger.add_pulled(entry)).await;
            }
            match (self.inspect(&reference).await, pulled) {
                (Some(found), _) => return Ok(self.unless_foreign(found).await),
                (None, Err(error)) if *source == reference || !is_final(&error) => {
                    return Err(CliError::Other(format!(
                        "cannot pull the recorded image {reference}: {error}"
                    )));
                }
                (None, _) => {}
            }
        }
        Err(CliError::Other(format!("the engine does not find the recorded image {reference}")))
    }

    /// Returns the id of a pinned image, unless the name stands for another architecture on this host. Podman does not tell the
    /// digest of an index from that of one platform, so a host may have pinned the latter.
    async fn unless_foreign(&self, pinned: Present) -> Option<String> {
        let named = self.inspect(&self.entry.name).await;
        named.is_none_or(|named| named.architecture == pinned.architecture).then_some(pinned.id)
    }

    /// Returns the id that the name stands for on this host, and whether it has just been pulled.
    async fn choose(
        &self,
        session: &Session<'_>,
        cause: Cause,
        ledger: &Ledger,
        note: &mut Option<String>,
    ) -> Result<(String, bool), CliError> {
        let (Entry { version, name, .. }, launch) = (&self.entry, &self.engine.launch);
        if let Cause::Revert(since) = cause {
            let replaced =
                ledger.replaced.as_ref().filter(|(deploy, it)| *deploy >= since && it.name == *name);
            if let Some((_, Entry { id, .. })) = replaced {
                let removed = || CliError::Other(format!("the earlier image of {name} was removed"));
                return self.inspect(id).await.map(|_| (id.clone(), false)).ok_or_else(removed);
            }
            *note = Some("kept its image, which the deploy had not replaced".to_owned());
        }
        let present = self.inspect(name).await;
        let recorded = ledger.served.iter().find(|it| (&it.version, &it.name) == (version, name));
        // After a failed restart, the name stands for the image that was tried in it. After a rollback, it may be gone.
        let was_tried = present
            .as_ref()
            .is_none_or(|found| ledger.tried == found.id || ledger.pulled.iter().any(|it| it.id == found.id));
        let recorded = recorded.filter(|_| match cause {
            Cause::Deploy | Cause::Renewal(_) => false,
            Cause::Rollback | Cause::Revert(_) => true,
            Cause::Start if launch.flags.follow => true,
            Cause::Start | Cause::Reload | Cause::CatchUp => {
                was_tried && self.words.pull != Some(Pull::Always)
            }
        });
        if let Some(recorded) = recorded
            && self.inspect(&recorded.id).await.is_some()
        {
            return Ok((recorded.id.clone(), false));
        }
        let is_due = match (self.words.pull, &present) {
            (Some(Pull::Never), None) => {
                return Err(CliError::Other(format!(
                    "the image {name} is not on this host, and --pull is never"
                )));
            }
            (Some(Pull::Always), _) | (_, None) => true,
            (Some(Pull::Never | Pull::Missing), _) => false,
            (None, _) if !matches!(cause, Cause::Deploy | Cause::Renewal(_)) => false,
            (None, Some(found)) => match found.origin(name) {
                Origin::Registry => true,
                Origin::Local => false,
                Origin::Unknown if ledger.has_pulled(name, &found.id) => true,
                Origin::Unknown => {
                    *note = Some(format!(
                        "did not pull {name}, which may have been built on this host; to pull it, give --pull always"
                    ));
                    false
                }
            },
        };
        let mut id = present.as_ref().map(|it| it.id.clone()).unwrap_or_default();
        let mut is_pulled = false;
        if is_due {
            match self.pull(session, name, present.is_some()).await {
                Ok(()) => {
                    is_pulled = true;
                    if let Some(new) = self.inspect(name).await.filter(|new| new.id != id) {
                        id = new.id;
                        let entry = Entry { id: id.clone(), ..self.entry.clone() };
                        Ledger::update(session, launch, |ledger| ledger.add_pulled(entry)).await;
                    }
                }
                Err(error) if present.is_none() => {
                    return Err(CliError::Other(format!("cannot pull {name}: {error}")));
                }
                Err(error) => {
                    *note = Some(format!("could not pull {name}; used the present image ({error})"))
                }
            }
        }
        if recorded.is_some_and(|it| it.id != id) {
            *note = Some(format!("the image that last ran as {name} was removed; used the current one"));
        }
        Ok((id, is_pulled))
    }

    async fn pull(&self, session: &Session<'_>, name: &str, is_present: bool) -> io::Result<()> {
        session.log(&format!("pulling {name}"));
        let platform = self.words.value(&["--platform"]).into_iter().flat_map(|it| ["--platform", it]);
        let arguments: Vec<&str> = ["pull"].into_iter().chain(platform).chain([name]).collect();
        let (retry_time, mut end) = (if is_present { RETRY_TIME_PRESENT } else { RETRY_TIME_MISSING }, None);
        loop {
            let Err(error) = self.engine.call(&arguments, PULL_TIMEOUT).await else { return Ok(()) };
            let now = Instant::now();
            if name.starts_with(LOCAL_PREFIX)
                || error.kind() == io::ErrorKind::TimedOut
                || is_final(&error)
                || now >= *end.get_or_insert(now + retry_time)
            {
                return Err(error);
            }
            session.log(&format!("warning: cannot pull {name}, retrying: {error}"));
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Returns what to give the engine's `run`. That is the name unless it has moved, so that `docker ps` shows it.
    pub(super) async fn reference(&self, session: &Session<'_>) -> &str {
        let Entry { name, id, .. } = &self.entry;
        if id.is_empty() || self.inspect(name).await.is_some_and(|found| found.id == *id) {
            name
        } else if self.inspect(id).await.is_some() || self.engine.containers().await.is_err() {
            id
        } else {
            session.log(&format!(
                "warning: the image that last ran as {name} was removed; using the current one"
            ));
            name
        }
    }

    /// Stores the id for rollbacks, and removes the pulled images that no recent version has.
    pub async fn record(&self, session: &Session<'_>) {
        if self.entry.id.is_empty() {
            return;
        }
        let (entry, refresh, launch) = (self.entry.clone(), self.refresh, &self.engine.launch);
        let (digest, id) = (self.digest.clone(), entry.id.clone());
        let volumes = conflicts::exclusive_volumes(&launch.flags);
        let storage = Box::pin(self.storage()).await.ok();
        let add = move |ledger: &mut Ledger| {
            ledger.storage = storage;
            ledger.volumes = Some(volumes);
            ledger.add_served(entry, refresh);
            ledger.add_digest(digest, &id);
        };
        let ledger = Ledger::update(session, launch, add).await;
        let kept: Vec<_> = ledger.served.into_iter().chain(ledger.replaced.map(|it| it.1)).collect();
        for old in ledger.pulled.into_iter().filter(|it| self.earlier.contains(it)) {
            if Box::pin(self.remove(session, &old, &kept)).await {
                Ledger::update(session, launch, move |ledger| ledger.pulled.retain(|it| *it != old)).await;
            }
        }
    }

    /// Returns whether nothing of the pull `old` is left. The engine refuses to remove an image that a container uses.
    async fn remove(&self, session: &Session<'_>, old: &Entry, kept: &[Entry]) -> bool {
        if kept.iter().any(|it| (&it.name, &it.id) == (&old.name, &old.id)) {
            return false;
        }
        let Some(found) = self.inspect(&old.id).await else { return self.engine.containers().await.is_ok() };
        // Docker's containerd store lists a pull by digest among the tags.
        let tags = found.repo_tags.iter().flatten().filter(|tag| !tag.contains('@')).count();
        let target = match self.inspect(&old.name).await.is_some_and(|it| it.id == old.id) {
            _ if tags <= 1 && kept.iter().any(|it| it.id == old.id) => return false,
            true => &old.name,
            false if tags == 0 => &old.id,
            // Someone has given it another name.
            false => return true,
        };
        let removed = self.engine.call(["rmi", target], CALL_TIMEOUT).await;
        removed.inspect(|_| session.log(&format!("removed the old image {target}"))).is_ok()
    }

    async fn inspect(&self, image: &str) -> Option<Present> {
        let text = self.engine.call(["image", "inspect", image], CALL_TIMEOUT).await.ok()?;
        Some(
            serde_json::from_str::<Vec<Present>>(&text)
                .ok()
                .and_then(|mut all| all.pop())
                .unwrap_or_default(),
        )
    }
}

fn is_final(error: &io::Error) -> bool {
    let text = error.to_string().to_lowercase();
    FINAL_ERRORS.iter().any(|part| text.contains(part))
}

impl Present {
    /// Returns its digest in the repository of `name`.
    fn digest(&self, name: &str) -> Option<String> {
        let found = self.repo_digests.iter().flatten().find(|it| repository(it) == repository(name))?;
        Some(found.split_once('@')?.1.to_owned())
    }

    /// An image has a digest for each repository that is known to hold it. Docker's containerd store, in which the digest
    /// is the id, also gives one to each name of a local image.
    fn origin(&self, name: &str) -> Origin {
        let is_same = |other: &str| repository(other) == repository(name);
        let digest = self.repo_digests.iter().flatten().find(|digest| is_same(digest));
        let Some(digest) = digest.filter(|_| !name.contains('@') && !name.starts_with(LOCAL_PREFIX)) else {
            return Origin::Local;
        };
        let names_registry = name.split_once('/').is_some_and(|(first, _)| first.contains(['.', ':']));
        if names_registry || !digest.ends_with(&format!("@{}", self.id)) {
            return Origin::Registry;
        }
        match &self.identity {
            Some(it) if it.pull.iter().flatten().any(|pull| is_same(&pull.repository)) => Origin::Registry,
            Some(_) => Origin::Local,
            None => Origin::Unknown,
        }
    }
}

fn without_tag(name: &str) -> &str {
    let name = name.split('@').next().unwrap_or(name);
    name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).map_or(name, |it| it.0)
}

/// Returns a name without its tag or digest, and without the parts that Docker Hub's names may omit.
fn repository(name: &str) -> &str {
    ["index.docker.io/", "docker.io/", "library/"]
        .into_iter()
        .fold(without_tag(name), |name, it| name.strip_prefix(it).unwrap_or(name))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_name_that_came_from_a_registry_is_pulled_again() {
        let (built, pulled) =
            (json!({"Build": [{}]}), json!({"Pull": [{"Repository": "docker.io/acme/shop"}]}));
        for (name, digests, identity, expected) in [
            ("acme/shop:v2", json!([]), json!(null), Origin::Local),
            ("acme/shop:v2", json!(["acme/shop@sha256:other"]), json!(null), Origin::Registry),
            ("acme/shop:v2", json!(["acme/shop@sha256:id"]), built.clone(), Origin::Local),
            ("acme/shop:v2", json!(["acme/shop@sha256:id"]), pulled, Origin::Registry),
            ("acme/shop:v2", json!(["acme/shop@sha256:id"]), json!(null), Origin::Unknown),
            ("images.test/shop:v2", json!(["images.test/shop@sha256:id"]), built, Origin::Registry),
            ("localhost/shop:v2", json!(["localhost/shop@sha256:other"]), json!(null), Origin::Local),
        ] {
            let text = json!({"Id": "sha256:id", "RepoDigests": digests, "Identity": identity});
            assert_eq!(Present::deserialize(&text).unwrap().origin(name), expected, "{name} {text}");
        }
    }
}
