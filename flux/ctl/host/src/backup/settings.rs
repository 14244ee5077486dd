//! Writes the files of a backup on a host that may have another name, address and roles.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use flux_commands::prometheus::METRICS_PORT;
use flux_session::host::layout::{self, Layout};
use flux_session::{CliError, Session};

use super::access::{self, Present};
use super::archive::Archive;
use crate::config::applied::{self, Applied};
use crate::config::differences::parse;
use crate::config::files::{PUBLIC_SOCKETS, REGISTRY_KEY, scalar};
use crate::config::lines::with_line;
use crate::config::migrate;
use crate::config::record::{BALANCER, NODE, Record};
use crate::config::sections::with_section;
use crate::config::service_files::env_value;
use crate::config::shared::{NODE_ACCESS_KEYS, Shared};
use crate::system::changes::Changes;
use crate::system::unit_syntax::assignments;

/// A line with one of these has an address that the balancer listens on.
const BINDING_KEYS: [&str; 5] = ["address:", "admin:", "metrics:", "ListenStream=", "Wants="];

const BALANCER_DROP_INS: &str = "etc/systemd/system/flux-balancer";

pub(super) struct Move<'a> {
    pub archive: &'a Archive,
    pub layout: &'a Layout,
    /// The new host.
    pub record: &'a Record,
    pub cluster: Cluster<'a>,
}

/// The cluster of the new host.
#[derive(Clone, Copy)]
pub(super) enum Cluster<'a> {
    /// `init` makes it from this backup.
    New,
    /// It runs already, and the invitation may carry its settings.
    Running(Option<&'a Shared>),
}

impl Move<'_> {
    pub fn write(&self, session: &Session<'_>, changes: &mut Changes<'_>) -> Result<(), CliError> {
        let Move { archive, layout, record, .. } = *self;
        let old = &archive.manifest.host;
        if old.has_balancer() && !self.keeps_balancer() {
            session
                .log("warning: the balancer's settings are not restored, because this host has other roles");
        }
        let authorities = layout.read(layout::CA)?.zip(archive.text(layout::CA));
        let is_same_cluster = authorities.is_some_and(|(own, saved)| own.trim() == saved.trim());
        let has_acme = parse(&layout.read(layout::BALANCER_CONFIG)?.unwrap_or_default())["acme"].is_object();
        for (path, access) in archive.manifest.files.iter().filter(|(path, _)| self.takes(path)) {
            let saved = archive.text(path).unwrap_or_default();
            let text = match path.as_str() {
                // After a rebuild from a node without a balancer, the invitation's key has sealed nothing.
                layout::SEALING_KEY if is_same_cluster && !has_acme => None,
                // The key may have been rotated since, which a later step finds out.
                layout::BACKUP_RECIPIENTS => continue,
                layout::BALANCER_CONFIG | layout::NODE_CONFIG if !parse(&saved).is_object() => {
                    let aside = format!("{path}.from-backup");
                    changes.write_bytes(&aside, &archive.contents[path], 0o600, None)?;
                    session.log(&format!(
                        "warning: the backup's {} is not valid YAML, so this host has a new one; copy your settings from {}",
                        layout.shown(path),
                        layout.shown(&aside)
                    ));
                    continue;
                }
                layout::BALANCER_CONFIG => Some(self.balancer(session, &saved)?),
                layout::NODE_CONFIG => Some(self.node(session, &saved)?),
                // The file has the backup's settings and those of the invitation.
                applied::RECORD => {
                    let mut applied: Applied = serde_json::from_str(&saved).unwrap_or_default();
                    applied.entries.extend(Applied::read(layout)?.entries);
                    Some(applied.text())
                }
                layout::CLIENT_ENV => Some(self.client(&saved)?),
                _ if path.starts_with(layout::SERVICES) => Some(self.service(&saved)),
                _ if path.starts_with(BALANCER_DROP_INS) => Some(self.listeners(&saved, str::to_owned)),
                // The cluster's keys and the user's copies may be newer.
                _ if layout.has(path) => {
                    if layout.read(path).ok().flatten().is_some_and(|own| own.trim() != saved.trim()) {
                        session.log(&format!("kept {}, which differs from the backup's", layout.shown(path)));
                    }
                    continue;
                }
                _ => None,
            };
            let (written, address) = (text.as_ref().unwrap_or(&saved), old.address.to_string());
            if old.address != record.address
                && !old.address.is_loopback()
                && replace_word(written, &address, "") != *written
            {
                session.log(&format!("warning: {} names the former address {address}", layout.shown(path)));
            }
            let directory = Path::new(path).parent().and_then(Path::to_str).unwrap_or_default();
            let mode = match directory {
                layout::VARIABLES => 0o711,
                layout::SERVICES => 0o700,
                _ => 0o755,
            };
            changes.directory(directory, mode, None, None)?;
            let bytes = text.as_ref().map_or(archive.contents[path].as_slice(), |text| text.as_bytes());
            changes.write_bytes(path, bytes, access.mode & 0o777, access.user.as_deref())?;
        }
        Ok(())
    }

    fn keeps_balancer(&self) -> bool {
        let (old, new) = (&self.archive.manifest.host, self.record);
        old.has_balancer() && new.has_balancer() && old.has(BALANCER) == new.has(BALANCER)
    }

    /// Returns whether a file suits the new host's roles and ports.
    fn takes(&self, path: &str) -> bool {
        let (old, new) = (&self.archive.manifest.host, self.record);
        // These also start the names of the servers' configuration files.
        if path.starts_with(layout::BALANCER_SECRETS) || path.starts_with(BALANCER_DROP_INS) {
            let has_same_ports =
                old.listeners(true) == new.listeners(true) && old.internal() == new.internal();
            self.keeps_balancer() && (path != PUBLIC_SOCKETS || has_same_ports)
        } else {
            !path.starts_with(layout::NODE_SECRETS) || (old.has(NODE) && new.has(NODE))
        }
    }

    fn balancer(&self, session: &Session<'_>, saved: &str) -> Result<String, CliError> {
        let saved = migrate::rename_balancer_keys(saved);
        let mut text = self.listeners(&self.paths(&saved), |address| format!("\"{address}\""));
        for (key, value) in
            [("name: ", self.record.name.clone()), (REGISTRY_KEY, self.layout.endpoints()?.join(","))]
        {
            let name = key.trim_end_matches(": ");
            let edited =
                with_line(&text, key, &scalar(&value), true).filter(|edited| parse(edited)[name] == value);
            text = edited.unwrap_or_else(|| with_section(&text, name, &value.into()));
        }
        let saved = parse(&text);
        let shared = match self.cluster {
            Cluster::Running(Some(shared)) => shared,
            Cluster::Running(None) if self.record.has(BALANCER) => {
                session.log(
                    "warning: the policies, routes and trustedProxies in balancer.yaml are the backup's, because the \
                     invitation has none to compare them with; compare them with those of another balancer",
                );
                return Ok(text);
            }
            Cluster::Running(None) | Cluster::New => return Ok(text),
        };
        let written = parse(&self.layout.read(layout::BALANCER_CONFIG)?.unwrap_or_default());
        let saved_file = |name: &str| {
            let path = self.layout.path(layout::ETC).join(name);
            self.archive.text(path.strip_prefix(self.layout.path("")).ok()?.to_str()?)
        };
        let mut narrowed = saved.clone();
        for note in access::narrow(&mut narrowed, &Present { shared, written: &written }, &saved_file) {
            session.log(&format!("warning: {note}"));
        }
        let changed =
            narrowed.as_object().into_iter().flatten().filter(|(key, value)| saved[*key] != **value);
        Ok(changed.fold(text, |text, (key, value)| with_section(&text, key, value)))
    }

    /// Adds the user's keys to the new node's file.
    fn node(&self, session: &Session<'_>, saved: &str) -> Result<String, CliError> {
        let mut text = self.layout.read(layout::NODE_CONFIG)?.unwrap_or_default();
        let (new, mut saved) = (parse(&text), parse(&self.paths(saved)));
        let path = self.layout.shown(layout::NODE_CONFIG);
        for key in NODE_ACCESS_KEYS {
            let Cluster::Running(shared) = self.cluster else { break };
            // The cluster was just rebuilt from a backup of an earlier release, which does not record these keys.
            if shared.is_some_and(|it| it.rebuilt_from_ms.is_some() && it.exposure.is_none()) {
                break;
            }
            let present = shared.and_then(|shared| shared.exposure.as_ref()?.node.as_ref()?.get(key));
            // A node without `tlsClientCa` admits more clients. A node without one of the other keys admits fewer.
            let is_restriction = key == "tlsClientCa";
            if is_restriction && saved[key].is_null() && present.is_some_and(|it| !it.is_null()) {
                session.log(&format!(
                    "warning: the inviting node has {key}, and the backup lacks it; add it to {path}"
                ));
            } else if !is_restriction
                && present != Some(&saved[key])
                && let Some(value) = saved.as_object_mut().and_then(|all| all.remove(key))
            {
                text += &format!("# {key}: {value}\n");
                session.log(&format!(
                    "warning: {key} is only a comment in {path}, because the invitation does not show that the other \
                     nodes still have that value"
                ));
            }
        }
        for (key, value) in saved.as_object().into_iter().flatten() {
            let is_of_old_node = matches!(key.as_str(), "id" | "name")
                || ["join", "members", "seedFile", "advertise"].iter().any(|start| key.starts_with(start));
            let moved = self.address(&value.to_string());
            match new.get(key).map(ToString::to_string) {
                _ if is_of_old_node => {}
                None => text += &format!("{key}: {moved}\n"),
                Some(own) if own == moved => {}
                Some(own) => session.log(&format!("warning: {key} in {path} is {own}, and was {value}")),
            }
        }
        Ok(text)
    }

    /// Adds the user's variables to the new host's.
    fn client(&self, saved: &str) -> Result<String, CliError> {
        let mut text = self.layout.read(layout::CLIENT_ENV)?.unwrap_or_default();
        let new = assignments(&text);
        for one in assignments(saved).iter().filter(|one| new.iter().all(|it| it.name != one.name)) {
            text += &format!("{}={}\n", one.name, env_value(&one.value));
        }
        Ok(text)
    }

    /// Only the flags move. An address in a command or a variable may be that of a database.
    fn service(&self, saved: &str) -> String {
        let moved = |line: &str| {
            if line.starts_with("OPTIONS=") { self.address(&self.paths(line)) } else { line.to_owned() }
        };
        saved.split_inclusive('\n').map(moved).collect()
    }

    /// Replaces the addresses that the balancer listens on. `quote` writes one that has no quotes yet.
    fn listeners(&self, text: &str, quote: fn(&str) -> String) -> String {
        let (old, new) = (&self.archive.manifest.host, self.record);
        let pairs = old.listeners(true).into_iter().zip(new.listeners(true));
        let pairs = pairs
            .chain([(old.admin(), new.admin()), (old.at(METRICS_PORT), new.at(METRICS_PORT))])
            .chain(old.internal().zip(new.internal()));
        let replace = |text: String, (from, to): (SocketAddr, SocketAddr)| {
            let bare = text
                .replace(&format!("\"{from}\""), &from.to_string())
                .replace(&format!("'{from}'"), &from.to_string());
            replace_word(&bare, &from.to_string(), &quote(&to.to_string()))
        };
        let pairs: Vec<_> = pairs.filter(|(from, to)| from != to).collect();
        let moved = |line: &str| {
            if !BINDING_KEYS.iter().any(|key| line.contains(key)) {
                return line.to_owned();
            }
            pairs.iter().copied().chain(self.sockets(line)).fold(line.to_owned(), replace)
        };
        text.split_inclusive('\n').map(moved).collect()
    }

    /// Returns the old and the new address. What listens on loopback must not become public.
    fn addresses(&self) -> Option<(IpAddr, IpAddr)> {
        let (old, new) = (self.archive.manifest.host.address, self.record.address);
        (old != new && (new.is_loopback() || !old.is_loopback())).then_some((old, new))
    }

    /// Returns each `IP:PORT` of the old host in `text`, with its successor. Only IPv6 has brackets.
    fn sockets(&self, text: &str) -> Vec<(SocketAddr, SocketAddr)> {
        let Some((old, new)) = self.addresses() else { return Vec::new() };
        let words = text.split(|c: char| !c.is_alphanumeric() && !".:[]".contains(c));
        let found = words.filter_map(|word| word.parse::<SocketAddr>().ok()).filter(|it| it.ip() == old);
        found.map(|it| (it, SocketAddr::new(new, it.port()))).collect()
    }

    fn address(&self, text: &str) -> String {
        let sockets = self.sockets(text).into_iter().map(|(from, to)| (from.to_string(), to.to_string()));
        let bare = self.addresses().map(|(from, to)| (from.to_string(), to.to_string()));
        sockets.chain(bare).fold(text.to_owned(), |text, (from, to)| replace_word(&text, &from, &to))
    }

    fn paths(&self, text: &str) -> String {
        let root = &self.archive.manifest.root;
        [layout::ETC, "var/lib/flux-"].iter().fold(text.to_owned(), |text, start| {
            text.replace(&format!("{root}{start}"), &self.layout.shown(start))
        })
    }
}

/// Replaces `from` where it is not a part of a longer address.
fn replace_word(text: &str, from: &str, to: &str) -> String {
    let (mut result, mut done) = (String::new(), 0);
    for (at, _) in text.match_indices(from) {
        let end = at + from.len();
        if !text[..at].ends_with(char::is_alphanumeric) && !text[end..].starts_with(char::is_alphanumeric) {
            result.extend([&text[done..at], to]);
            done = end;
        }
    }
    result + &text[done..]
}
