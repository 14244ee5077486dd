//! Writes the files of a backup on a host that may have another name, address and roles.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use super::archive::Archive;
use crate::commands::prometheus::METRICS_PORT;
use crate::install::changes::Changes;
use crate::install::differences::parse;
use crate::install::files::{REGISTRY_KEY, scalar};
use crate::install::layout::{self, Layout};
use crate::install::record::{BALANCER, NODE, Record};
use crate::install::refresh::with_line;
use crate::install::service_files::env_value;
use crate::install::unit_syntax::assignments;
use crate::supervisor::ADDRESS_VARIABLE;
use crate::{CliError, Session};

/// A line with one of these has an address that the balancer listens on.
const BINDING_KEYS: [&str; 5] = ["address:", "admin:", "metrics:", "ListenStream=", "Wants="];

const BALANCER_DROP_INS: &str = "etc/systemd/system/flux-balancer";
const SOCKETS: &str = "etc/systemd/system/flux-balancer.socket.d/10-host.conf";

pub(super) struct Move<'a> {
    pub archive: &'a Archive,
    pub layout: &'a Layout,
    /// The new host.
    pub record: &'a Record,
}

impl Move<'_> {
    pub fn write(&self, session: &Session<'_>, changes: &mut Changes<'_>) -> Result<(), CliError> {
        let Move { archive, layout, record } = *self;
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
                layout::BACKUP_RECIPIENTS if !is_same_cluster => continue,
                layout::BACKUP_RECIPIENTS => None,
                layout::BALANCER_CONFIG => Some(self.balancer(&saved)?),
                layout::NODE_CONFIG => Some(self.node(session, &saved)?),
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
            self.keeps_balancer() && (path != SOCKETS || has_same_ports)
        } else {
            !path.starts_with(layout::NODE_SECRETS) || (old.has(NODE) && new.has(NODE))
        }
    }

    fn balancer(&self, saved: &str) -> Result<String, CliError> {
        let mut text = self.listeners(&self.paths(saved), |address| format!("\"{address}\""));
        for (key, value) in
            [("name: ", self.record.name.clone()), (REGISTRY_KEY, self.layout.endpoints()?.join(","))]
        {
            let name = key.trim_end_matches(": ");
            let edited =
                with_line(&text, key, &scalar(&value), true).filter(|edited| parse(edited)[name] == value);
            // Any other layout is written anew, without its comments.
            text = edited.unwrap_or_else(|| {
                let mut all = parse(&text).as_object().cloned().unwrap_or_default();
                all.insert(name.to_owned(), value.into());
                all.iter().map(|(key, value)| format!("{key}: {value}\n")).collect()
            });
        }
        Ok(text)
    }

    /// Adds the user's keys to the new node's file.
    fn node(&self, session: &Session<'_>, saved: &str) -> Result<String, CliError> {
        let mut text = self.layout.read(layout::NODE_CONFIG)?.unwrap_or_default();
        let (new, saved) = (parse(&text), parse(&self.paths(saved)));
        for (key, value) in saved.as_object().into_iter().flatten() {
            let is_of_old_node = matches!(key.as_str(), "id" | "name")
                || ["join", "members", "seedFile", "advertise"].iter().any(|start| key.starts_with(start));
            let moved = self.address(&value.to_string());
            match new.get(key).map(ToString::to_string) {
                _ if is_of_old_node => {}
                None => text += &format!("{key}: {moved}\n"),
                Some(own) if own == moved => {}
                Some(own) => session.log(&format!(
                    "warning: {key} in {} is {own}, and was {value}",
                    self.layout.shown(layout::NODE_CONFIG)
                )),
            }
        }
        Ok(text)
    }

    /// Adds the user's variables to the new host's.
    fn client(&self, saved: &str) -> Result<String, CliError> {
        let mut text = self.layout.read(layout::CLIENT_ENV)?.unwrap_or_default();
        let new = assignments(&text);
        let [from, to] = [&self.archive.manifest.host, self.record].map(|host| host.address.to_string());
        for one in assignments(saved).iter().filter(|one| new.iter().all(|it| it.name != one.name)) {
            let value = if one.name == ADDRESS_VARIABLE && one.value == from { &to } else { &one.value };
            text += &format!("{}={}\n", one.name, env_value(value));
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
