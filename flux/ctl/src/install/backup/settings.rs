//! Writes the files of a backup on a host that may have another name, address and roles.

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
use crate::{CliError, Session};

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
        let keeps_balancer =
            old.has_balancer() && record.has_balancer() && old.has(BALANCER) == record.has(BALANCER);
        if old.has_balancer() && !keeps_balancer {
            session
                .log("warning: the balancer's settings are not restored, because this host has other roles");
        }
        let keeps_node = old.has(NODE) && record.has(NODE);
        let is_same_cluster = layout
            .read(layout::CA)?
            .zip(archive.text(layout::CA))
            .is_some_and(|(own, saved)| own.trim() == saved.trim());
        for (path, access) in &archive.manifest.files {
            let is_in = |starts: &[&str]| starts.iter().any(|start| path.starts_with(start));
            let saved = archive.text(path).unwrap_or_default();
            let text = match path.as_str() {
                _ if is_in(&[layout::BALANCER_SECRETS, "etc/systemd/system/flux-balancer"])
                    && !keeps_balancer =>
                {
                    continue;
                }
                _ if is_in(&[layout::NODE_SECRETS]) && !keeps_node => continue,
                layout::BACKUP_RECIPIENTS if !is_same_cluster => continue,
                layout::BACKUP_RECIPIENTS => None,
                SOCKETS
                    if old.listeners(true) != record.listeners(true)
                        || old.internal() != record.internal() =>
                {
                    continue;
                }
                layout::BALANCER_CONFIG if !keeps_balancer => continue,
                layout::NODE_CONFIG if !keeps_node => continue,
                layout::BALANCER_CONFIG => Some(self.balancer(&saved)?),
                layout::NODE_CONFIG => Some(self.node(&saved)?),
                layout::CLIENT_ENV => Some(self.client(&saved)?),
                _ if is_in(&[layout::SERVICES]) => Some(self.service(&saved)),
                _ if is_in(&["etc/systemd/system/flux-balancer"]) => {
                    Some(self.listeners(&saved, str::to_owned))
                }
                // The cluster's keys and the user's copies may be newer.
                _ if layout.has(path) => continue,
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
            changes.directory(
                directory,
                if directory == layout::VARIABLES {
                    0o711
                } else if directory == layout::SERVICES {
                    0o700
                } else {
                    0o755
                },
                None,
                None,
            )?;
            let bytes = text.as_ref().map_or(archive.contents[path].as_slice(), |text| text.as_bytes());
            changes.write_bytes(path, bytes, access.mode & 0o777, access.user.as_deref())?;
        }
        Ok(())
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
    fn node(&self, saved: &str) -> Result<String, CliError> {
        let mut text = self.layout.read(layout::NODE_CONFIG)?.unwrap_or_default();
        let (new, saved) = (parse(&text), parse(&self.paths(saved)));
        for (key, value) in saved.as_object().into_iter().flatten() {
            let is_of_old_node =
                ["join", "members", "seedFile", "advertise"].iter().any(|start| key.starts_with(start));
            if new.get(key).is_none() && !is_of_old_node {
                text += &format!("{key}: {}\n", self.address(&value.to_string()));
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
        let text = pairs.filter(|(from, to)| from != to).fold(text.to_owned(), |text, (from, to)| {
            let bare = text
                .replace(&format!("\"{from}\""), &from.to_string())
                .replace(&format!("'{from}'"), &from.to_string());
            replace_word(&bare, &from.to_string(), &quote(&to.to_string()))
        });
        let binds = |line: &str| {
            ["address:", "admin:", "metrics:", "ListenStream="].iter().any(|key| line.contains(key))
        };
        text.split_inclusive('\n')
            .map(|line| if binds(line) { self.address(line) } else { line.to_owned() })
            .collect()
    }

    /// What listens on loopback must not become public.
    fn address(&self, text: &str) -> String {
        let (old, new) = (self.archive.manifest.host.address, self.record.address);
        if old.is_loopback() && !new.is_loopback() {
            text.to_owned()
        } else {
            replace_word(text, &old.to_string(), &new.to_string())
        }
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
