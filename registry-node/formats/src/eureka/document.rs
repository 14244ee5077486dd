//! The responses to reads: an instance, an application, all applications, and their recent changes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use registry_catalog::{Event, EventKind, Record};

use super::{
    Format, InstanceStatus,
    instance::{virtual_hosts, write},
    status,
    writer::Writer,
};
use crate::passing::{is_failing, is_passing};

/// A hash that no list has. A client that receives it fetches the whole list. It is not an error status, because the
/// Python client would then keep its old list.
const HASH_OF_NO_LIST: &str = "HISTORY_UNAVAILABLE_";

/// A record and its `actionType`.
type Entry<'a> = (&'a Record, &'static str);

/// Encodes the response to `GET apps`.
pub fn applications(format: Format, revision: u64, records: &[Arc<Record>]) -> Vec<u8> {
    let (shown, _) = shown_and_hidden(records);
    list(format, revision, &hash(&shown), shown.into_iter().map(added))
}

/// Encodes the response to `GET vips/NAME` or `GET svips/NAME`: those of `records` that have the name, in any case.
pub fn virtual_host(
    format: Format,
    revision: u64,
    records: &[Arc<Record>],
    name: &str,
    secure: bool,
) -> Vec<u8> {
    let has_name = |record: &&Arc<Record>| {
        virtual_hosts(&record.spec, secure).split(',').any(|host| host.trim().eq_ignore_ascii_case(name))
    };
    applications(format, revision, &records.iter().filter(has_name).cloned().collect::<Vec<_>>())
}

/// Encodes the response to `GET apps/delta`. `records` is the whole list after `changes`, which are `None` if the
/// history does not reach back far enough.
pub fn delta(format: Format, revision: u64, records: &[Arc<Record>], changes: Option<&[Event]>) -> Vec<u8> {
    let Some(changes) = changes else { return list(format, revision, HASH_OF_NO_LIST, std::iter::empty()) };
    let (shown, hidden) = shown_and_hidden(records);
    // A change of another instance can hide or reveal a failing copy, so every delta has those.
    let others =
        changes.iter().filter(|event| event.kind != EventKind::Put || !is_failing(&event.record.spec));
    let revealed = shown.iter().copied().filter(|record| is_failing(&record.spec)).map(added);
    let hidden = hidden.into_iter().map(|record| (record, "DELETED"));
    list(format, revision, &hash(&shown), others.map(changed).chain(revealed).chain(hidden))
}

/// Separates the failing copies of the services that also have a passing instance.
fn shown_and_hidden(records: &[Arc<Record>]) -> (Vec<&Record>, Vec<&Record>) {
    let records = records.iter().map(Arc::as_ref);
    let served =
        BTreeSet::from_iter(records.clone().filter(|record| is_passing(&record.spec)).map(Record::service));
    records.partition(|record| !is_failing(&record.spec) || !served.contains(record.service()))
}

/// Encodes the response to `GET apps/APP`.
pub fn application(format: Format, name: &str, records: &[Arc<Record>]) -> Vec<u8> {
    let entries = shown_and_hidden(records).0.into_iter().map(added).collect();
    Writer::document(format, "application", |out| {
        write_application(out, (name.to_ascii_uppercase(), entries))
    })
}

/// Encodes the response to `GET apps/APP/ID`.
pub fn instance(format: Format, record: &Record) -> Vec<u8> {
    Writer::document(format, "instance", |out| write(out, record, "ADDED"))
}

fn list<'a>(format: Format, revision: u64, hash: &str, entries: impl Iterator<Item = Entry<'a>>) -> Vec<u8> {
    let mut applications = BTreeMap::<String, Vec<Entry<'a>>>::new();
    for entry in entries {
        applications.entry(entry.0.service().as_str().to_ascii_uppercase()).or_default().push(entry);
    }
    Writer::document(format, "applications", |out| {
        out.text("versions__delta", &revision.to_string());
        out.text("apps__hashcode", hash);
        out.list("application", applications, write_application);
    })
}

fn write_application(out: &mut Writer, (name, entries): (String, Vec<Entry<'_>>)) {
    out.text("name", &name);
    out.list("instance", entries, |out, (record, action)| write(out, record, action));
}

fn added(record: &Record) -> Entry<'_> {
    (record, "ADDED")
}

fn changed(event: &Event) -> Entry<'_> {
    let action = match event.kind {
        EventKind::Put if event.record.mod_rev != event.record.reg_rev => "MODIFIED",
        EventKind::Put => "ADDED",
        EventKind::Delete | EventKind::Expire => "DELETED",
    };
    (&event.record, action)
}

/// Returns the number of instances in each status, as in `DOWN_1_UP_4_`. Clients compare it with that of their copy.
fn hash(records: &[&Record]) -> String {
    let mut counts = BTreeMap::<InstanceStatus, usize>::new();
    for record in records {
        *counts.entry(status::shown(&record.spec)).or_default() += 1;
    }
    counts
        .into_iter()
        .map(|(status, count)| format!("{}_{count}_", status.as_str()))
        .collect::<Vec<_>>()
        .concat()
}
