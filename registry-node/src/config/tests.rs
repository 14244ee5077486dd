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
        "id: 1\nheartbeatMs: 100ms",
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
    expect![[""]].assert_eq(&errors.join("\n"));
}

#[test]
fn the_reference_lists_every_flag_with_its_key_and_default() {
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/node-configuration.md");
    let page = fs::read_to_string(page).expect("readable");
    let rows = page.lines().map(|line| line.split('|').map(str::trim).collect::<Vec<_>>());
    let mut rows: Vec<_> = rows.filter(|row| row.len() > 4 && row[2].starts_with("`--")).collect();
    for arg in file::settings() {
        let flag = file::flag(&arg);
        let row = rows.swap_remove(rows.iter().position(|row| row[2] == format!("`--{flag}`")).expect(flag));
        assert_eq!(row[1], format!("`{}`", file::key(flag)));
        let variable = format!("REGISTRY_{}", flag.to_uppercase().replace('-', "_"));
        assert_eq!(arg.get_env(), Some(variable.as_ref()));
        if let [default] = arg.get_default_values() {
            assert_eq!(row[3].trim_matches('`'), default.to_string_lossy(), "{flag}");
        }
    }
    assert!(rows.is_empty(), "{rows:?}");
}
