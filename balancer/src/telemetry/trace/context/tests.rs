use proptest::prelude::*;

use super::*;

const GOOD: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

#[test]
fn traceparent_is_parsed_strictly() {
    let parent = TraceParent::parse(GOOD.as_bytes()).expect("the example from the specification is valid");
    assert_eq!(parent.trace.to_string(), "4bf92f3577b34da6a3ce929d0e0e4736");
    assert_eq!(parent.span.to_string(), "00f067aa0ba902b7");
    assert!(parent.is_sampled && !parent.is_random);
    let with = |from: &str, to: &str| GOOD.replacen(from, to, 1);
    let good = [
        with("-01", "-00"),
        with("-01", "-03"),
        with("-01", "-ff"),
        with("00-4", "01-4"),
        with("00-4", "cc-4"),
        with("00-4", "cc-4") + "-what.the-future-will-be.like",
    ];
    for text in good {
        assert!(TraceParent::parse(text.as_bytes()).is_some(), "{text}");
    }
    let bad = [
        String::new(),
        with("4bf", "4BF"),
        with("b7-", "B7-"),
        with("00-4", "ff-4"),
        with("00-4", "0g-4"),
        with("00-4", "00_4"),
        with("-01", "-0"),
        with("-01", "-1"),
        with("-01", "-.0"),
        with("-01", "-01 "),
        with("-01", "-01-"),
        with("-01", "-01-x"),
        with("00-4", "cc-4") + ".x",
        with("4bf92f3577b34da6a3ce929d0e0e4736", &"0".repeat(32)),
        with("00f067aa0ba902b7", &"0".repeat(16)),
        with("4bf92f3577b34da6a3ce929d0e0e4736", "4bf92f3577b34da6a3ce929d0e0e473"),
        GOOD[..54].to_owned(),
    ];
    for text in bad {
        assert_eq!(TraceParent::parse(text.as_bytes()), None, "{text}");
    }
}

#[test]
fn tracestate_is_joined_or_dropped() {
    let joined = |values: &[&str]| {
        String::from_utf8(join_tracestate(values.iter().map(|v| v.as_bytes()))).expect("ASCII")
    };
    assert_eq!(joined(&[]), "");
    assert_eq!(
        joined(&["congo=t61rcWkgMzE,rojo=00f067aa0ba902b7"]),
        "congo=t61rcWkgMzE,rojo=00f067aa0ba902b7"
    );
    assert_eq!(joined(&["a=1 , ,b=2", "c@d=x y"]), "a=1,b=2,c@d=x y");
    let many = |n: usize| (0..n).map(|i| format!("k{i}=v")).collect::<Vec<_>>().join(",");
    assert_eq!(joined(&[&many(32)]), many(32));
    for bad in [
        "a",
        "a=",
        "=1",
        "A=1",
        "a=1,a=2",
        "a=1=2",
        "a=\u{7f}",
        "_a=1",
        &many(33),
        &format!("a={}", "x".repeat(257)),
    ] {
        assert_eq!(joined(&[bad]), "", "{bad}");
    }
}

#[test]
fn long_tracestate_loses_large_members_and_then_the_last_ones() {
    // Takes the length of each member, whose keys are a, b, c and so on, and returns the keys that remain.
    let kept = |lengths: &[usize]| {
        let members = ('a'..).zip(lengths).map(|(key, length)| format!("{key}={}", "x".repeat(length - 2)));
        let members: Vec<String> = members.collect();
        let joined = String::from_utf8(join_tracestate(members.iter().map(String::as_bytes))).expect("ASCII");
        assert!(joined.split(',').all(|member| members.iter().any(|m| m == member)), "{joined}");
        joined.split(',').map(|member| &member[..1]).collect::<String>()
    };
    assert_eq!(kept(&[255, 256]), "ab");
    assert_eq!(kept(&[256, 256]), "a");
    assert_eq!(kept(&[202, 202, 202, 3]), "abd");
    assert_eq!(kept(&[129, 128, 128, 128, 3]), "bcde");
    assert_eq!(kept(&[200, 100, 100, 100, 100, 100, 100]), "bcdef");
}

proptest! {
    #[test]
    fn traceparent_round_trips(trace in 1u128.., span in 1u64.., is_sampled: bool, is_random: bool) {
        let parent = TraceParent { trace: TraceId(trace), span: SpanId(span), is_sampled, is_random };
        let mut out = Vec::new();
        parent.write(&mut out);
        prop_assert_eq!(TraceParent::parse(&out), Some(parent));
    }

    #[test]
    fn arbitrary_input_does_not_panic(value: Vec<u8>) {
        let _ = (TraceParent::parse(&value), join_tracestate(std::iter::once(value.as_slice())));
    }
}
