use expect_test::expect;

use super::*;

#[test]
fn transcript_round_trips() {
    let text = r#"{"time":1,"kind":"open","service":null,"endpoints":["http://127.0.0.1:1"]}
{"time":2,"kind":"reset","revision":4,"instances":[["a-1",7,4,4]]}
{"time":3,"kind":"events","revision":5,"events":[{"revision":5,"change":"expire","entry":["a-1",7,4,4]}]}
{"time":4,"kind":"progress","revision":5}
"#;
    let transcript = Transcript::read("w1", text.as_bytes()).expect("well-formed");
    assert_eq!(transcript.service, None);
    let mut written = Vec::new();
    for message in &transcript.messages {
        crate::history::write_line(&mut written, message).expect("writing to a Vec cannot fail");
    }
    let rest = text.split_once('\n').expect("several lines").1;
    assert_eq!(String::from_utf8(written).expect("JSON is UTF-8"), rest);
}

#[test]
fn transcript_must_begin_with_open() {
    let error = Transcript::read("w1", r#"{"time":4,"kind":"progress","revision":5}"#.as_bytes());
    expect!["line 1: watch w1: the first line must have kind `open`"]
        .assert_eq(&error.expect_err("the first line is invalid").to_string());
}
