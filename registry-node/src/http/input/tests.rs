use expect_test::expect;
use fastrand::Rng;
use proto::registry::v1 as pb;

use super::*;

fn from_body<T: Fields>(body: impl AsRef<[u8]>) -> (Result<T, Error>, Vec<String>) {
    read(Request { path: &[], query: "", body: Body::Required(body.as_ref()) })
}

fn from_both<T: Fields>(query: &str, body: &str) -> (Result<T, Error>, Vec<String>) {
    read(Request { path: &[("id", "x")], query, body: Body::Optional(body.as_bytes()) })
}

/// Describes a result in one line: the message as JSON with its warnings, or the error.
fn describe<T: serde::Serialize>((result, warnings): (Result<T, Error>, Vec<String>)) -> String {
    match result {
        Ok(message) => {
            let json = serde_json::to_string(&message).expect("messages serialize");
            [json].into_iter().chain(warnings).collect::<Vec<_>>().join(" + ") + "\n"
        }
        Err(Error::Malformed(detail)) => format!("MALFORMED {detail}\n"),
        Err(Error::Invalid { field, why }) => format!("INVALID {field}: {why}\n"),
    }
}

#[test]
fn ordinary_spellings_are_accepted() {
    let bodies = [
        r#"{"zone":null,"tags":null,"metadata":null,"port":null,"status":null,"changed":null}"#,
        r#"{"ttlMs":6e5,"port":80.0,"weight":"1E+1","regRev":18446744073709551615,"modRev":"9007199254740993"}"#,
        "\u{feff} {\"ttl_ms\":\" 3000 \",\"status\":\"Draining\"}\r\n",
        r#"{"status":3.0,"ttlMs":3000,"ttl_ms":"3000","\u0069d":"a\"b"}"#,
        r#"{"tags":["a",null],"metadata":{"b":"1","a":null,"b":"1"},"version":"1.10"}"#,
        r#"{"ttl":600000,"healthpath":"/ready","colour":"red","revision":"abc","changed":{"bye":1}}"#,
    ];
    expect![[r#"
        {}
        {"port":80,"ttlMs":600000,"weight":10,"regRev":"18446744073709551615","modRev":"9007199254740993"}
        {"ttlMs":3000,"status":"DRAINING"}
        {"id":"a\"b","ttlMs":3000,"status":"MAINTENANCE"}
        {"version":"1.10","tags":["a"],"metadata":{"b":"1"}} + tags[1]: is null and was left out + metadata.a: is null and was left out
        {"changed":{}} + changed.bye: unknown field was ignored + ttl: unknown field was ignored; did you mean "ttlMs"? + healthpath: unknown field was ignored; did you mean "healthPath"? + colour: unknown field was ignored + revision: unknown field was ignored; did you mean "regRev"?
    "#]].assert_eq(&bodies.map(|body| describe(from_body::<pb::Instance>(body))).concat());
}

#[test]
fn a_field_of_bytes_asks_for_base64() {
    let error = describe(from_body::<pb::RowWrite>(r#"{"value":"a b"}"#));
    assert_eq!(error, "MALFORMED value: is \"a b\"; expected base64\n");
}

#[test]
fn errors_name_the_field_the_value_and_the_fix() {
    let bodies: [&[u8]; _] = [
        br#"{"ttlMs":"30s"}"#,
        br#"{"port":80.5}"#,
        br#"{"port":-1}"#,
        br#"{"port":4294967296}"#,
        br#"{"regRev":1e999}"#,
        br#"{"port":""}"#,
        br#"{"port":true}"#,
        br#"{"weight":"1.000"}"#,
        br#"{"status":"down"}"#,
        br#"{"status":9}"#,
        br#"{"status":["UP"]}"#,
        br#"{"version":1.10}"#,
        br#"{"tags":"blue"}"#,
        br#"{"tags":["a",{}]}"#,
        br#"{"metadata":{"port":9092}}"#,
        br#"{"metadata":[]}"#,
        br#"{"metadata":{"a":"1","a":"2"}}"#,
        br#"{"regRev":9007199254740993.0}"#,
        br#"{"ttlMs":3000,"ttl_ms":4000}"#,
        br#"{"zone":"\ud800"}"#,
        b"",
        b"[{}]",
        b"service=pay",
        br#""{\"service\":\"pay\"}""#,
        br#"{"service":"pay""#,
        br#"{"service":"pay",}"#,
        br#"{"tags":["a",]}"#,
        b"{'service':'pay'}",
        br#"{service:pay}"#,
        b"{\n  // the name\n  \"service\":\"pay\"}",
        br#"{"port":}"#,
        br#"{"port":080}"#,
        br#"{"zone":None}"#,
        br#"{"zone":"a\b\c"}"#,
        b"{}{}",
        b"{\"zone\":\"z\xFCrich\"}",
        b"\x1F\x8B\x08",
    ];
    expect![[r#"
        MALFORMED ttlMs: is "30s"; expected a whole number of milliseconds, such as 30000
        MALFORMED port: is 80.5; expected a whole number, without a unit or separators
        MALFORMED port: is -1; expected a number that is not negative
        MALFORMED port: is 4294967296; expected a smaller number
        MALFORMED regRev: is 1e999; expected a smaller number
        MALFORMED port: is empty; expected a whole number, without a unit or separators
        MALFORMED port: is true; expected a whole number, without a unit or separators
        MALFORMED weight: is "1.000"; expected a whole number, without a unit or separators
        MALFORMED status: unknown variant `down`, expected one of `STATUS_UNSPECIFIED`, `UP`, `DRAINING`, `MAINTENANCE`
        MALFORMED status: invalid value: integer `9`, expected one of: ["STATUS_UNSPECIFIED", "UP", "DRAINING", "MAINTENANCE"]
        MALFORMED status: invalid type: sequence, expected one of: ["STATUS_UNSPECIFIED", "UP", "DRAINING", "MAINTENANCE"]
        MALFORMED version: is 1.10; expected a string: write "1.10"
        MALFORMED tags: is "blue"; expected a JSON list, such as ["blue"]
        MALFORMED tags[1]: is an object; expected a string
        MALFORMED metadata.port: is 9092; expected a string: write "9092"
        MALFORMED metadata: is a list; expected a JSON object, in the form {"name":"value"}
        INVALID metadata.a: is both "1" and "2"; send only one value
        MALFORMED regRev: is 9007199254740993.0; expected a whole number, without a unit or separators
        INVALID ttl_ms: is 3000 as ttlMs in the body and 4000 as ttl_ms in the body; send only one value
        MALFORMED zone: is "\ud800"; expected valid Unicode, without half of a surrogate pair
        MALFORMED the request body is empty; send one JSON object, in the form {"name":"value"}
        MALFORMED the request body is a list; send one JSON object, in the form {"name":"value"}
        MALFORMED the request body is "service=pay"; send one JSON object, in the form {"name":"value"}
        MALFORMED the request body is enclosed in quotes; send one JSON object, in the form {"name":"value"}
        MALFORMED the request body is not valid JSON at line 1, column 16, near "{\"service\":\"pay\"": it ends too early; close every string, list and object
        MALFORMED the request body is not valid JSON at line 1, column 18, near "{\"service\":\"pay\",}": remove the comma before the closing bracket
        MALFORMED the request body is not valid JSON at line 1, column 14, near "{\"tags\":[\"a\",]}": remove the comma before the closing bracket
        MALFORMED the request body is not valid JSON at line 1, column 2, near "{'service':'pay'}": use straight double quotes
        MALFORMED the request body is not valid JSON at line 1, column 2, near "{service:pay}": put names and text in double quotes, and write true, false and null in lower case
        MALFORMED the request body is not valid JSON at line 2, column 3, near "{\n  // the name\n  \"servi": remove the comment
        MALFORMED the request body is not valid JSON at line 1, column 9, near "{\"port\":}": the value is missing
        MALFORMED the request body is not valid JSON at line 1, column 10, near "{\"port\":080}": write a number without leading zeros, or put it in quotes
        MALFORMED the request body is not valid JSON at line 1, column 9, near "{\"zone\":None}": put names and text in double quotes, and write true, false and null in lower case
        MALFORMED the request body is not valid JSON at line 1, column 14, near "{\"zone\":\"a\\b\\c\"}": write a backslash in a string as \\
        MALFORMED the request body is not valid JSON at line 1, column 3, near "{}{}": send only one object, with nothing after it
        MALFORMED the request body is not text; send JSON in UTF-8, without compression
        MALFORMED the request body is not text; send JSON in UTF-8, without compression
    "#]].assert_eq(&bodies.map(|body| describe(from_body::<pb::Instance>(body))).concat());
}

#[test]
fn a_fencing_token_is_used_or_rejected_but_never_ignored() {
    let requests = [
        ("regRev=7", ""),
        ("reg_rev=7&regRev=7", r#"{"regRev":"7"}"#),
        ("", r#"{"reg_rev":7}"#),
        ("", "reg_rev=7"),
        ("reg_rev=7", r#"{"id":"","regRev":0}"#),
        ("reg_rev=7&_=1&t=2&ts=3", "ping"),
        ("by=a+b%2B&why=100%", r#"{"by":"me"}"#),
        ("reg_rev=7&regRev=8", ""),
        ("reg_rev=7", r#"{"regRev":8}"#),
        ("reg_rev=", ""),
        ("reg_rev", ""),
        ("reg_rev=undefined", ""),
        ("regrev=7", ""),
        ("reg-rev=7", ""),
        ("by=a&amp;reg_rev=7", ""),
        ("revision=7", ""),
        ("", r#"{"regRevv":7}"#),
        ("", r#"{"fencingToken":7}"#),
        ("expectedRevision=0", ""),
        ("", r#"{"expectedRevison":7}"#),
        ("dry_run", ""),
        ("", r#"{"id":"y"}"#),
        ("why=%FF", ""),
    ];
    let results = requests.map(|(query, body)| describe(from_both::<pb::DeregisterRequest>(query, body)));
    expect![[r#"
        {"id":"x","regRev":"7"}
        {"id":"x","regRev":"7"}
        {"id":"x","regRev":"7"}
        {"id":"x","regRev":"7"}
        {"id":"x","regRev":"7"}
        {"id":"x","regRev":"7"} + _: unknown parameter was ignored + t: unknown parameter was ignored + ts: unknown parameter was ignored + ping: unknown field was ignored
        {"id":"x","by":"me","why":"100%"} + by: the body overrides "a b+" in the query
        INVALID regRev: is "7" as reg_rev in the query and "8" as regRev in the query; send only one value
        INVALID regRev: is "7" as reg_rev in the query and 8 as regRev in the body; send only one value
        MALFORMED reg_rev: is empty; expected a whole number, without a unit or separators
        MALFORMED reg_rev: is empty; expected a whole number, without a unit or separators
        MALFORMED reg_rev: is "undefined"; expected a whole number, without a unit or separators
        INVALID regrev: unknown parameter; did you mean "reg_rev"?
        INVALID reg-rev: unknown parameter; did you mean "reg_rev"?
        INVALID amp;reg_rev: unknown parameter; did you mean "reg_rev"?
        INVALID revision: unknown parameter; did you mean "reg_rev"?
        INVALID regRevv: unknown field; did you mean "regRev"?
        INVALID fencingToken: unknown field; did you mean "regRev"?
        INVALID expectedRevision: is "0", but is not supported by this call; use "regRev"
        INVALID expectedRevison: is 7, but is not supported by this call; use "regRev"
        INVALID dry_run: is empty, but is not supported by this call; remove it
        INVALID id: is "x" in the path and "y" in the body; send only one value
        MALFORMED the parameter "why=%FF" is not percent-encoded UTF-8; write % as %25
    "#]].assert_eq(&results.concat());
}

#[test]
fn other_messages_follow_the_same_rules() {
    let results = [
        describe(from_both::<pb::DrainRequest>("force&deadline_ms=0", "")),
        describe(from_both::<pb::DrainRequest>("force=FALSE", r#"{"deadlineMs":null}"#)),
        describe(from_both::<pb::DrainRequest>("force=", "")),
        describe(from_both::<pb::DrainRequest>("", r#"{"deadline":5}"#)),
        describe(from_both::<pb::UpdateSettingsRequest>("", r#"{"traffic":{"v1":9e1,"v2":"10"}}"#)),
        describe(from_both::<pb::TransferLeadershipRequest>("", r#"{"to":2}"#)),
        describe(from_both::<pb::TransferLeadershipRequest>("node=2", "")),
        describe(from_both::<pb::TransferLeadershipRequest>("", r#"{"too":2}"#)),
        describe(from_both::<pb::RestoreRequest>("mode=replace", r#"{"instances":[{"id":"a","ttl":1}]}"#)),
        describe(from_both::<pb::RestoreRequest>("", r#"{"mdoe":"KEEP"}"#)),
        describe(from_both::<pb::RestoreRequest>("", r#"{"instances":[{},{"port":"x"}]}"#)),
    ];
    expect![[r#"
        {"id":"x","deadlineMs":0,"force":true}
        {"id":"x"}
        MALFORMED force: is empty; expected true or false
        INVALID deadline: unknown field; did you mean "deadlineMs"?
        {"traffic":{"v1":90,"v2":10}}
        {"to":"2"}
        INVALID node: unknown parameter; did you mean "to"?
        INVALID too: unknown field; did you mean "to"?
        {"instances":[{"id":"a"}],"mode":"REPLACE"} + instances[0].ttl: unknown field was ignored
        INVALID mdoe: unknown field; did you mean "mode"?
        MALFORMED instances[1].port: is "x"; expected a whole number, without a unit or separators
    "#]]
    .assert_eq(&results.concat());
}

#[test]
fn nested_fields_follow_the_same_rules() {
    let bodies = [
        r#"{"instances":[{"status":"draining","port":"80.0","zone":null,"id":"a","id":"a"}]}"#,
        r#"{"instances":[{"id":"a","id":"b"}]}"#,
        r#"{"instances":[{"ttlMs":1000,"ttl_ms":2000}]}"#,
        r#"{"instances":[{"ttlMs":"5s"}]}"#,
        r#"{"instances":[{"x":[[[[[[[[[[[[[[[1]]]]]]]]]]]]]]]}]}"#,
    ];
    expect![[r#"
        {"instances":[{"id":"a","port":80,"status":"DRAINING"}]}
        INVALID instances[0].id: is both "a" and "b"; send only one value
        MALFORMED instances[0]: duplicate field `ttlMs`
        MALFORMED instances[0].ttlMs: is "5s"; expected a whole number of milliseconds, such as 30000
        MALFORMED instances[0].x[0][0][0][0][0][0][0][0][0][0][0][0][0][0]: is nested more than 16 levels deep
    "#]]
    .assert_eq(&bodies.map(|body| describe(from_body::<pb::RestoreRequest>(body))).concat());
}

#[test]
fn harmless_parameters_cause_only_a_warning() {
    for query in ["reason=x", "whyy=x", "bye=x"] {
        let (result, warnings) = from_both::<pb::DeregisterRequest>(query, "");
        assert!(result.is_ok() && warnings.len() == 1, "{query}: {result:?} {warnings:?}");
    }
    for (query, is_accepted) in
        [("limit=0", true), ("device=a", true), ("limit=1", false), ("servce=a", false)]
    {
        let (result, _) = from_both::<pb::ListInstancesRequest>(query, "");
        assert_eq!(result.is_ok(), is_accepted, "{query}: {result:?}");
    }
}

#[test]
fn a_registration_ignores_client_and_by_unless_they_are_text() {
    #[derive(serde::Deserialize)]
    struct Options {
        client: Option<String>,
        by: Option<String>,
        why: Option<String>,
    }
    let body = r#"{"client":{"name":"a"},"by":7,"why":"deploy"}"#;
    let (result, warnings) = from_body::<Both<pb::Instance, Options>>(body);
    let Both(_, options) = result.expect("the body is accepted");
    assert_eq!((options.client, options.by, options.why), (None, None, Some("deploy".to_owned())));
    assert_eq!(warnings.len(), 2, "{warnings:?}");
}

#[test]
fn the_exact_name_wins_in_a_legacy_body() {
    #[derive(serde::Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Registration {
        service_name: String,
    }
    for body in [r#"{"serviceName":"a","service_name":"b"}"#, r#"{"service_name":"b","serviceName":"a"}"#] {
        let (result, _) =
            read::<Registration>(Request { path: &[], query: "", body: Body::Legacy(body.as_bytes()) });
        assert_eq!(result.expect(body).service_name, "a");
    }
}

#[test]
fn messages_and_warnings_are_bounded() {
    let long = "é".repeat(50_000);
    let (result, _) = from_body::<pb::Instance>(format!(r#"{{"metadata":{{"{long}":["{long}"]}}}}"#));
    assert!(matches!(result, Err(Error::Malformed(detail)) if detail.len() < 300));
    let fields: Vec<_> = (0..10_000).map(|number| format!(r#""unknown{number}":1"#)).collect();
    let (result, warnings) = from_body::<pb::Instance>(format!("{{{}}}", fields.join(",")));
    assert_eq!(
        (result, warnings.len()),
        (Ok(pb::Instance::default()), crate::http::warnings::WARNINGS_MAX + 1)
    );
    let deep = format!(r#"{{"tags":{}{}}}"#, "[".repeat(100_000), "]".repeat(100_000));
    assert!(from_body::<pb::Instance>(deep).0.is_err());
}

// ---- properties ----

/// Writes a request in a randomly chosen way.
struct Writer {
    rng: Rng,
    /// Whether a form was used that the reader may reject.
    doubtful: bool,
}

impl Writer {
    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.rng.usize(..choices.len())].clone()
    }

    fn text(&mut self) -> String {
        let pieces =
            ["a", "Z", "007", "1.10", "1e3", "null", " ", "+", "%41", "&", "=", "\"", "\\", "é", "😀"];
        (0..self.rng.usize(..4)).map(|_| self.pick(&pieces)).collect()
    }

    fn json_string(&mut self, text: &str) -> String {
        match self.rng.bool() {
            true => serde_json::to_string(text).expect("strings serialize"),
            false => format!(
                "\"{}\"",
                text.encode_utf16().map(|unit| format!("\\u{unit:04x}")).collect::<String>()
            ),
        }
    }

    fn number(&mut self, number: u64) -> String {
        let digits = number.to_string();
        let (first, rest) = digits.split_at(1);
        match self.rng.u8(..40) {
            0 => {
                self.doubtful = true;
                self.pick(&[
                    format!("{number:#x}"),
                    format!("{number}ms"),
                    format!("{number},0"),
                    format!("0{number}"),
                ])
            }
            // A larger one has no exact form in floating point, and is refused.
            _ if number >= 1 << 46 => digits,
            1..10 => format!("{number}.0"),
            10..20 => format!("{first}.{rest}0E+{}", rest.len()),
            20..25 if number > 0 => format!("{number}00e-2"),
            _ => digits,
        }
    }

    fn json_number(&mut self, number: u64) -> String {
        let text = self.number(number);
        if self.rng.bool() { format!("\"{text}\"") } else { text }
    }

    fn mixed_case(&mut self, text: &str) -> String {
        text.chars()
            .map(|letter| if self.rng.bool() { letter.to_ascii_lowercase() } else { letter })
            .collect()
    }

    fn name(&mut self, name: &str) -> String {
        names::spell(name, self.rng.bool())
    }

    /// Returns `name` with one typing error.
    fn misspelt(&mut self, name: &str) -> String {
        self.doubtful = true;
        let mut name = self.name(name).into_bytes();
        let at = self.rng.usize(1..name.len());
        match self.rng.u8(..4) {
            0 => name.swap(at - 1, at),
            1 => name.insert(at, name[at]),
            2 => name.make_ascii_uppercase(),
            _ => drop(name.remove(at)),
        }
        String::from_utf8(name).expect("the name is ASCII")
    }

    fn object(&mut self, mut members: Vec<(String, String)>) -> String {
        if !members.is_empty() && self.rng.u8(..4) == 0 {
            let repeated = self.pick(&members);
            members.push(repeated);
        }
        self.rng.shuffle(&mut members);
        let space = self.pick(&["", " ", "\r\n\t"]);
        let members =
            members.iter().map(|(name, value)| format!("{}{space}:{space}{value}", self.json_string(name)));
        format!("{space}{{{space}{}{space}}}{space}", members.collect::<Vec<_>>().join(","))
    }

    fn encode(&mut self, text: &str) -> Vec<u8> {
        let marked = format!("\u{feff}{text}");
        match self.rng.u8(..6) {
            0 => marked.into_bytes(),
            1 => marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            2 => marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            _ => text.as_bytes().to_vec(),
        }
    }

    fn assert_same<T: PartialEq + fmt::Debug>(&self, result: Result<T, Error>, expected: &T, input: &str) {
        match result {
            Ok(message) => assert_eq!(&message, expected, "{input}"),
            Err(error) => assert!(self.doubtful, "{input}: {error:?}"),
        }
    }
}

#[test]
fn the_spelling_of_a_registration_does_not_change_it() {
    for seed in 0..1_000 {
        let mut writer = Writer { rng: Rng::with_seed(seed), doubtful: false };
        let instance = pb::Instance {
            service: writer.text(),
            health_path: writer.text(),
            version: writer.text(),
            ttl_ms: writer.rng.u32(..) >> writer.rng.u32(..32),
            mod_rev: writer.rng.u64(..) >> writer.rng.u32(..64),
            status: writer.rng.i32(0..4),
            tags: (0..writer.rng.u8(..3)).map(|_| writer.text()).collect(),
            metadata: (0..writer.rng.u8(..3)).map(|_| (writer.text(), writer.text())).collect(),
            ..Default::default()
        };
        let tags: Vec<_> = instance.tags.iter().map(|tag| writer.json_string(tag)).collect();
        let metadata = instance.metadata.iter().map(|(key, value)| (key.clone(), writer.json_string(value)));
        let metadata = metadata.collect();
        let status = match writer.rng.bool() {
            true => format!("\"{}\"", writer.mixed_case(instance.status().as_str_name())),
            false => writer.json_number(instance.status as u64),
        };
        let members = [
            ("service", writer.json_string(&instance.service)),
            ("health_path", writer.json_string(&instance.health_path)),
            ("version", writer.json_string(&instance.version)),
            ("ttl_ms", writer.json_number(instance.ttl_ms.into())),
            ("mod_rev", writer.json_number(instance.mod_rev)),
            ("status", status),
            ("tags", format!("[{}]", tags.join(" , "))),
            ("metadata", writer.object(metadata)),
            ("zone", writer.pick(&["null", "\"\""]).to_owned()),
            ("weight", writer.pick(&["null", "0", "-0.0"]).to_owned()),
        ];
        let members = members.map(|(name, value)| (writer.name(name), value));
        let text = writer.object(members.into());
        let (result, warnings) = from_body(writer.encode(&text));
        writer.assert_same(result, &instance, &format!("seed {seed}: {text}"));
        assert!(warnings.is_empty(), "seed {seed}: {warnings:?}");
    }
}

#[test]
fn the_spelling_and_place_of_a_condition_do_not_change_it() {
    let escape = |text: &str| {
        let escaped = percent_encoding::utf8_percent_encode(text, percent_encoding::NON_ALPHANUMERIC);
        escaped.to_string().replace("%20", "+")
    };
    for seed in 0..1_000 {
        let mut writer = Writer { rng: Rng::with_seed(seed), doubtful: false };
        let request = pb::DeregisterRequest {
            id: "x".to_owned(),
            reg_rev: writer.rng.u64(1..),
            client: format!("c{}", writer.text()),
            ..Default::default()
        };
        let (mut query, mut members) = (Vec::new(), Vec::new());
        for (name, value) in [("reg_rev", writer.number(request.reg_rev)), ("client", request.client.clone())]
        {
            let places = writer.pick(&[[true, false], [false, true], [true, true]]);
            let names = [(); 2]
                .map(|()| if writer.rng.u8(..6) == 0 { writer.misspelt(name) } else { writer.name(name) });
            query.extend(places[0].then(|| format!("{}={}", names[0], escape(&value))));
            members.extend(places[1].then(|| (names[1].clone(), writer.json_string(&value))));
        }
        let (query, body) = (query.join("&"), writer.object(members));
        writer.assert_same(from_both(&query, &body).0, &request, &format!("seed {seed}: ?{query} {body}"));
    }
}

#[test]
fn a_json_list_in_an_optional_body_is_not_read_as_a_form() {
    let described = describe(from_both::<pb::DeregisterRequest>("", "[null, null]"));
    assert!(described.starts_with("MALFORMED the request body is a list"), "{described}");
}

#[test]
fn quoted_json_in_an_optional_body_is_not_read_as_a_form() {
    for body in [r#""{\"regRev\":7}""#, r#"'{"regRev":7}'"#] {
        let described = describe(from_both::<pb::DeregisterRequest>("", body));
        assert!(described.starts_with("MALFORMED the request body is enclosed in quotes"), "{described}");
    }
}
