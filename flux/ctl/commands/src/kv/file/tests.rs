use super::*;

fn read(file: &str) -> Result<String, String> {
    let KeyFile { entries, warnings } = parse(file.into(), "")?;
    let entries = entries.iter().map(|(key, it)| format!("{key}={} {}", it.value.escape_ascii(), it.flags));
    Ok(Vec::from_iter(entries.chain(warnings)).join("; "))
}

#[test]
fn files_that_consul_reads_give_the_same_keys() {
    for (file, expected) in [
        (
            r#"[{"LockIndex":0,"Key":"a","Flags":7,"Value":"eA==","Session":"s","CreateIndex":7,"ModifyIndex":7}]"#,
            "a=x 7",
        ),
        (r#"[{"key":"a","value":"eHh4\r\neA==\n"}]"#, "a=xxxx 0"),
        (r#"[{"key":"a","value":"eB=="}]"#, "a=x 0"),
        (r#"[{"key":"a/"},{"key":"b","flags":null,"value":null}]"#, "a/= 0; b= 0"),
        (r#"[{"key":"a","value":"eA==","Value":null,"namespace":"default","partition":""}]"#, "a=x 0"),
        (r#"[{"key":"a","value":"eA=="},{"key":"a","value":"eA=="}]"#, "a=x 0"),
        (
            r#"[{"key":"a","value":"eA=="},{"key":"a","value":"eQ=="}]"#,
            r#"a=y 0; these keys appear more than once, and their last entry counts: "a""#,
        ),
        (r#"[{"key":"a","value":"","note":[1]}]"#, r#"a= 0; these unknown fields are ignored: "note""#),
        (r#"[{"key":"a"}]"#, r#"a= 0; these keys have no field "value", and get an empty value: "a""#),
        ("\u{feff}\r\n null", ""),
    ] {
        assert_eq!(read(file).as_deref(), Ok(expected), "{file}");
    }
    let utf16 = "\u{feff}[{\"key\":\"é\",\"value\":\"\"}]".encode_utf16().flat_map(u16::to_le_bytes);
    assert!(parse(utf16.collect(), "p").expect("valid").entries.contains_key("p/é"));
}

#[test]
fn entries_that_would_be_misread_are_refused() {
    for (file, expected) in [
        (r#"[["a/b",0,"prod"]]"#, "expected an object"),
        (r#"[null]"#, "expected an object"),
        (r#"{"a":"prod"}"#, "not a JSON list"),
        ("\0\0\0\0", "not a JSON list"),
        (r#"[{"key":"a","vaule":"eA=="}]"#, r#"entry 1, "a": it has the unknown field "vaule""#),
        (r#"[{"key":"a","value":"prod","value_base64":"cHJvZA=="}]"#, "rename"),
        (r#"[{"key":"a","value":"eA"}]"#, "not base64"),
        (r#"[{"key":"a","value":"eA==","Namespace":"team"}]"#, r#"namespace or partition "team""#),
        (r#"[{"key":"a","flags":-1}]"#, "line 1"),
        (r#"[{"key":"a"}] [{"key":"b"}]"#, "trailing"),
    ] {
        assert!(read(file).is_err_and(|why| why.contains(expected)), "{file}: {:?}", read(file));
    }
    assert!(parse(r#"[{"value":"eA=="}]"#.into(), "p").is_err_and(|why| why.contains("the key is empty")));
}
