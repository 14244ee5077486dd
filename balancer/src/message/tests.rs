use proptest::prelude::*;

use super::*;

#[derive(Clone, Debug)]
enum Edit {
    Add(&'static str, String),
    Lines(&'static str, String),
    Set(&'static str, String),
    Remove(&'static str),
}

const NAMES: [&str; 4] = ["vary", "Vary", "set-cookie", "X-A"];

fn apply(edits: &[Edit], sink: &mut impl FieldSink) -> Vec<Vec<Vec<u8>>> {
    for edit in edits {
        match edit {
            Edit::Add(name, value) => sink.add(name.as_bytes(), value.as_bytes()),
            Edit::Lines(name, value) => sink.add_lines(format!("{name}: {value}\r\n").as_bytes()),
            Edit::Set(name, value) => sink.set(name, value.as_bytes()),
            Edit::Remove(name) => sink.remove_if(|text| text.eq_ignore_ascii_case(name.as_bytes())),
        }
    }
    NAMES.iter().map(|name| sink.values(name).map(<[u8]>::to_vec).collect()).collect()
}

fn edit() -> impl Strategy<Value = Edit> {
    (0..4, prop::sample::select(&NAMES[..]), "[a-z:,]{0,40}").prop_map(|(kind, name, value)| match kind {
        0 => Edit::Add(name, value),
        1 => Edit::Lines(name, value),
        2 => Edit::Set(name, value),
        _ => Edit::Remove(name),
    })
}

proptest! {
    #[test]
    fn both_sinks_hold_the_same_fields(edits in prop::collection::vec(edit(), 0..12)) {
        const START: &[u8] = b"GET /vary:x HTTP/1.1\r\n";
        let mut text = START.to_vec();
        prop_assert_eq!(apply(&edits, &mut text), apply(&edits, &mut Http2Fields::with_capacity(1, 8)));
        prop_assert!(text.starts_with(START));
    }
}

#[test]
fn http2_omits_hop_by_hop_fields_and_refuses_invalid_ones() {
    let mut fields = Http2Fields::with_capacity(0, 0);
    fields.add_hop_by_hop(b"connection", b"close");
    assert_eq!(fields.into_map(), Some(HeaderMap::new()));
    let mut fields = Http2Fields::with_capacity(0, 0);
    fields.add(b"x-a", b"\x7f");
    fields.add(b"x-b", b"1");
    assert_eq!(fields.into_map(), None);
}

#[test]
fn trailers_convert_in_both_directions() {
    let lines = b"x-sum: 7\r\nx-sum: 8\r\nempty: \r\n";
    let map = Trailers::of_lines(lines).into_map().unwrap();
    assert_eq!(map.len(), 3);
    assert_eq!(*Trailers::Map(Cow::Owned(map)).lines(), lines[..]);
}
