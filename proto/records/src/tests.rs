//! Pins the stored form of the rows.

use crate::certificates::{Challenge, Holder, Order, Status, Summary};
use crate::supervision::CopyState;
use crate::{Pause, Table};

#[test]
fn tables_and_copy_states_keep_their_positions() {
    let names =
        ["routes", "deploys", "certificates", "hosts", "pauses", "claims", "placements", "orders", "jobs"];
    assert_eq!(names.map(|name| name.parse::<Table>().unwrap() as u8), [0, 1, 2, 3, 4, 5, 6, 7, 8]);
    let unknown = "Routes".parse::<Table>().unwrap_err();
    assert_eq!(unknown.to_string(), format!("must be one of {}", names.join(", ")));
    let states = [CopyState::Starting, CopyState::Ready, CopyState::Failed, CopyState::Stopping];
    assert_eq!(states.map(|state| state as u8), [0, 1, 2, 3]);
}

#[test]
fn pause_keeps_its_bytes() {
    let bare = Pause::Stopped { message: String::new(), allow: Vec::new() };
    assert_eq!(serde_json::from_str::<Pause>(r#"{"state":"stopped"}"#).unwrap(), bare);
    for (pause, row) in [
        (Pause::Paused { max_hold_ms: 30_000 }, r#"{"maxHoldMs":30000,"state":"paused"}"#),
        (bare, r#"{"allow":[],"message":"","state":"stopped"}"#),
        (
            Pause::Stopped { message: "soon".into(), allow: vec!["10.0.0.0/8".into()] },
            r#"{"allow":["10.0.0.0/8"],"message":"soon","state":"stopped"}"#,
        ),
    ] {
        assert_eq!(String::from_utf8(pause.encode()).unwrap(), row);
        assert_eq!(serde_json::from_str::<Pause>(row).unwrap(), pause);
    }
}

#[test]
fn certificate_status_keeps_its_bytes() {
    let status = Status {
        name: "shop.example".into(),
        directory: "https://ca.example".into(),
        certificate: Some(Summary {
            id: Some("a.b".into()),
            starts_ms: 1,
            expires_ms: 2,
            seal_key: "k".into(),
            window_ms: Some((3, 4)),
            next_check_ms: 5,
        }),
        next_attempt_ms: 6,
        forced: true,
        rejections: 7,
        failures: 8,
        last_error: None,
        issued_ms: vec![9],
        holder: Some(Holder { id: "i".into(), name: "lb".into() }),
        challenge: Some(Challenge { token: "t".into(), answer: "t.a".into() }),
        order: Some(Order { key: "k.s".into(), url: Some("u".into()), placed_ms: None, dns_value: None }),
        urgent_attempt_ms: None,
        warning: None,
    };
    let row = concat!(
        r#"{"name":"shop.example","directory":"https://ca.example","certificate":{"id":"a.b","starts_ms":1,"#,
        r#""expires_ms":2,"seal_key":"k","window_ms":[3,4],"next_check_ms":5},"next_attempt_ms":6,"#,
        r#""forced":true,"rejections":7,"failures":8,"last_error":null,"issued_ms":[9],"#,
        r#""holder":{"id":"i","name":"lb"},"challenge":{"token":"t","answer":"t.a"},"#,
        r#""order":{"key":"k.s","url":"u","dns_value":null}}"#,
    );
    assert_eq!(String::from_utf8(status.encode()).unwrap(), row);
    assert_eq!(Status::decode(row.as_bytes()), status);
}
