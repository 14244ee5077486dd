//! Tests that backup files round-trip and that corrupt files are rejected.

use proto::backup::{self, Encoder, Error, Extras, Summary, read};
use proto::registry::v1::{BackupHead, Instance, Provenance, ServiceSettings};

fn head() -> BackupHead {
    BackupHead {
        cluster_id: "c1".into(),
        revision: 12,
        index: 30,
        term: 2,
        taken_at_ms: 1_700_000_000_000,
        node_id: 3,
        version: "0.1.0".into(),
    }
}

fn instance(number: usize, url_bytes: usize) -> Instance {
    let changed = Provenance { by: "me".into(), why: "because".into(), at_ms: 7 };
    Instance {
        id: format!("i{number:06}"),
        service: "web".into(),
        url: "u".repeat(url_bytes),
        changed: Some(changed),
        ..Default::default()
    }
}

fn encode(records: &[Instance]) -> Vec<u8> {
    let (mut encoder, mut bytes) = Encoder::begin(&head());
    for record in records {
        bytes.extend(encoder.record(record.clone()).unwrap_or_default());
    }
    bytes.extend(encoder.finish());
    bytes
}

fn read_all(bytes: &[u8]) -> Result<(Summary, Vec<Instance>), Error> {
    let mut records = Vec::new();
    let summary = read(bytes, |record| records.push(record))?;
    Ok((summary, records))
}

fn corruption(bytes: &[u8]) -> (u64, String) {
    match read_all(bytes) {
        Err(Error::Damaged { offset, what }) => (offset, what),
        other => panic!("expected a corruption error, got {other:?}"),
    }
}

#[test]
fn backups_of_any_size_round_trip() {
    for count in [0, 1, 3, 2_000] {
        let records: Vec<Instance> = (0..count).map(|number| instance(number, 300)).collect();
        let bytes = encode(&records);
        let (summary, found) = read_all(&bytes).expect("the backup is valid");
        assert_eq!(summary, Summary { head: head(), records: count as u64, bytes: bytes.len() as u64 });
        assert_eq!(found, records);
    }
}

/// The encoding of format 1 must never change.
#[test]
fn format_1_is_stable() {
    let bytes = encode(&[instance(1, 1)]);
    let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(hex, include_str!("backup-1.hex").trim());
}

#[test]
fn flipped_bytes_and_truncation_are_rejected() {
    let bytes = encode(&[instance(1, 3), instance(2, 3)]);
    for at in 0..bytes.len() {
        for flip in [0x01, 0x80, 0xff] {
            let mut bad = bytes.clone();
            bad[at] ^= flip;
            let (offset, what) = corruption(&bad);
            assert!(
                offset <= at as u64 + 1 || what.contains("ends in the middle"),
                "byte {at}: {offset} {what}"
            );
        }
        let (offset, what) = corruption(&bytes[..at]);
        assert!(offset == at as u64 && what.contains("ends in the middle"), "cut at {at}: {offset} {what}");
    }
    let (offset, what) = corruption(&[&bytes[..], b"x"].concat());
    assert_eq!((offset, what.as_str()), (bytes.len() as u64, "unexpected data after the end frame"));
}

/// A duplicated or missing frame is detected even though every frame has a valid checksum.
#[test]
fn spliced_file_is_rejected() {
    let one = encode(&[instance(1, 3)]);
    let mut twice = one.clone();
    let frame = |at: usize| {
        let length = one[at + 1..at + 5].try_into().expect("four bytes");
        9 + u32::from_le_bytes(length) as usize
    };
    let head_end = 12 + frame(12);
    let records = frame(head_end);
    twice.splice(head_end..head_end, one[head_end..head_end + records].to_vec());
    let (_, what) = corruption(&twice);
    assert!(what.contains("out of order"), "{what}");
    let without = [&one[..head_end], &one[head_end + records..]].concat();
    let (_, what) = corruption(&without);
    assert!(what.contains("file checksum mismatch"), "{what}");
}

#[test]
fn unsupported_format_is_reported() {
    let mut bytes = encode(&[]);
    bytes[8] = 2;
    let (offset, what) = corruption(&bytes);
    assert_eq!((offset, what.as_str()), (8, "unsupported backup format 2, expected format 1"));
    let (offset, what) = corruption(b"SQLite format 3\0");
    assert_eq!((offset, what.as_str()), (0, "not a registry backup file"));
}

#[test]
fn settings_round_trip_in_format_2() {
    let service = |number: u32| ServiceSettings {
        service: format!("s{number:03}"),
        min_ready: number,
        traffic: [("v1".to_owned(), 100)].into(),
    };
    let with = |settings: &[ServiceSettings]| {
        let mut extras = Extras::default();
        extras.settings = settings.to_vec();
        let (mut encoder, mut bytes) = Encoder::begin_with(&head(), &extras);
        bytes.extend(encoder.record(instance(1, 1)).unwrap_or_default());
        [bytes, encoder.finish()].concat()
    };
    assert_eq!(with(&[]), encode(&[instance(1, 1)]), "a backup without settings has format 1");
    for count in [0, 1, 200] {
        let settings: Vec<_> = (0..count).map(service).collect();
        let mut records = Vec::new();
        let (_, found) =
            backup::read_all(&with(&settings)[..], |record| records.push(record)).expect("valid");
        assert_eq!((found.settings, records), (settings, vec![instance(1, 1)]));
    }
    let bytes = with(&[service(1)]);
    assert_eq!(corruption(&bytes).0, 8, "`read` must not drop the settings");
    for at in 0..bytes.len() {
        let mut bad = bytes.clone();
        bad[at] ^= 0x03;
        backup::read_all(&bad[..], drop).expect_err("a flipped byte was not noticed");
    }
}

#[test]
fn tokens_round_trip_in_format_3() {
    let token = |number: usize| proto::registry::v1::StoredToken {
        info: Some(proto::registry::v1::TokenInfo { name: format!("t{number}"), ..Default::default() }),
        sha256: format!("{number:064x}"),
    };
    for (tokens, settings, format) in [(0, 0, 1), (0, 1, 2), (1, 0, 3), (200, 1, 3)] {
        let mut extras = Extras::default();
        extras.tokens = (0..tokens).map(token).collect();
        extras.settings = vec![ServiceSettings::default(); settings];
        let (encoder, first) = Encoder::begin_with(&head(), &extras);
        let bytes = [first, encoder.finish()].concat();
        assert_eq!(bytes[8], format);
        assert_eq!(backup::read_all(&bytes[..], drop).expect("valid").1, extras);
        assert_eq!(read(&bytes[..], drop).is_ok(), format == 1, "`read` must not drop the tokens");
    }
}

#[test]
fn only_a_least_drain_time_needs_format_4() {
    for (min_drain_ms, format) in [(0, 2), (70_000, 4)] {
        let entry = |number: u32| {
            let mut entry = proto::registry::v1::SettingsEntry::default();
            (entry.service, entry.min_ready) = (format!("s{number}"), number);
            if number.is_multiple_of(2) {
                entry.min_drain_ms = min_drain_ms;
                entry.previous_traffic = vec![std::collections::BTreeMap::from([("v1".into(), 100)]).into()];
            }
            entry
        };
        let (entries, mut extras): (Vec<_>, _) = ((0..50).map(entry).collect(), Extras::default());
        extras.set_all_settings(entries.clone());
        let (encoder, first) = Encoder::begin_with(&head(), &extras);
        let bytes = [first, encoder.finish()].concat();
        let (_, found) = backup::read_all(&bytes[..], drop).expect("valid");
        assert_eq!((bytes[8], found.settings.len(), found.all_settings()), (format, 50, entries));
    }
}
