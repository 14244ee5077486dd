//! Compares the balancers' settings with this host's, and applies them.
//!
//! The name of each file that `apply` brings has a hash of its contents. Replacing `balancer.yaml` therefore changes the keys and all
//! files at once, and putting the former keys back undoes that.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use flux_config::yaml;
use flux_session::host::layout::{self, BALANCER_CONFIG, BALANCER_USER, Layout};
use flux_session::host::secret;
use flux_session::{CliError, Session};
use serde_json::{Map, Value};

use super::merge::{self, Base};
use super::named_files::{self, Contents, ON_HOSTS};
use super::{Change, Difference, Invalid, Review, Settings, check, check_keys, items};
use crate::config::applied::{self, Applied};
use crate::config::differences::parse;
use crate::config::files::{PUBLIC_SOCKETS, ROUTES_SECTION, listeners_section};
use crate::config::record::{BALANCER, Record};
use crate::config::sections::with_section;
use crate::servers::balancer;
use crate::system::changes::Changes;
use crate::system::failpoint;

type Keys = Map<String, Value>;

/// This host's settings as the last finished change has left them.
struct Present<'a> {
    layout: &'a Layout,
    base: Base,
    text: String,
    /// The keys of `text`, with absolute paths.
    keys: Keys,
    applied: Applied,
    /// Whether a change was interrupted, so that the file and the running balancer may differ from `text`.
    is_unfinished: bool,
}

/// The settings that this host is to have.
struct Plan {
    text: String,
    keys: Keys,
    applied: Applied,
    /// By their paths below [`applied::FILES`].
    files: BTreeMap<String, Vec<u8>>,
    difference: Difference,
}

/// Says what [`apply`] would do, and changes nothing. It logs the warnings of the balancer's check.
pub(crate) async fn review(
    session: &Session<'_>,
    layout: &Layout,
    settings: &Settings,
) -> Result<Review, CliError> {
    let present = Present::read(layout)?;
    let difference = match present.plan(settings) {
        Ok(plan) => present.check(&plan).await?.map(|warnings| {
            warnings.iter().for_each(|warning| session.log(&format!("warning: {warning}")));
            plan.difference
        }),
        Err(invalid) => Err(invalid),
    };
    let named = present.with_given_names(&present.keys, &present.applied);
    Ok(Review { in_force: present.base.shared_part(&named, &present.applied.entries), difference })
}

/// Makes the balancer use `settings`, or leaves the host as it was.
pub(crate) async fn apply(
    session: &Session<'_>,
    layout: &Layout,
    settings: &Settings,
) -> Result<Difference, CliError> {
    // A failure is undone from the record, which also covers the steps of a command that was killed.
    let changes = &mut Changes::new(layout);
    changes.lock(session).await?;
    let present = Present::read(layout)?;
    let refused = |invalid: Invalid| CliError::Refused {
        what: format!("the balancer's settings are invalid: {invalid}"),
        hint: "correct them, and repeat the command; this host was not changed".to_owned(),
    };
    let plan = present.plan(settings).map_err(refused)?;
    present.check(&plan).await?.map_err(refused)?;
    if (present.is_unfinished || present.differs_from(&plan))
        && let Err(error) = Box::pin(present.switch(session, changes, &plan)).await
    {
        match Box::pin(present.restore(session, changes)).await {
            Ok(()) => session.log("the balancer has its previous settings again"),
            Err(second) => {
                session.log_error(second);
                session.log("warning: the previous settings are not back in force; repeat the command");
            }
        }
        return Err(error);
    }
    plan.applied.write(changes)?;
    failpoint::reach("balancer-record");
    remove_unused_files(layout, &plan.text)?;
    Ok(plan.difference)
}

impl<'a> Present<'a> {
    fn read(layout: &'a Layout) -> Result<Present<'a>, CliError> {
        let record = Record::complete(layout)?;
        if !record.has_balancer() {
            let hint = "`registryctl hosts` shows the hosts' roles".to_owned();
            return Err(CliError::Refused { what: "this host has no balancer".to_owned(), hint });
        }
        let mut text = layout.read(BALANCER_CONFIG)?.unwrap_or_default();
        if !parse(&text).is_object() {
            let why = yaml::parse(&text).err().map_or("it has no keys".to_owned(), |problem| problem.message);
            return Err(CliError::Refused {
                what: format!("cannot read {}: {why}", layout.shown(BALANCER_CONFIG)),
                hint: "correct that file on the host, and repeat the command".to_owned(),
            });
        }
        let mut applied = Applied::read(layout)?;
        let previous = std::mem::take(&mut applied.previous);
        for (key, value) in &previous {
            text = with_section(&text, key, value);
        }
        let mut keys = normalised(parse(&text));
        named_files::for_each(&mut keys, |_, _, name| {
            *name = layout.path(layout::ETC).join(&*name).display().to_string();
        });
        let sockets = layout.read(PUBLIC_SOCKETS)?.unwrap_or_default();
        let https_port = record.https_port.to_string();
        let has_https = sockets.lines().any(|line| line.rsplit(['=', ':']).next() == Some(&https_port));
        let own = normalised(parse(&(listeners_section(&record.listeners(has_https)) + ROUTES_SECTION)));
        let base = Base {
            is_public: record.has(BALANCER),
            listeners: items(&own["listeners"]).to_vec(),
            routes: items(&own["routes"]).to_vec(),
            sealing_key_file: layout.shown(layout::SEALING_KEY),
        };
        Ok(Present { layout, base, text, keys, applied, is_unfinished: !previous.is_empty() })
    }

    fn plan(&self, settings: &Settings) -> Result<Plan, Invalid> {
        check_keys(&settings.keys)?;
        let mut wanted = self.base.select(&settings.keys);
        let (mut applied, mut files, mut missing) = (Applied::default(), BTreeMap::new(), None);
        named_files::for_each(&mut wanted, |trail, _, name| {
            if let Some(relative) = name.strip_prefix(ON_HOSTS) {
                *name = self.layout.shown(&format!("{}/{relative}", layout::ETC));
            } else if let Some((stored, contents)) =
                settings.files.get(name).and_then(|file| unpack(name, file))
            {
                files.extend(contents);
                let path = self.layout.shown(&format!("{}/{stored}", applied::FILES));
                applied.files.insert(stored, std::mem::replace(name, path));
            } else {
                missing = Some(Invalid::at(&trail[..1], format!("the file {name} has not arrived")));
            }
        });
        if let Some(invalid) = missing {
            return Err(invalid);
        }
        let wanted = normalised(wanted.into());
        if wanted.get("readinessUrl") == Some(&false.into()) && self.keys.contains_key("floatingAddress") {
            let message =
                "readinessUrl cannot be false, because the floating address depends on it; remove the key";
            return Err(Invalid::at(&["readinessUrl"], message));
        }
        applied.entries = merge::entries(&wanted).into_keys().collect();
        let keys = self.base.merge(&self.keys, &self.applied.entries, &wanted);
        let text = differing(&keys, &self.keys)
            .iter()
            .fold(self.text.clone(), |text, (key, value)| with_section(&text, key, value));

        let by_given_name = |applied: &Applied| -> BTreeMap<String, String> {
            applied.files.iter().map(|(stored, given)| (given.clone(), stored.clone())).collect()
        };
        let mut difference = Difference {
            keys: merge::changed_keys(
                &self.with_given_names(&self.keys, &self.applied),
                &self.with_given_names(&keys, &applied),
            ),
            files: merge::compare(&by_given_name(&self.applied), &by_given_name(&applied)),
        };
        // Someone may have edited or deleted the host's copy.
        for (path, bytes) in &files {
            if fs::read(self.layout.path(applied::FILES).join(path)).ok().as_ref() != Some(bytes) {
                let stored = path.split('/').next().unwrap_or_default();
                difference.files.entry(applied.files[stored].clone()).or_insert(Change::Changed);
            }
        }
        Ok(Plan { text, keys, applied, files, difference })
    }

    fn differs_from(&self, plan: &Plan) -> bool {
        plan.text != self.text || !plan.difference.files.is_empty()
    }

    /// Returns `keys` with the names that `flux.yaml` has for their files.
    fn with_given_names(&self, keys: &Keys, applied: &Applied) -> Keys {
        let mut keys = keys.clone();
        named_files::for_each(&mut keys, |_, _, name| {
            let below = |directory| Path::new(name).strip_prefix(self.layout.path(directory)).ok()?.to_str();
            if let Some(given) = below(applied::FILES).and_then(|stored| applied.files.get(stored)) {
                *name = given.clone();
            } else if let Some(relative) = below(layout::ETC) {
                *name = format!("{ON_HOSTS}{relative}");
            }
        });
        keys
    }

    /// Runs the balancer's own check, unless nothing would change.
    async fn check(&self, plan: &Plan) -> Result<Result<Vec<String>, Invalid>, CliError> {
        if !self.differs_from(plan) {
            return Ok(Ok(Vec::new()));
        }
        balancer::require_installed_program(self.layout).await?;
        check::run(self.layout, &plan.keys, &plan.files, &plan.applied.files).await
    }

    async fn switch(
        &self,
        session: &Session<'_>,
        changes: &mut Changes<'_>,
        plan: &Plan,
    ) -> Result<(), CliError> {
        let mut unfinished = Applied::read(self.layout)?;
        unfinished.previous.extend(differing(&self.keys, &plan.keys));
        unfinished.write(changes)?;
        failpoint::reach("balancer-begin");
        for (path, bytes) in &plan.files {
            let path = format!("{}/{path}", applied::FILES);
            let (directory, _) = path.rsplit_once('/').expect("the path has a directory");
            changes.directory(directory, 0o755, None, None)?;
            changes.write_bytes(&path, bytes, 0o600, Some(BALANCER_USER))?;
        }
        failpoint::reach("balancer-files");
        // The file of an earlier release may be readable by all, and the new keys may have secrets.
        changes.restrict(BALANCER_CONFIG, check::balancer_user(self.layout)?.as_ref())?;
        changes.edit(BALANCER_CONFIG, &plan.text)?;
        failpoint::reach("balancer-config");
        Box::pin(balancer::take_over_file(session, self.layout)).await
    }

    async fn restore(&self, session: &Session<'_>, changes: &mut Changes<'_>) -> Result<(), CliError> {
        changes.edit(BALANCER_CONFIG, &self.text)?;
        failpoint::reach("balancer-undo");
        Box::pin(balancer::take_over_file(session, self.layout)).await?;
        self.applied.write(changes)?;
        remove_unused_files(self.layout, &self.text)
    }
}

fn normalised(mut keys: Value) -> Keys {
    merge::normalise(&mut keys);
    keys.as_object().cloned().unwrap_or_default()
}

/// Returns the top-level values of `keys` that `other` does not have. Null stands for a key that only `other` has.
fn differing(keys: &Keys, other: &Keys) -> Keys {
    let names = keys.keys().chain(other.keys()).filter(|key| keys.get(*key) != other.get(*key));
    names.map(|key| (key.clone(), keys.get(key).cloned().unwrap_or_default())).collect()
}

/// Returns the name of `contents` in [`applied::FILES`], and its files by their paths there.
fn unpack(given_name: &str, contents: &Contents) -> Option<(String, BTreeMap<String, Vec<u8>>)> {
    let hash = secret::hash(&serde_json::to_string(&(given_name, contents)).ok()?);
    let last = Path::new(given_name).file_name().unwrap_or_default().to_string_lossy();
    let label: String = last.chars().filter(|c| c.is_ascii_alphanumeric() || "._-".contains(*c)).collect();
    // The hash comes last, because a backup leaves out the names that end like a temporary file's.
    let stored = format!("{:.64}-{hash:.16}", label.trim_start_matches('.'));
    let files = match contents {
        Contents::File(encoded) => BTreeMap::from([(stored.clone(), STANDARD.decode(encoded).ok()?)]),
        Contents::Pages(pages) => {
            let present = named_files::page_names().filter_map(|name| pages.get_key_value(&name));
            let decoded =
                present.map(|(name, page)| Some((format!("{stored}/{name}"), STANDARD.decode(page).ok()?)));
            decoded.collect::<Option<_>>()?
        }
    };
    Some((stored, files))
}

/// Deletes the files of earlier settings, which the `text` of `balancer.yaml` no longer names.
fn remove_unused_files(layout: &Layout, text: &str) -> Result<(), CliError> {
    for name in layout.file_names(applied::FILES)?.iter().filter(|name| !text.contains(*name)) {
        let path = layout.path(applied::FILES).join(name);
        let removed = if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
        removed.map_err(|error| CliError::Other(format!("cannot remove {}: {error}", path.display())))?;
    }
    Ok(())
}
