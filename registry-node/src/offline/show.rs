//! The text and JSON output of `registry-node inspect`.
//!
//! Tools parse the output of `--log`, so its format is fixed. See `docs/internals/node-failures.md`.

use std::{
    io::{self, Write as _},
    path::Path,
};

use flux_input::escape::printable_json;
use registry_catalog::{
    Applied, CheckKind, Command, Foreign, Health, Outcome, Proposal, Protocol, Record, Scope, Spec, Status,
    Token,
    keys::{KeyCommand, KeyResult},
};
use registry_core::consensus::{Content, EntryId, Peer, StoreReport};
use registry_storage::StoreKind;
use serde_json::{Map, Value, json};

use super::DirectoryReport;

/// Prints a summary with one line per item.
pub fn text(dir: &Path, found: &DirectoryReport) -> io::Result<()> {
    let mut out = io::stdout().lock();
    let DirectoryReport { files, format, log_store, report } = found;
    let none = || "none".to_owned();
    let bytes: u64 = files.iter().map(|(_, bytes)| bytes).sum();
    let owner = report
        .identity
        .as_ref()
        .map_or_else(none, |it| format!("node {} of cluster {}", it.node_id, it.cluster_id));
    writeln!(out, "directory  {}", dir.display())?;
    writeln!(out, "belongs to {owner}")?;
    writeln!(out, "format     {}", format.map_or_else(none, |format| format.to_string()))?;
    writeln!(out, "log store  {}", log_store.map_or("unknown", StoreKind::name))?;
    writeln!(out, "size       {bytes} bytes in {} files", files.len())?;
    let vote = report.vote.map_or_else(none, |vote| {
        format!("term {} for node {}{}", vote.term, vote.node, if vote.elected { ", elected" } else { "" })
    });
    writeln!(out, "vote       {vote}")?;
    let entry_id = |entry_id: Option<EntryId>| {
        entry_id.map_or_else(none, |entry_id| format!("{} (term {})", entry_id.index, entry_id.term))
    };
    writeln!(out, "committed  {}", entry_id(report.committed))?;
    writeln!(out, "purged     {}", entry_id(report.purged))?;
    let log = match (report.log.first(), report.log.last()) {
        (Some(first), Some(last)) => {
            format!(
                "{} to {} (term {}), {} entries",
                first.entry_id.index,
                last.entry_id.index,
                last.entry_id.term,
                report.log.len()
            )
        }
        _ => none(),
    };
    writeln!(out, "log        {log}")?;
    let snapshot = report.snapshot.map_or_else(none, |it| {
        let (revision, instances, bytes) = (it.revision, it.instances, it.bytes);
        format!("{}: revision {revision}, {instances} instances, {bytes} bytes", entry_id(Some(it.last)))
    });
    writeln!(
        out,
        "durable    {}",
        report.promised.map_or_else(none, |end| format!("all entries below index {end}"))
    )?;
    writeln!(out, "snapshot   {snapshot}")?;
    let catalog = report.catalog.as_ref().map_or_else(none, |(at, catalog)| {
        format!("after {}: revision {}, {} instances", entry_id(*at), catalog.revision(), catalog.len())
    });
    writeln!(out, "catalog    {catalog}")?;
    for peer in &report.members {
        let part = if peer.voter { "voter" } else { "learner" };
        writeln!(out, "member     {} {} ({part}) {}", peer.id, peer.address.name, peer.address.peer)?;
    }
    for note in &report.notes {
        writeln!(out, "note       {}: {}", note.location, note.what)?;
    }
    for corruption in &report.corruptions {
        writeln!(out, "DAMAGED    {}: {}", corruption.location, corruption.what)?;
    }
    writeln!(out, "{}", if report.corruptions.is_empty() { "intact" } else { "DAMAGED" })
}

/// Prints the summary as one JSON object.
pub fn json(dir: &Path, found: &DirectoryReport) -> io::Result<()> {
    let DirectoryReport { files, format, log_store, report } = found;
    let identity = report.identity.as_ref();
    let files =
        files.iter().map(|(path, bytes)| json!({ "path": path.display().to_string(), "bytes": bytes }));
    let corruptions = report
        .corruptions
        .iter()
        .map(|corruption| json!({ "place": corruption.location, "what": corruption.what }));
    let notes = report.notes.iter().map(|note| json!({ "place": note.location, "what": note.what }));
    let value = json!({
        "dir": dir.display().to_string(),
        "cluster_id": identity.map(|it| &it.cluster_id),
        "node_id": identity.map(|it| it.node_id),
        "format": format,
        "log_store": log_store.map(StoreKind::name),
        "vote": report.vote.map(|it| json!({ "term": it.term, "node": it.node, "elected": it.elected })),
        "committed": report.committed.map(entry_id),
        "purged": report.purged.map(entry_id),
        "log": report.log.first().zip(report.log.last()).map(|(first, last)| json!({
            "first": entry_id(first.entry_id), "last": entry_id(last.entry_id), "entries": report.log.len(),
        })),
        "snapshot": report.snapshot.map(|it| json!({
            "last": entry_id(it.last), "revision": it.revision, "instances": it.instances, "bytes": it.bytes, "chunks": it.chunks,
        })),
        "catalog": report.catalog.as_ref().map(|(at, catalog)| json!({
            "last": at.map(entry_id), "revision": catalog.revision(), "instances": catalog.len(),
            "hash": format!("{:016x}", catalog.hash()),
        })),
        "members": report.members.iter().map(member).collect::<Vec<_>>(),
        "files": files.collect::<Vec<_>>(),
        "promised": report.promised,
        "flaws": corruptions.collect::<Vec<_>>(),
        "notes": notes.collect::<Vec<_>>(),
        "sound": report.corruptions.is_empty(),
    });
    writeln!(io::stdout().lock(), "{}", printable_json(&format!("{value:#}")))
}

/// Prints the log as JSON Lines: one object per command, and one per entry without commands.
pub fn log(report: &StoreReport) -> io::Result<()> {
    let mut out = io::BufWriter::new(io::stdout().lock());
    for line in log_lines(report) {
        writeln!(out, "{}", printable_json(&line.to_string()))?;
    }
    out.flush()
}

pub(super) fn log_lines(report: &StoreReport) -> impl Iterator<Item = Value> {
    let committed = report.certain().map(|certain| certain.index);
    report.log.iter().flat_map(move |entry| {
        let EntryId { index, term, leader } = entry.entry_id;
        let known = committed.is_some_and(|committed| index <= committed);
        let location = json!({ "index": index, "term": term, "leader": leader, "committed": known });
        let with = move |more: Value| {
            let mut line = Map::new();
            for part in [location.clone(), more] {
                line.extend(part.as_object().cloned().unwrap_or_default());
            }
            Value::Object(line)
        };
        match &entry.content {
            Content::Blank => vec![with(json!({ "command": { "do": "blank" } }))],
            Content::Members(members) => {
                let members: Vec<Value> = members.iter().map(member).collect();
                vec![with(json!({ "command": { "do": "members", "members": members } }))]
            }
            Content::Commands(commands) => {
                let line = |(at, (proposal, applied)): (usize, &(Proposal, Option<Applied>))| {
                    with(command_line(at, proposal, applied.as_ref()))
                };
                commands.iter().enumerate().map(line).collect()
            }
        }
    })
}

fn command_line(position: usize, proposal: &Proposal, applied: Option<&Applied>) -> Value {
    json!({
        "position": position,
        "command": command(&proposal.command),
        "revision": applied.map(|applied| applied.revision),
        "changed": applied.map(|applied| !applied.events.is_empty() || applied.keys.is_some()),
        "outcome": applied.map(|applied| outcome(&applied.outcome)),
        "client": proposal.origin.as_ref().map(|origin| &origin.client),
        "seq": proposal.origin.as_ref().map(|origin| origin.seq),
        "by": proposal.cause.by,
        "why": proposal.cause.why,
        "at_ms": proposal.cause.at_ms,
        "identity": identity(&proposal.cause.identity),
        "guard": proposal.guard.as_ref().map(|guard| guard.scopes().iter().map(Scope::to_string).collect::<Vec<_>>()),
    })
}

/// Omits the values, which may be secrets.
fn key_command(command: &KeyCommand) -> Value {
    let mut fields = match command {
        KeyCommand::Txn { ops, .. } => {
            let ops = ops.iter().map(|op| json!({ "do": op.action.name(), "key": op.key }));
            json!({ "operations": ops.collect::<Vec<_>>() })
        }
        KeyCommand::CreateSession { id, .. } | KeyCommand::EndSession { id, .. } => json!({ "session": id }),
        KeyCommand::Lock { key, session, .. } | KeyCommand::Unlock { key, session } => {
            json!({ "key": key, "session": session })
        }
        KeyCommand::Expire { term, timers } => json!({ "term": term, "timers": timers }),
        KeyCommand::SetRemaining { term, timers } => json!({ "term": term, "remaining_ms": timers }),
        KeyCommand::Stage { upload, .. } | KeyCommand::Commit { upload, .. } => {
            json!({ "upload": format!("{upload:016x}") })
        }
        KeyCommand::EndDelay { key } => json!({ "key": key }),
        KeyCommand::EndWait | KeyCommand::Resume { .. } => json!({}),
    };
    fields["do"] = command.name().into();
    fields
}

fn command(command: &Command) -> Value {
    match command {
        Command::Register { spec, expected } => {
            json!({ "do": "register", "id": spec.id.as_str(), "instance": instance(spec), "expected_revision": expected })
        }
        Command::Deregister { id, reg_rev } => {
            json!({ "do": "deregister", "id": id.as_str(), "reg_rev": reg_rev })
        }
        Command::SetStatus { id, status: to, reg_rev } => {
            json!({ "do": "set_status", "id": id.as_str(), "status": status(*to), "reg_rev": reg_rev })
        }
        Command::Expire { term, victims } => {
            let victims =
                victims.iter().map(|(id, reg_rev)| json!({ "id": id.as_str(), "reg_rev": reg_rev }));
            json!({ "do": "expire", "term": term, "instances": victims.collect::<Vec<_>>() })
        }
        Command::SetFeatureLevel { level } => json!({ "do": "set_feature_level", "level": level }),
        Command::Join { id, name, service } => {
            json!({ "do": "join", "id": id, "name": name, "service": service })
        }
        Command::JoinAt { id, name, place } => {
            json!({ "do": "join", "id": id, "name": name, "place": place })
        }
        Command::SetPhase { id, phase, .. } => json!({ "do": "set_phase", "id": id, "phase": phase }),
        Command::Leave { id } => json!({ "do": "leave", "id": id }),
        Command::SetSettings { service, change } => {
            json!({
                "do": "set_settings", "service": service, "min_ready": change.min_ready, "traffic": change.traffic,
                "min_drain_ms": change.min_drain_ms, "previous_traffic": change.previous_traffic,
                "internal": change.internal, "max_requests": change.max_requests, "calls": change.calls,
                "alerts_off": change.alerts_off,
            })
        }
        Command::Drain { term, id, reg_rev, ready } => {
            json!({ "do": "drain", "term": term, "id": id, "reg_rev": reg_rev, "ready_mod_revs": ready })
        }
        Command::Retire { term, id, reg_rev, ready } => {
            json!({ "do": "retire", "term": term, "id": id, "reg_rev": reg_rev, "ready_mod_revs": ready })
        }
        Command::CreateToken { token: created, restored } => {
            json!({ "do": "create_token", "token": token(created), "restored": restored })
        }
        Command::RevokeToken { name } => json!({ "do": "revoke_token", "name": name }),
        Command::Keys(command) => key_command(command),
        Command::Lineage(command) => json!({ "do": command.name() }),
        Command::SetRoutes(change) => {
            let routes: Vec<_> =
                change.put.iter().map(|route| json!({ "id": route.id, "name": route.name })).collect();
            json!({ "do": "set_routes", "service": change.service, "routes": routes, "remove": change.remove })
        }
        Command::WriteRows { table, writes } => {
            let keys: Vec<&str> = writes.iter().map(|write| &*write.key).collect();
            json!({ "do": "write_rows", "table": table.as_str(), "keys": keys })
        }
        Command::SetHealth { term, id, reg_rev, check, health: to, output } => json!({
            "do": "set_health", "term": term, "id": id, "reg_rev": reg_rev, "check": check, "health": health(*to),
            "output": output,
        }),
    }
}

/// Describes a token without the hash of its secret.
fn token(token: &Token) -> Value {
    json!({
        "name": token.name,
        "grants": token.grants.to_strings(),
        "created_at_ms": token.created_at_ms,
        "expires_at_ms": token.expires_at_ms,
        "created_by": token.created_by,
    })
}

fn identity(identity: &str) -> Option<&str> {
    Some(identity).filter(|identity| !identity.is_empty())
}

fn outcome(outcome: &Outcome) -> &'static str {
    match outcome {
        Outcome::Registered(_) => "registered",
        Outcome::Deregistered { found: true } => "deregistered",
        Outcome::Deregistered { found: false } => "not_found",
        Outcome::StatusSet(_) => "status_set",
        Outcome::Expired { .. } => "expired",
        Outcome::FeatureLevel(_) => "feature_level",
        Outcome::Refused(_) => "refused",
        Outcome::Joined => "joined",
        Outcome::Left { found: true } => "left",
        Outcome::Left { found: false } => "not_found",
        Outcome::SettingsSet { .. } => "settings_set",
        Outcome::RowsWritten(_) => "rows_written",
        Outcome::Lineage { changed: true } => "changed",
        Outcome::Lineage { changed: false } => "unchanged",
        Outcome::Keys(outcome) => match outcome.result {
            KeyResult::Failed(_) | KeyResult::Refused(_) => "refused",
            KeyResult::Ended { found: false } => "not_found",
            _ => "keys_written",
        },
        Outcome::TokenCreated => "token_created",
        Outcome::TokenRevoked { found: true } => "token_revoked",
        Outcome::TokenRevoked { found: false } => "not_found",
    }
}

/// Prints the catalog as one JSON object.
pub fn catalog(report: &StoreReport) -> io::Result<()> {
    let Some((at, catalog)) = &report.catalog else {
        return writeln!(io::stdout().lock(), "null");
    };
    let instances: Vec<Value> = catalog.records().map(|it| record(it)).collect();
    let settings = catalog.settings().iter().map(|(service, settings)| {
        json!({
            "service": service, "min_ready": settings.min_ready, "traffic": settings.traffic,
            "min_drain_ms": settings.min_drain_ms, "previous_traffic": settings.previous_traffic,
            "internal": settings.internal, "max_requests": settings.max_requests, "calls": settings.calls,
            "alerts_off": settings.alerts_off,
        })
    });
    let participants = catalog.roster().iter().map(
        |(id, it)| json!({ "id": id, "name": it.name, "service": it.service, "owner": identity(&it.owner) }),
    );
    let value = json!({
        "last": at.map(entry_id),
        "revision": catalog.revision(),
        "instances": instances,
        "feature_level": catalog.feature_level(),
        "expired_in_maintenance": catalog.expired_in_maintenance().map(|it| record(it)).collect::<Vec<_>>(),
        "settings": settings.collect::<Vec<_>>(),
        "settings_revision": catalog.settings().revision(),
        "participants": participants.collect::<Vec<_>>(),
        "tokens": catalog.tokens().iter().map(|it| token(it)).collect::<Vec<_>>(),
    });
    writeln!(io::stdout().lock(), "{}", printable_json(&format!("{value:#}")))
}

fn record(record: &Record) -> Value {
    let mut value = instance(&record.spec);
    value["reg_rev"] = record.reg_rev.into();
    value["mod_rev"] = record.mod_rev.into();
    let changed = &record.changed;
    value["changed"] = json!({ "by": changed.by, "why": changed.why, "at_ms": changed.at_ms });
    if let Some(identity) = identity(&changed.identity) {
        value["changed"]["identity"] = identity.into();
    }
    value
}

fn instance(spec: &Spec) -> Value {
    let mut instance = json!({
        "id": spec.id.as_str(),
        "service": spec.service.as_str(),
        "host": spec.host,
        "port": spec.port,
        "url": spec.url,
        "health_path": spec.health_path,
        "ttl_ms": spec.ttl_ms,
        "weight": spec.weight,
        "zone": spec.zone,
        "version": spec.version,
        "tags": spec.tags,
        "metadata": spec.metadata,
        "status": status(spec.status),
    });
    if let Some(own) = &spec.foreign {
        instance["foreign"] = foreign(own);
    }
    instance
}

/// Omits the URLs and headers of checks, which may hold secrets.
fn foreign(foreign: &Foreign) -> Value {
    let checks = foreign.checks.iter().map(|check| {
        let kind = match check.kind {
            CheckKind::Reported => "reported",
            CheckKind::Ttl { .. } => "ttl",
            CheckKind::Http { .. } => "http",
            CheckKind::Tcp { .. } => "tcp",
            CheckKind::Grpc { .. } => "grpc",
        };
        json!({ "id": check.id, "kind": kind, "health": health(check.health), "output": check.output })
    });
    json!({
        "protocol": match foreign.protocol { Protocol::Consul => "consul", Protocol::Eureka => "eureka" },
        "node": foreign.node,
        "client_id": foreign.client_id,
        "persistent": foreign.persistent,
        "checks": checks.collect::<Vec<_>>(),
        "attributes": foreign.attributes,
    })
}

fn health(health: Health) -> &'static str {
    match health {
        Health::Passing => "passing",
        Health::Warning => "warning",
        Health::Critical => "critical",
    }
}

fn status(status: Status) -> &'static str {
    match status {
        Status::Up => "up",
        Status::Draining => "draining",
        Status::Maintenance => "maintenance",
    }
}

fn entry_id(entry_id: EntryId) -> Value {
    json!({ "index": entry_id.index, "term": entry_id.term, "leader": entry_id.leader })
}

fn member(peer: &Peer) -> Value {
    let address = &peer.address;
    json!({
        "id": peer.id, "voter": peer.voter, "name": address.name,
        "peer": address.peer, "grpc": address.grpc, "rest": address.rest,
    })
}
