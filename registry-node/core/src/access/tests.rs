use std::{fs, sync::Arc};

use expect_test::expect;

use super::*;

const TOKEN: &str = "0123456789abcdef0123456789abcdef";

fn open(root: &[u8], rules: &[&str]) -> Result<Access, ConfigError> {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    fs::write(&file, root).expect("writable");
    let anonymous = rules.iter().map(|rule| rule.parse().expect("a valid rule")).collect();
    let config =
        AccessConfig { root_token_file: Some(file.path().into()), anonymous, ..AccessConfig::default() };
    Access::open(&config, Arc::default())
}

#[test]
fn ordinary_variations_of_the_root_token_file_give_the_same_token() {
    let commented = format!("\u{feff}#root\r\n{TOKEN} # since May\r\n");
    let utf16 = commented.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let texts = [TOKEN.to_owned(), format!("\u{feff}{TOKEN}\r\n"), format!("\n  {TOKEN} \t\n\n"), commented];
    for text in texts.map(String::into_bytes).into_iter().chain([utf16]) {
        let access = open(&text, &[]).expect("a valid file");
        let identify =
            |token: &str| access.identify(Credential::token(token.as_bytes()), None, &Catalog::default(), 0);
        assert_eq!(identify(TOKEN), Ok(Identity::root()), "{text:?}");
        assert_eq!(identify(""), Err(Rejection::Unknown));
        assert_eq!(identify("#root"), Err(Rejection::Unknown));
    }
}

#[test]
fn an_invalid_root_token_file_is_explained_without_its_content() {
    for (text, expected) in [
        (" \n".to_owned(), "the file is empty"),
        (format!("#{TOKEN}"), "only # comments"),
        (format!("\ntoken: {TOKEN}"), "line 2 is not a token"),
        (format!("{TOKEN}\n").repeat(3), "has 3 lines"),
        (TOKEN.repeat(200), "larger than 4096 bytes"),
    ] {
        let error = open(text.as_bytes(), &[]).err().expect("an error").to_string();
        assert!(
            error.starts_with("--root-token-file") && error.contains(expected) && !error.contains(TOKEN),
            "{error}"
        );
    }
}

#[test]
fn a_token_given_in_place_of_its_file_is_not_shown() {
    for token in [TOKEN, "Zm9v/YmFyYmF6cXV4Zm9vYmFyYmF6cXV4Zm9vYmFyYmE="] {
        let config = AccessConfig { root_token_file: Some(token.into()), ..AccessConfig::default() };
        let error = config.check().expect_err("the file does not exist").to_string();
        assert!(error.contains("looks like a token") && !error.contains(token), "{error}");
    }
}

#[test]
fn a_failed_reload_changes_nothing() {
    let access = open(TOKEN.as_bytes(), &[]).expect("a valid file");
    let anonymous = vec!["0.0.0.0/0=read".parse().expect("a valid rule")];
    let unwritable = Some("/dev/null/audit.log".into());
    for config in [
        AccessConfig { anonymous, ..AccessConfig::default() },
        AccessConfig { audit_log: unwritable, ..AccessConfig::default() },
    ] {
        assert!(config.check().is_err() && access.reload(&config).is_err() && access.is_enabled());
    }
}

#[test]
fn anonymous_rules_are_parsed_or_explained() {
    let rules = [
        "10.0.0.0/8 = register:a=b, read",
        "fd00::1=read",
        "::ffff:10.0.0.0/104=read",
        "10.0.0.0/8",
        "10.0.0.0/8=",
        "10.1.2.3/8=read",
        "lan=read",
        "::/0=write",
    ];
    let shown = rules
        .map(|text| text.parse::<AnonymousRule>().map_or_else(|error| error, |rule| rule.to_string()) + "\n");
    expect![[r#"
        10.0.0.0/8=read,register:a=b
        fd00::1/128=read
        10.0.0.0/8=read
        "10.0.0.0/8" is not NETWORK=GRANT[,GRANT]; write it like 10.0.0.0/8=read,register:web
        network 10.0.0.0/8 has no grant; add one, such as read or register:web
        network 10.1.2.3/8 has host bits set; write 10.0.0.0/8 for the range, or 10.1.2.3 for the host
        network "lan" is not an IP address or a CIDR range; write it like 10.0.0.0/8 or fd00::/8
        the list of grants for ::/0 has "write", which has an unknown role: use read, register, balance, operate, deploy, logs or admin, optionally followed by :SERVICE or :PREFIX*; route, optionally followed by :HOST or :*.DOMAIN; kv-read or kv-write, optionally followed by :PREFIX; tcp-port:PORT; or certificates
    "#]]
    .assert_eq(&shown.concat());
}

#[test]
fn an_address_gets_the_grants_of_every_network_that_contains_it() {
    let access = open(TOKEN.as_bytes(), &["10.0.0.0/8=read", "10.1.0.0/16=register:web", "::/0=balance"])
        .expect("valid");
    for (address, expected) in [
        ("10.1.0.1", "read register:web"),
        ("::ffff:10.2.0.1", "read"),
        ("fd00::1", "balance"),
        ("11.0.0.1", ""),
        ("::ffff:11.0.0.1", ""),
    ] {
        let identity = access.identify(Credential::Absent, address.parse().ok(), &Catalog::default(), 0);
        let grants = identity.map(|identity| identity.grants().to_strings().join(" "));
        assert_eq!(grants.unwrap_or_default(), expected, "{address}");
    }
}
