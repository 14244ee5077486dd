use proptest::prelude::*;
use serde_json::Value;

use super::*;

/// Generates byte strings with many injection attempts and special characters.
fn texts() -> impl Strategy<Value = Vec<u8>> {
    let piece = prop_oneof![
        any::<Vec<u8>>(),
        any::<String>().prop_map(String::into_bytes),
        prop::sample::select(vec![
            "\n{\"status\":200}",
            "\"",
            "\\",
            "\\\"",
            "\r\n",
            "\0",
            "\u{1b}[2J",
            "\u{9b}2J",
            "\u{7f}",
            "\u{2028}",
            "\u{fffd}",
            "\\u000a",
            "é",
            "日本",
            "🦀",
        ])
        .prop_map(|s| s.as_bytes().to_vec()),
    ];
    prop::collection::vec(piece, 0..6).prop_map(|pieces| pieces.concat())
}

#[test]
fn timestamp_follows_clock_in_both_directions() {
    let mut stamp = TimestampCache::default();
    for (micros, seconds) in
        [(0, "00.000"), (999, "00.000"), (1_000, "00.001"), (7_001_000, "07.001"), (5, "00.000")]
    {
        let now = SystemTime::UNIX_EPOCH + Duration::from_micros(micros);
        assert_eq!(stamp.at(now), format!("\"1970-01-01T00:00:{seconds}Z\""));
    }
}

#[test]
fn direction_overrides_are_escaped() {
    let mut out = Vec::new();
    JsonObject::begin(&mut out).text("a", "x\u{202e}y\u{2066}é".as_bytes(), usize::MAX).end();
    assert_eq!(String::from_utf8(out).unwrap(), r#"{"a":"x\u202ey\u2066é"}"#);
}

proptest! {
    #[test]
    fn line_is_printable_and_round_trips(a in texts(), b in texts(), ms in any::<u32>()) {
        let mut out = Vec::new();
        let took = Duration::from_micros(u64::from(ms));
        JsonObject::begin(&mut out).text("a", &a, usize::MAX).optional_text("b", Some(&b), usize::MAX).number("n", 7_u8).end();
        let printable = |c: char| !c.is_control();
        prop_assert!(std::str::from_utf8(&out).expect("UTF-8").chars().all(printable));
        let value: Value = serde_json::from_slice(&out).expect("JSON");
        prop_assert_eq!(value["a"].as_str().unwrap(), String::from_utf8_lossy(&a));
        prop_assert_eq!(value["b"].as_str().unwrap(), String::from_utf8_lossy(&b));
        prop_assert_eq!(value.as_object().unwrap().len(), 3);
        let mut out = Vec::new();
        JsonObject::begin(&mut out).millis("t", Some(took)).millis("none", None).end();
        let value: Value = serde_json::from_slice(&out).expect("JSON");
        prop_assert!((value["t"].as_f64().unwrap() - took.as_secs_f64() * 1e3).abs() < 1e-6);
        prop_assert!(value["none"].is_null());
    }

    #[test]
    fn truncate_keeps_prefix_and_whole_characters(text in any::<String>(), max in 0usize..64) {
        let cut = truncate(text.as_bytes(), max);
        prop_assert!(cut.len() <= max && text.as_bytes().starts_with(cut));
        prop_assert!(std::str::from_utf8(cut).is_ok());
        prop_assert!(text.len() <= max || cut.len() + 4 > max);
    }
}
