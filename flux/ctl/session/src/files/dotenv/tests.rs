use super::{ByName, Reference, Variable, parse};

fn last(text: &str) -> Variable {
    parse(text, &ByName::new()).unwrap().remove("Z").unwrap()
}

#[test]
fn braces_are_expanded_from_earlier_lines() {
    for (line, value) in [
        ("Z=${A}", "a b"),
        (r#"Z="<${A}${A}>" # ${B}"#, "<a ba b>"),
        ("Z=`${A}`", "a b"),
        ("Z=1\nZ=${Z}2", "12"),
        ("Z=${A}\nA=later", "a b"),
        ("B='${A}'\nZ=${B}", "${A}"),
        ("Z='${A}'", "${A}"),
        (r#"Z="\${A}""#, "${A}"),
        (r"Z=\${A}", "${A}"),
        (r"Z=$2y$10$Ab\$$", r"$2y$10$Ab\$$"),
    ] {
        let variable = last(&format!("A=a b\n{line}"));
        assert_eq!((variable.value.as_str(), variable.references.len()), (value, 0), "{line}");
    }
}

#[test]
fn other_references_keep_their_text() {
    for (line, value, reference) in [
        ("Z=x${LATER}\nLATER=1", "x${LATER}", Reference::Braced("LATER")),
        ("B=é${DB_HOST}:\nZ=${A}${B}", "aé${DB_HOST}:", Reference::Braced("DB_HOST")),
        ("PORT=3000\nZ=:${PORT}", ":${PORT}", Reference::Braced("PORT")),
        ("Z=$A/b", "$A/b", Reference::Bare("A")),
        ("Z=$Z:/opt/bin", "$Z:/opt/bin", Reference::Bare("Z")),
        ("Z=:$PORT", ":$PORT", Reference::Bare("PORT")),
        ("Z=postgres://$DB_HOST/shop", "postgres://$DB_HOST/shop", Reference::Bare("DB_HOST")),
        ("Z=${A:-b}", "${A:-b}", Reference::Unsupported),
        ("Z=${A-b c}", "${A-b c}", Reference::Unsupported),
        ("Z=$${A}", "$${A}", Reference::Unsupported),
        ("Z=\"${A\"", "${A", Reference::Unsupported),
    ] {
        let variable = last(&format!("A=a\n{line}"));
        assert_eq!(
            (variable.value.as_str(), Vec::from_iter(variable.unexpanded())),
            (value, vec![reference])
        );
    }
}

#[test]
fn written_line_keeps_text_and_references_apart() {
    let variable = last("A='${DB_HOST} \"$'\nZ=${A}${DB_HOST}\\");
    assert_eq!(variable.line(), "Z=\"\\${DB_HOST} \\\"\\$${DB_HOST}\\\\\"\n");
    let again = last(&variable.line());
    assert_eq!((again.value, again.references), (variable.value, variable.references));
}

#[test]
fn expansion_has_limits() {
    let doubling = "A=0123456789\n".to_owned() + &"A=${A}${A}\n".repeat(64);
    let copies = format!("A={}\n{}", "a".repeat(100_000), "B=${A}\n".repeat(100));
    for (text, flaw) in
        [(doubling, "line 15 exceeds the limit of 128 KiB"), (copies, "line 11 exceeds the limit of 1 MiB")]
    {
        let error = parse(&text, &ByName::new()).err().unwrap().to_string();
        assert!(error.starts_with(flaw), "{error}");
    }
}
