//! Tests that backup files round-trip and that corrupt files are rejected.

use proto::backup::{Encoder, Error, Extras, Summary, read};
use proto::registry::v1::{BackupHead, Instance, Provenance, SettingsEntry, StoredToken, TokenInfo};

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
    let (mut encoder, mut bytes) = Encoder::begin(&head(), &Extras::default());
    for record in records {
        bytes.extend(encoder.record(record.clone()).unwrap_or_default());
    }
    bytes.extend(encoder.finish());
    bytes
}

fn read_all(bytes: &[u8]) -> Result<(Summary, Vec<Instance>), Error> {
    let mut records = Vec::new();
    let (summary, _) = read(bytes, |record| records.push(record))?;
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

#[test]
fn format_1_is_read() {
    let hex = include_str!("backup-1.hex").trim();
    let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).expect("hexadecimal");
    let bytes = Vec::from_iter((0..hex.len()).step_by(2).map(byte));
    let (summary, records) = read_all(&bytes).expect("the backup is valid");
    assert_eq!((summary.head, records), (head(), vec![instance(1, 1)]));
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
    bytes[8] = 7;
    let (offset, what) = corruption(&bytes);
    assert_eq!((offset, what.as_str()), (8, "unsupported backup format 7, expected format 1 to 6"));
    let (offset, what) = corruption(b"SQLite format 3\0");
    assert_eq!((offset, what.as_str()), (0, "not a registry backup file"));
}

#[test]
fn settings_and_tokens_round_trip() {
    let service = |number: u32| {
        let mut entry = SettingsEntry::default();
        (entry.service, entry.min_ready, entry.min_drain_ms) = (format!("s{number:03}"), number, number % 2);
        entry.traffic = [("v1".to_owned(), 100)].into();
        entry
    };
    let token = |number: u32| StoredToken {
        info: Some(TokenInfo { name: format!("t{number}"), ..Default::default() }),
        sha256: format!("{number:064x}"),
    };
    for count in [0, 1, 200] {
        let (settings, tokens) = ((0..count).map(service).collect(), (0..count).map(token).collect());
        let extras = Extras { settings, tokens, tables: Vec::new() };
        let (encoder, first) = Encoder::begin(&head(), &extras);
        let bytes = [first, encoder.finish()].concat();
        assert_eq!(read(&bytes[..], drop).expect("valid").1, extras);
    }
}
