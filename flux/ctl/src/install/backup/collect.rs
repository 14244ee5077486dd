//! Gathers what a backup holds.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};
use std::time::SystemTime;
use std::{fs, io};

use flux_client::Code;
use nix::unistd::User;

use super::archive::{Access, Archive, FILES_BYTES_MAX, FILES_MAX, FORMAT, Manifest, no_room, unreadable};
use super::named;
use crate::commands::snapshot;
use crate::install::differences::parse;
use crate::install::invitation::Invitation;
use crate::install::layout::{self, BALANCER_USER, Layout, NODE_USER};
use crate::install::record::{NODE, Origin, Record};
use crate::install::service;
use crate::install::shared::Shared;
use crate::output::unix_ms;
use crate::{CliError, Session};

/// The private key, and what a restore makes anew. Copies with a longer name are left out too.
const LEFT_OUT: [&str; 10] = [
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

struct Collector<'a> {
    layout: &'a Layout,
    access: BTreeMap<String, Access>,
    contents: BTreeMap<String, Vec<u8>>,
    bytes: u64,
}

pub(super) async fn collect(
    session: &mut Session<'_>,
    layout: &Layout,
    record: &Record,
) -> Result<Archive, CliError> {
    let mut files = Collector { layout, access: BTreeMap::new(), contents: BTreeMap::new(), bytes: 0 };
    let services = Box::pin(service::restore::installed(session, layout)).await?;
    files.add_all(record, &Vec::from_iter(services.iter().map(|it| it.name.as_str())))?;
    let mut shared = Shared::read(layout)?;
    if let Some(shared) = shared.as_mut().filter(|shared| !Invitation::can_carry(shared)) {
        // They still come back with each host's balancer.yaml.
        shared.policies.clear();
    }
    let manifest = Manifest {
        format: FORMAT,
        created_at_ms: unix_ms(SystemTime::now()),
        root: layout.shown(""),
        // The first host's origin has an invitation's secret.
        host: Record { origin: Origin::Join { invitation_id: String::new() }, ..record.clone() },
        shared,
        services,
        files: files.access,
    };
    let mut snapshot = record.has(NODE).then(tempfile::tempfile).transpose().map_err(no_room)?;
    if let Some(file) = &mut snapshot {
        layout.connect_as_root(session, &layout.endpoints()?)?;
        Box::pin(snapshot::download(session, file, no_room)).await.map_err(|error| match error {
            CliError::Call { what, error, .. }
                if matches!(error.code(), Code::Unavailable | Code::Timeout) =>
            {
                layout::failed(&what, &error)
            }
            other => other,
        })?;
    }
    Ok(Archive { manifest, contents: files.contents, snapshot })
}

impl Collector<'_> {
    fn add_all(&mut self, record: &Record, services: &[&str]) -> Result<(), CliError> {
        let (layout, etc) = (self.layout, self.layout.path(layout::ETC));
        let servers = [
            record.has_balancer().then_some((layout::BALANCER_CONFIG, BALANCER_USER)),
            record.has(NODE).then_some((layout::NODE_CONFIG, NODE_USER)),
        ];
        for (config, user) in servers.into_iter().flatten() {
            let settings = parse(&layout.read(config)?.unwrap_or_default());
            self.add_named(&named::by_setting(&etc, "", &settings), Some(user))?;
        }
        self.add(&etc, None)?;
        for name in layout.file_names(layout::UNITS)? {
            if name.starts_with("flux-") && name.ends_with(".d") {
                self.add(&layout.path(layout::UNITS).join(name), None)?;
            }
        }
        let mut paths = Vec::new();
        for (path, bytes) in &self.contents {
            if path.starts_with(layout::UNITS) {
                paths.extend(named::by_drop_in(&String::from_utf8_lossy(bytes), services));
            } else if path.starts_with(layout::SERVICES) {
                paths.extend(named::by_service(&String::from_utf8_lossy(bytes)));
            }
        }
        self.add_named(&paths, None)
    }

    fn add_named(&mut self, paths: &[PathBuf], reader: Option<&str>) -> Result<(), CliError> {
        let mut files = paths.iter().map(|path| without_dots(path)).filter(|path| path.is_file());
        files.try_for_each(|path| self.add(&path, reader))
    }

    /// Adds a file or a directory. It follows links, and the system's limit on those ends a loop with an error.
    fn add(&mut self, path: &Path, reader: Option<&str>) -> Result<(), CliError> {
        let relative = path.strip_prefix(self.layout.path("")).ok().and_then(Path::to_str);
        let Some(relative) = relative.filter(|it| is_wanted(it) && !self.access.contains_key(*it)) else {
            return Ok(());
        };
        let found = match fs::metadata(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            found => found.map_err(|error| unreadable(path, &error))?,
        };
        if found.is_dir() {
            return self
                .layout
                .file_names(relative)?
                .iter()
                .try_for_each(|name| self.add(&path.join(name), reader));
        } else if !found.is_file() {
            return Ok(());
        }
        self.bytes += found.len();
        if self.bytes > FILES_BYTES_MAX || self.access.len() == FILES_MAX {
            return Err(CliError::Refused {
                what: format!(
                    "with {}, the settings exceed {} MiB or {FILES_MAX} files",
                    path.display(),
                    FILES_BYTES_MAX >> 20
                ),
                hint: format!("move other files out of {}", self.layout.shown(layout::ETC)),
            });
        }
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
        self.contents.insert(relative.to_owned(), fs::read(path).map_err(|error| unreadable(path, &error))?);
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
