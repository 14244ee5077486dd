//! The `hosts refresh` command, which keeps the nodes' addresses and keepalived's peers in a host's files current.
//!
//! Running programs follow the members by themselves, but start from these files.

use flux_client::{ErrorKind, Member};
use flux_session::host::layout::{self, ENDPOINTS_VARIABLE, Layout, failed};
use flux_session::output::line;
use flux_session::registry::host_list;
use flux_session::{CliError, Session};
use serde_json::json;

use crate::config::files::{JOIN_KEY, REGISTRY_KEY, scalar};
use crate::config::lines::with_line;
use crate::config::record::{NODE, Record};
use crate::float;
use crate::servers::checks;
use crate::system::changes::Changes;

pub(crate) async fn run(session: &mut Session<'_>, layout: &Layout) -> Result<(), CliError> {
    checks::system(layout)?;
    let record = Record::complete(layout)?;
    let known = layout.endpoints()?;
    layout.connect(session, &known)?;
    // The linearizable read finds a node that is up to date.
    let members = async { session.client.services().await.and(session.client.members().await) };
    let members = Box::pin(members).await;
    if members.as_ref().err().is_none_or(|error| error.kind() == ErrorKind::Unauthenticated) {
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
            let updated =
                Box::pin(float::update(layout, &mut changes, &Record::complete(layout)?, hosts.as_deref()))
                    .await;
            changes.are_kept = true;
            updated
        }
    };
    let result = result.await;
    changes.end(session, result).await?;
    if session.output.json { session.print(&line(&json!({"endpoints": endpoints}))) } else { Ok(()) }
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
