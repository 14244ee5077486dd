//! Carries foreign instances through backups, which hold `Instance` messages, and the rows of tables.
//!
//! The foreign part travels in the URL, as `foreign:BASE64;URL`. A client of any version passes it to a restore
//! unchanged. A node that does not know the form rejects it as an invalid URL, whereas it would accept unknown metadata
//! and so restore a persistent instance as one with a lease. No registration can forge the form, for the same reason.

use std::sync::Arc;

use base64::{Engine, engine::general_purpose::STANDARD};
use proto::{backup::KEYS_TABLE, registry::v1 as pb};
use registry_catalog::{Foreign, Record, decode_foreign, encode_foreign, tables::Table};
use registry_core::registry::{Backup, Error};

use super::{invalid, stored_instance};

const PREFIX: &str = "foreign:";

/// Converts a record for a backup. The result may hold secrets, and must not appear in any other response.
pub fn saved_instance(record: &Record) -> pb::Instance {
    let mut instance = stored_instance(record);
    if let Some(foreign) = &record.spec.foreign {
        instance.url = format!("{PREFIX}{};{}", STANDARD.encode(encode_foreign(foreign)), instance.url);
    }
    instance
}

/// Converts the rows of a table on demand.
pub type SavedRows = Box<dyn Iterator<Item = pb::TableRow> + Send>;

/// Returns the rows to save, for each table that has any.
pub fn saved_rows(backup: &Backup) -> Vec<(&'static str, SavedRows)> {
    let row = |(key, value): (Arc<str>, Arc<[u8]>)| {
        let mut row = pb::TableRow::default();
        (row.key, row.value) = (key.to_string(), value.to_vec());
        row
    };
    let of_table = |table: Table| -> (&'static str, SavedRows) {
        match table {
            Table::Routes => (table.as_str(), Box::new(backup.routes().map(row))),
            _ => (table.as_str(), Box::new(backup.rows(table).map(row))),
        }
    };
    let unless_empty = |(name, mut rows): (&'static str, SavedRows)| -> Option<(&'static str, SavedRows)> {
        let first = rows.next()?;
        Some((name, Box::new(std::iter::once(first).chain(rows))))
    };
    let keys: SavedRows = Box::new(backup.keys());
    Table::ALL.into_iter().map(of_table).chain([(KEYS_TABLE, keys)]).filter_map(unless_empty).collect()
}

/// Removes the foreign part from a saved instance and returns it.
pub fn take_foreign(instance: &mut pb::Instance) -> Result<Option<Arc<Foreign>>, Error> {
    let Some(rest) = instance.url.strip_prefix(PREFIX) else { return Ok(None) };
    let unreadable = |why: &dyn std::fmt::Display| {
        let fix = "restore an unmodified backup, on nodes at least as new as those that wrote it";
        invalid("url", format!("has an unreadable foreign part ({why}); {fix}"))
    };
    let (encoded, url) = rest.split_once(';').ok_or_else(|| unreadable(&"it has no end"))?;
    let bytes = STANDARD.decode(encoded).map_err(|_| unreadable(&"it is not base64"))?;
    let foreign = decode_foreign(&bytes).map_err(|error| unreadable(&error))?;
    instance.url = url.to_owned();
    Ok(Some(foreign))
}

#[cfg(test)]
mod tests {
    use registry_catalog::{
        Check, CheckKind, Health, InstanceId, Protocol, Provenance, ServiceName, Spec, SpecLimits, Status,
    };
    use registry_core::config::Limits;

    use super::{
        super::{restored, spec},
        *,
    };

    fn record(url: &str, checks: usize) -> Record {
        let check = |number| Check {
            id: format!("check-{number}").into(),
            name: "".into(),
            notes: "".into(),
            kind: CheckKind::Ttl { ttl_ms: 5_000 },
            health: Health::Critical,
            output: "TTL expired".into(),
            remove_after_ms: Some(60_000),
        };
        let foreign = Foreign {
            protocol: Protocol::Consul,
            node: "n1".into(),
            client_id: "a".into(),
            persistent: true,
            checks: (0..checks).map(check).collect(),
            attributes: [("k", "v")].into_iter().collect(),
        };
        let (id, service) =
            (InstanceId::new("n1/a").expect("valid"), ServiceName::new("web").expect("valid"));
        let spec = Spec { foreign: Some(foreign.into()), ..Spec::new(id, service, url) };
        let changed = Provenance { by: "me".into(), why: "test".into(), at_ms: 1, identity: "".into() };
        Record { spec: spec.into(), reg_rev: 1, mod_rev: 1, changed: changed.into() }
    }

    #[test]
    fn foreign_instances_are_restored_whole() {
        for record in [record("http://h:1/a;b", 2), record("", 0)] {
            let saved = saved_instance(&record);
            assert_eq!(saved.status(), pb::instance::Status::Up, "the stored status, not the effective one");
            let back = restored(vec![saved], &Limits::default()).expect("valid");
            assert_eq!(back, [(Spec::clone(&record.spec), Provenance::clone(&record.changed))]);
        }
    }

    #[test]
    fn saved_foreign_instance_is_no_valid_native_one() {
        for record in [record("http://h:1", 1), record("", 0)] {
            let saved = saved_instance(&record);
            // The check that nodes without foreign instances apply to a restored record.
            let native = Spec {
                url: saved.url.as_str().into(),
                foreign: None,
                status: Status::Up,
                ..Spec::clone(&record.spec)
            };
            assert_eq!(native.validate(&SpecLimits::default()).expect_err("invalid").field, "url");
            spec(Some(saved), &Limits::default()).expect_err("a registration cannot be foreign");
        }
    }

    #[test]
    fn damaged_or_invalid_foreign_part_is_refused() {
        let saved = saved_instance(&record("http://h:1", 1));
        let truncated = format!("{};http://h:1", &saved.url[..PREFIX.len() + 40]);
        for (url, problem) in [
            ("foreign:AAAA", "it has no end"),
            ("foreign:!;http://h:1", "it is not base64"),
            (&truncated, "wrong length"),
            (&saved_instance(&record("http://h:1", 9)).url, "has 9 entries"),
        ] {
            let instance = pb::Instance { url: url.to_owned(), ..saved.clone() };
            let error = restored(vec![instance], &Limits::default()).expect_err(url).to_string();
            assert!(error.contains("n1/a") && error.contains(problem), "{error}");
        }
    }
}
