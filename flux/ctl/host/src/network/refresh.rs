//! The `hosts refresh` command, which keeps the nodes' addresses and keepalived's peers in a host's files current.
//!
//! Running programs follow the members by themselves, but start from these files.

use std::fs::{self, File};
use std::io::{BufReader, Read as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::time::SystemTime;

use flux_client::internal::{Following, is_endpoint};
use flux_client::{Code, Member};
use flux_session::host::layout::{self, ENDPOINTS_VARIABLE, Layout, failed};
use flux_session::output::line;
use flux_session::registry::host_list;
use flux_session::{CliError, Session};
use nix::libc::{O_NOFOLLOW, O_NONBLOCK};
use serde::Deserialize;
use serde_json::json;

use crate::config::files::{JOIN_KEY, REGISTRY_KEY, scalar};
use crate::config::lines::with_line;
use crate::config::record::{NODE, Record};
use crate::float;
use crate::servers::checks;
use crate::system::changes::Changes;

/// The limits for a balancer's cache, which a less privileged user writes.
const CACHE_BYTES_MAX: u64 = 256 << 20;
const LEARNED_MAX: usize = 16;

/// The part of a balancer's cache that names the nodes.
#[derive(Deserialize)]
struct Cache {
    following: Following,
}

pub(crate) async fn run(session: &mut Session<'_>, layout: &Layout) -> Result<(), CliError> {
    checks::system(layout)?;
    let record = Record::complete(layout)?;
    let known = layout.endpoints()?;
    layout.connect(session, &[known.clone(), learned_members(layout)].concat())?;
    // The linearizable read finds a node that is up to date.
    let members = async { session.client.services().await.and(session.client.members().await) };
    let members = Box::pin(members).await;
    if members.as_ref().err().is_none_or(|error| error.code() == Code::Unauthenticated) {
        float::follow_membership(session, layout, members.is_ok()).await;
    }
    let members = members.map_err(|error| failed("cannot list the nodes", &error))?.value;
    let hosts = if layout.has(float::DIRECTORY) { host_list::fetch_brief(session).await.ok() } else { None };
    let endpoints: Vec<&str> = members.iter().map(|member| member.rest.as_str()).collect();
    let mut changes = Changes::new(layout);
    let result = async {
        changes.lock(session).await?;
        // The command that held the lock may have moved, recovered or reset this host.
        if endpoints.is_empty() || layout.endpoints()? != known || !layout.has(layout::HOST_TOKEN) {
            Ok(())
        } else {
            update(layout, &mut changes, &record, &members, &endpoints.join(","))?;
            // `hosts ports` may have changed the record meanwhile.
            let updated = Box::pin(float::update(
                session,
                layout,
                &mut changes,
                &Record::complete(layout)?,
                hosts.as_deref(),
            ))
            .await;
            changes.are_kept = true;
            updated
        }
    };
    let result = result.await;
    changes.end(session, result).await?;
    if session.output.json { session.print(&line(&json!({"endpoints": endpoints}))) } else { Ok(()) }
}

/// Returns the members that this host's balancer has learned. All nodes in the host's files may have been replaced.
fn learned_members(layout: &Layout) -> Vec<String> {
    // An older cache may name the nodes of a cluster that this host has left.
    let Ok(since) = fs::metadata(layout.path(layout::CLIENT_ENV)).and_then(|file| file.modified()) else {
        return Vec::new();
    };
    let names = layout.file_names(layout::BALANCER_STATE).unwrap_or_default();
    names
        .iter()
        .filter(|name| name.starts_with("endpoints-"))
        .filter_map(|name| read_cache(&layout.path(layout::BALANCER_STATE).join(name), since))
        .flat_map(|cache| cache.following.members)
        // The host's token must go only to a server that has a certificate from the cluster's CA.
        .filter(|url| url.starts_with("https://") && !url.contains(',') && is_endpoint(url))
        .map(|url| url.to_string())
        .take(LEARNED_MAX)
        .collect()
}

/// Returns `None` if the file is not a cache, or was written before `since`.
fn read_cache(path: &Path, since: SystemTime) -> Option<Cache> {
    let file = File::options().read(true).custom_flags(O_NOFOLLOW | O_NONBLOCK).open(path).ok()?;
    if file.metadata().ok()?.modified().ok()? < since {
        return None;
    }
    serde_json::from_reader(BufReader::new(file.take(CACHE_BYTES_MAX))).ok()
}

pub(crate) fn update(
    layout: &Layout,
    changes: &mut Changes<'_>,
    record: &Record,
    members: &[Member],
    endpoints: &str,
) -> Result<(), CliError> {
    let mut set = |path: &str, key: &str, value: &str, adds: bool| -> Result<(), CliError> {
        match layout.read(path)?.and_then(|text| with_line(&text, key, value, adds)) {
            Some(text) => changes.edit(path, &text).map(drop),
            None => Ok(()),
        }
    };
    set(layout::CLIENT_ENV, ENDPOINTS_VARIABLE, endpoints, false)?;
    if record.has_balancer() {
        set(layout::BALANCER_CONFIG, REGISTRY_KEY, &scalar(endpoints), false)?;
    }
    // Without `join`, a first node that has lost its data would start a second cluster at the address of this one.
    let other = members.iter().find(|member| member.id != record.node_id).filter(|_| record.has(NODE));
    if let Some(peer) = other.and_then(|member| member.peer.rsplit("://").next()) {
        let has_members = layout.read(layout::NODE_CONFIG)?.is_some_and(|text| text.contains("\nmembers:"));
        set(layout::NODE_CONFIG, JOIN_KEY, &scalar(peer), !has_members)?;
    }
    Ok(())
}
