//! Gathers what a backup holds.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};
use std::time::SystemTime;

use flux_client::Code;
use flux_commands::snapshot;
use flux_config::yaml;
use flux_session::host::layout::{self, BALANCER_USER, Layout, NODE_USER};
use flux_session::output::unix_ms;
use flux_session::{CliError, Session};
use nix::unistd::User;
use proto::registry::v1 as wire;

use super::archive::{Access, Archive, FILES_BYTES_MAX, FILES_MAX, FORMAT, Manifest, no_room};
use super::named;
use crate::config::differences::parse;
use crate::config::invitation::Invitation;
use crate::config::record::{Limits, NODE, Origin, Record};
use crate::config::shared::Shared;
use crate::service;

/// The private key, and what a restore makes anew. Copies with a longer name are left out too.
const LEFT_OUT: [&str; 12] = [
    // A restore that is only a rehearsal must not vouch for the real site.
    layout::HEARTBEAT_URL,
    crate::float::DIRECTORY,
    layout::BACKUP_KEY,
    layout::RESTORE_PROGRESS,
    layout::RECORD,
    layout::HOST_TOKEN,
    layout::NODE_KEY,
    layout::NODE_CERTIFICATE,
    layout::ROOT_TOKEN,
    layout::SEED,
    layout::BALANCER_TOKEN,
    layout::ADMIN_TOKEN,
];

/// Larger files are added last, so that they cannot take the room of the settings.
const SMALL_FILE_BYTES_MAX: u64 = 256 << 10;
/// The most files that a backup names as missing.
const NAMED_FILES_MAX: usize = 20;

/// These are added before the user's other files in `/etc/flux`.
const OWN_FILES: [&str; 10] = [
    layout::CA,
    layout::CLIENT_ENV,
    layout::BACKUP_RECIPIENTS,
    layout::BACKUP_CONFIG,
    layout::NODE_CONFIG,
    layout::BALANCER_CONFIG,
    layout::NODE_SECRETS,
    layout::BALANCER_SECRETS,
    layout::SERVICES,
    layout::VARIABLES,
];

struct Collector<'a> {
    layout: &'a Layout,
    access: BTreeMap<String, Access>,
    contents: BTreeMap<String, Vec<u8>>,
    bytes: u64,
    /// The size above which this pass leaves a file for the next.
    file_bytes_max: u64,
    /// The device and the inode of each directory that is being read.
    parents: Vec<(u64, u64)>,
    /// Why files are missing, by path.
    missing: BTreeMap<PathBuf, String>,
}

/// Gathers all that can be read, and lists the rest in the manifest. `known` is what the registry knows of this host.
pub(super) async fn collect(
    session: &mut Session<'_>,
    layout: &Layout,
    record: &Record,
    known: Result<Option<wire::Host>, CliError>,
) -> Result<Archive, CliError> {
    let mut omissions = Vec::new();
    // The first host's origin has an invitation's secret.
    let mut host = Record { origin: Origin::Join { invitation_id: String::new() }, ..record.clone() };
    let mut outage = None;
    match known {
        Ok(known) => host.limits = known.as_ref().map(Limits::of).or(host.limits),
        Err(error @ CliError::TimedOut { .. }) => outage = Some(describe(error)),
        Err(_) => {}
    }
    let services =
        Box::pin(service::restore::installed(session, layout, outage.clone(), &mut omissions)).await?;
    let mut files = Collector {
        layout,
        access: BTreeMap::new(),
        contents: BTreeMap::new(),
        bytes: 0,
        file_bytes_max: 0,
        parents: Vec::new(),
        missing: BTreeMap::new(),
    };
    let names: Vec<&str> = services.iter().map(|it| it.name.as_str()).collect();
    for limit in [SMALL_FILE_BYTES_MAX, u64::MAX] {
        files.file_bytes_max = limit;
        files.add_all(record, &names);
    }
    let named = files.missing.iter().take(NAMED_FILES_MAX);
    omissions.extend(named.map(|(path, why)| format!("{}: {why}", path.display())));
    if files.missing.len() > NAMED_FILES_MAX {
        omissions.push(format!("{} more files", files.missing.len() - NAMED_FILES_MAX));
    }
    if record.has(NODE)
        && let Err(problem) =
            yaml::parse(&layout.read(layout::NODE_CONFIG).ok().flatten().unwrap_or_default())
    {
        let path = layout.shown(layout::NODE_CONFIG);
        omissions.push(format!("the files that {path} names: {}", problem.message));
    }
    let mut shared = Shared::read(layout).unwrap_or_else(|error| {
        omissions.push(format!("some of the balancer's settings: {}", describe(error)));
        None
    });
    if let Some(shared) = &mut shared {
        // What does not fit still comes back with each host's balancer.yaml.
        Invitation::make_room(shared);
    }
    let snapshot = match outage {
        _ if !record.has(NODE) => Ok(None),
        Some(why) => Err(why),
        None => Box::pin(download(session, layout)).await.map(Some).map_err(describe),
    };
    let snapshot = snapshot.unwrap_or_else(|why| {
        omissions.insert(0, format!("the registry: {why}"));
        None
    });
    let manifest = Manifest {
        format: FORMAT,
        created_at_ms: unix_ms(SystemTime::now()),
        root: layout.shown(""),
        host,
        shared,
        services,
        files: files.access,
        omissions,
    };
    Ok(Archive { manifest, contents: files.contents, snapshot })
}

/// Returns a snapshot of the registry in an unnamed file.
async fn download(session: &mut Session<'_>, layout: &Layout) -> Result<File, CliError> {
    let mut file = tempfile::tempfile().map_err(no_room)?;
    layout.connect_as_root(session, &layout.endpoints()?)?;
    Box::pin(snapshot::download(session, &mut file, no_room)).await.map_err(|error| match error {
        CliError::Call { what, error, .. } if matches!(error.code(), Code::Unavailable | Code::Timeout) => {
            layout::failed(&what, &error)
        }
        other => other,
    })?;
    Ok(file)
}

fn describe(error: CliError) -> String {
    let (_, what, hint) = error.explain(&[]);
    if hint.is_empty() { what } else { format!("{what}; {hint}") }
}

impl Collector<'_> {
    fn add_all(&mut self, record: &Record, services: &[&str]) {
        let (layout, etc) = (self.layout, self.layout.path(layout::ETC));
        let servers = [
            record.has_balancer().then_some((layout::BALANCER_CONFIG, BALANCER_USER)),
            record.has(NODE).then_some((layout::NODE_CONFIG, NODE_USER)),
        ];
        for (config, user) in servers.into_iter().flatten() {
            let settings = parse(&layout.read(config).ok().flatten().unwrap_or_default());
            self.add_named(&named::by_setting(&etc, "", &settings), Some(user));
        }
        for path in OWN_FILES {
            self.add(&layout.path(path), None);
        }
        let units = layout.file_names(layout::UNITS).unwrap_or_else(|error| {
            self.missing.insert(layout.path(layout::UNITS), describe(error));
            Vec::new()
        });
        for name in units.iter().filter(|name| name.starts_with("flux-") && name.ends_with(".d")) {
            self.add(&layout.path(layout::UNITS).join(name), None);
        }
        let mut paths = Vec::new();
        for (path, bytes) in &self.contents {
            if path.starts_with(layout::UNITS) {
                paths.extend(named::by_drop_in(&String::from_utf8_lossy(bytes), services));
            } else if path.starts_with(layout::SERVICES) {
                paths.extend(named::by_service(&String::from_utf8_lossy(bytes)));
            }
        }
        self.add_named(&paths, None);
        self.add(&etc, None);
    }

    fn add_named(&mut self, paths: &[PathBuf], reader: Option<&str>) {
        let files = paths.iter().map(|path| without_dots(path)).filter(|path| path.is_file());
        files.for_each(|path| self.add(&path, reader));
    }

    /// Adds a file or a directory, or notes why it cannot. It follows links.
    fn add(&mut self, path: &Path, reader: Option<&str>) {
        match self.try_add(path, reader) {
            // A dangling link, or a file that this host's roles do not need.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => drop(self.missing.insert(path.to_owned(), error.to_string())),
            Ok(()) => {}
        }
    }

    fn try_add(&mut self, path: &Path, reader: Option<&str>) -> io::Result<()> {
        let Ok(relative) = path.strip_prefix(self.layout.path("")) else { return Ok(()) };
        let relative = relative.to_str().ok_or_else(|| io::Error::other("its name is not UTF-8"))?;
        if !is_wanted(relative) || self.access.contains_key(relative) {
            return Ok(());
        }
        let found = fs::metadata(path)?;
        if found.is_dir() {
            let id = (found.dev(), found.ino());
            if self.parents.contains(&id) {
                return Err(io::Error::other("it is a link to a directory that contains it"));
            }
            let entries = fs::read_dir(path)?.map(|entry| Ok(entry?.path()));
            let entries = entries.collect::<io::Result<BTreeSet<PathBuf>>>()?;
            self.parents.push(id);
            entries.iter().for_each(|entry| self.add(entry, reader));
            self.parents.pop();
            return Ok(());
        } else if !found.is_file() || found.len() > self.file_bytes_max {
            return Ok(());
        }
        let room = FILES_BYTES_MAX - self.bytes;
        let mut bytes = Vec::new();
        let fits = found.len() <= room
            && self.access.len() < FILES_MAX
            && File::open(path)?.take(room + 1).read_to_end(&mut bytes)? as u64 <= room;
        if !fits {
            return Err(io::Error::other(format!(
                "a backup holds at most {} MiB and {FILES_MAX} files; move other files out of {}",
                FILES_BYTES_MAX >> 20,
                self.layout.shown(layout::ETC)
            )));
        }
        self.bytes += bytes.len() as u64;
        let is_owner = |name: &&str| {
            User::from_name(name)
                .ok()
                .flatten()
                .is_some_and(|it| it.uid.as_raw() == found.uid() || it.gid.as_raw() == found.gid())
        };
        let mode = found.mode() & if self.is_hidden(path) { 0o700 } else { 0o777 };
        // The server may read it through a group or an ACL that the next host lacks.
        let reader = reader.filter(|_| mode & 0o004 == 0);
        let user = [BALANCER_USER, NODE_USER].into_iter().find(is_owner).or(reader).map(str::to_owned);
        self.access.insert(relative.to_owned(), Access { mode, user });
        self.contents.insert(relative.to_owned(), bytes);
        Ok(())
    }

    /// Returns whether a directory keeps other users from the file. A restore creates those with the mode 755.
    fn is_hidden(&self, path: &Path) -> bool {
        let real = path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let own = ["", layout::BALANCER_SECRETS, layout::NODE_SECRETS].map(|it| self.layout.path(it));
        let mut directories = real.ancestors().skip(1).take_while(|it| own.iter().all(|own| own != it));
        directories.any(|it| it.metadata().is_ok_and(|it| it.mode() & 0o001 == 0))
    }
}

fn is_wanted(path: &str) -> bool {
    let is_token = path.starts_with(layout::SERVICES) && path.ends_with(".token");
    !(LEFT_OUT.iter().any(|start| path.starts_with(start))
        || is_token
        || path.starts_with("run/")
        || path.ends_with(".pending")
        || path.ends_with(".partial"))
}

fn without_dots(path: &Path) -> PathBuf {
    path.components().fold(PathBuf::new(), |plain, part| match part {
        Component::ParentDir => plain.parent().unwrap_or(&plain).to_owned(),
        _ => plain.join(part),
    })
}
