use std::fs;

use expect_test::expect;

use super::*;

/// Returns the configuration that `bytes` describe, or the error with the directory removed.
fn load(bytes: &[u8]) -> Result<String, String> {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("node.yaml");
    fs::write(&path, bytes).expect("written");
    let given = Args::parse_from([OsString::from("node"), "--config".into(), path.into()]);
    let relative = |text: String| text.replace(&format!("{}/", dir.path().display()), "");
    let setup = Setup::load(&given, Streams::Refuse).map_err(|error| relative(error.to_string()))?;
    Ok(relative(format!("{:?}", setup.config)))
}

#[test]
fn syntax_error_quotes_only_the_start_of_a_long_line() {
    let error = load(format!("name: a: {}\n", "b ".repeat(100_000)).as_bytes()).expect_err("invalid");
    assert!(error.contains("invalid YAML in \"name: a: b") && error.len() < 300, "{error:.400}");
}

#[test]
fn spellings_of_a_file_give_the_configuration_of_its_flags() {
    let flags = ["node", "--id=2", "--name=1.10", "--members=1=a:71,2=[fd00::2]:72", "--no-instance-metrics"];
    let expected = format!("{:?}", Args::parse_from(flags).check().expect("valid"));
    for members in [
        "1=a:71,2=[fd00::2]:72",
        r#"["1=a:71", "2=[fd00::2]:72"]"#,
        "\n- 1=a:71\n- 2=[fd00::2]:72",
        "\n  1: a:71\n  2: '[fd00::2]:72'",
        "\n  - 1: a:71\n  - '2': \"[fd00::2]:72\"",
    ] {
        let text = format!("# node\n---\nid: '2' \nname: 1.10\nnoInstanceMetrics: yes\nmembers: {members}\n");
        let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [text.as_bytes(), windows.as_bytes(), &utf16] {
            assert_eq!(load(bytes).as_ref(), Ok(&expected), "{members}");
        }
    }
}

#[test]
fn errors_give_the_position_and_the_fix() {
    let files = [
        "id: 1\nheartbeat_ms: 50",
        "tls:\n  cert: a.pem",
        "limits:\n  connectionsMax: 5",
        "id: 1\nheartbeatMs: 1h",
        "id: 1\nid: 2",
        "dir:",
        "dir: ${HOME}/data",
        "rest: [a, b]",
        "rest: [::]:8081",
        "logStore: rocks",
        "noInstanceMetrics: maybe",
        "members: []",
        "members:\n  1: a:71\n  2: b",
        "members: 1=a:71\njoin: b:71",
        "id: 3\nmembers: 1=a:71",
        "id: 1\nelectionMaxMs: 100",
        "tlsCert: a.pem",
        "rootToken: hunter2",
        "id: 1\nrootToken:hunter2\nname: a",
    ];
    let errors: Vec<String> = files.iter().map(|text| load(text.as_bytes()).expect_err(text)).collect();
    expect![[r#"
        node.yaml:2:1: unknown key "heartbeat_ms", did you mean "heartbeatMs"?
        node.yaml:1:1: unknown key "tls"; keys are not nested, so write "tlsCert" without indentation
        node.yaml:1:1: unknown key "limits"; keys are not nested, so write "connectionsMax" without indentation
        node.yaml:2:14: heartbeatMs: invalid value "1h": expected 10 to 600000 milliseconds
        node.yaml:2:1: duplicate key "id"; remove one, or add the - that starts a new list entry
        node.yaml:1:1: dir: has no value; give it one, or remove it
        node.yaml:1:6: dir: variables are not expanded; remove the key and set its REGISTRY_ variable instead
        node.yaml:1:7: rest: expected one value, not a list; put a value that starts with [ in quotes
        node.yaml:1:11: invalid YAML in "rest: [::]:8081": an IPv6 address in brackets needs quotes, as in "[::]:8080"
        node.yaml:1:11: logStore: invalid value "rocks": unknown log store "rocks": expected sled or journal
        node.yaml:1:20: noInstanceMetrics: expected true or false, not "maybe"
        node.yaml:1:10: members: lists no node; remove the key for a cluster of one
        node.yaml:3:3: members: invalid value "2=b": "b" has no port: expected HOST:PEER_PORT, such as 10.0.0.2:7091 or [fd00::2]:7091
        node.yaml:2:1: members and join exclude each other: members creates a cluster, and join enters a running one
        node.yaml:2:1: node 3 is not among members [1]: add 3=HOST:PEER_PORT, or use --join to join a running cluster
        node.yaml:2:1: --election-min-ms 300 must be at least twice --heartbeat-ms 100 and below electionMaxMs 100
        node.yaml:1:1: tlsCert needs --tls-key: set both, or neither
        node.yaml:1:1: unknown key "rootToken", did you mean "rootTokenFile"?
        node.yaml:2:1: a key must be followed by a colon and a space; write "rootToken: VALUE""#]].assert_eq(&errors.join("\n"));
}
