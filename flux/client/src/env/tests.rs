use expect_test::{Expect, expect};

use super::*;

fn env_of(vars: &str) -> Env<impl Fn(&str) -> Option<String>> {
    Env(move |name: &str| {
        let var = vars.split_whitespace().find_map(|var| var.strip_prefix(name)?.strip_prefix('='));
        var.map(str::to_owned)
    })
}

fn check(vars: &str, want: Expect) {
    let env = env_of(vars);
    let client = match client(&env) {
        Ok(_) => "a client".to_owned(),
        Err(error) => error.to_string(),
    };
    let instance = match instance(&env) {
        Ok(i) => format!("{} at {} {:?}", i.id, i.url, i.metadata),
        Err(error) => error.to_string(),
    };
    want.assert_eq(&format!("{client}\n{instance}\n"));
}

#[test]
fn legacy_variables_configure_client_and_instance() {
    check(
        "SERVICE_NAME=pay PORT=8082 METRICS_PORT=9092 HOSTNAME=h1 REGISTRY_URL=http://a:8081,http://b:8081 \
         REGISTRY_TYPE=GRPC",
        expect![[r#"
            a client
            pay-h1-8082 at http://h1:8082 {"metrics_port": "9092"}
        "#]],
    );
    check(
        "SERVICE_NAME=pay PORT=8082 HOSTNAME=h1 REGISTRY_URL=http://a:8081/api/v1/services REGISTRY_TYPE=http",
        expect![[r#"
            a client
            pay-h1-8082 at http://h1:8082 {}
        "#]],
    );
}

#[test]
fn ipv6_host_is_bracketed_in_the_url() {
    check(
        "SERVICE_NAME=pay PORT=8082 HOSTNAME=::1 REGISTRY_URL=http://[::1]:8081",
        expect![[r#"
            a client
            pay-::1-8082 at http://[::1]:8082 {}
        "#]],
    );
}

#[test]
fn errors_name_the_missing_or_invalid_variable() {
    check(
        "PORT=8082 SERVICE_NAME= HOSTNAME=h1",
        expect![[r#"
            REGISTRY_ENDPOINTS is not set; for example, set REGISTRY_ENDPOINTS=http://127.0.0.1:8081
            SERVICE_NAME is not set; for example, set SERVICE_NAME=hello
        "#]],
    );
    check(
        "PORT=web SERVICE_NAME=pay REGISTRY_URL=http://a:8081 REGISTRY_TYPE=zookeeper",
        expect![[r#"
            invalid REGISTRY_TYPE "zookeeper": expected http or grpc
            invalid PORT "web": expected 1 to 65535
        "#]],
    );
}

#[test]
fn registry_url_takes_precedence_over_registry_endpoints() {
    for (url, expected) in [("", "b:1"), ("a:1", "a:1")] {
        let vars = format!("REGISTRY_URL={url} REGISTRY_ENDPOINTS=b:1");
        assert_eq!(env_of(&vars).endpoints().as_deref(), Some(expected));
    }
}

#[test]
fn recorded_address_replaces_the_machine_name_except_in_the_id() {
    let name = &*machine().expect("the machine has a name");
    let cases = [
        ("", name, name),
        ("FLUX_HOST_ADDRESS=10.0.0.7", "10.0.0.7", name),
        ("FLUX_HOST_ADDRESS=10.0.0.7 HOSTNAME=h1", "h1", "h1"),
    ];
    for (vars, host, in_id) in cases {
        let found = instance(&env_of(&format!("SERVICE_NAME=pay PORT=80 {vars}"))).expect("valid");
        assert_eq!(found, Instance::new("pay", host, 80).id(format!("pay-{in_id}-80")));
    }
}

#[test]
fn unusable_machine_name_is_replaced_by_the_address_that_reaches_the_registry() {
    let cases = [
        ("10.0.0.8", "10.0.0.7", true),
        ("127.0.1.1", "127.0.0.1", true),
        ("127.0.1.1", "10.0.0.7", false),
        ("unresolved", "127.0.0.1", false),
    ];
    for (named, source, expected) in cases {
        let source = source.parse().expect("an address");
        assert_eq!(address::is_usable(named.parse().ok(), source), expected, "{named} and {source}");
    }
    for endpoints in ["127.0.0.1:1", ", https://127.0.0.1:1/api"] {
        assert_eq!(address::default_host(None, endpoints).as_deref(), Some("127.0.0.1"));
    }
}

#[test]
fn kubernetes_links_count_as_unset() {
    for link in ["tcp://10.0.0.1:80", "udp://10.0.0.1:53", "sctp://10.0.0.1:9"] {
        check(
            &format!("SERVICE_NAME=pay PORT=80 HOSTNAME=h1 METRICS_PORT={link} REGISTRY_URL=a:1"),
            expect![[r#"
                a client
                pay-h1-80 at http://h1:80 {}
            "#]],
        );
    }
}

#[test]
fn credential_variables_are_checked() {
    let cases = [
        ("REGISTRY_TOKEN=a REGISTRY_TOKEN_FILE=b", "both REGISTRY_TOKEN and REGISTRY_TOKEN_FILE"),
        ("REGISTRY_TOKEN= REGISTRY_TOKEN_FILE=/missing/web.token", "/missing/web.token"),
        ("REGISTRY_CA_FILE=/missing/ca.pem", "/missing/ca.pem"),
        ("REGISTRY_KEY_FILE=key.pem", "set both or neither"),
    ];
    for (vars, message) in cases {
        let vars = format!("REGISTRY_URL=a:1 {vars}");
        let env = env_of(&vars);
        let error = client(&env).expect_err("invalid variables").to_string();
        assert!(error.contains(message), "{vars}: {error}");
    }
}

#[test]
fn explicit_token_overrides_the_variables() {
    let mut sources = Sources { token: Some(TokenSource::File("mine".into())), ..Sources::default() };
    let env = Env(|name: &str| name.starts_with("REGISTRY_TOKEN").then(|| "other".to_owned()));
    credentials(&env, &mut sources).expect("the variables are not used");
    assert!(matches!(sources.token, Some(TokenSource::File(path)) if path.ends_with("mine")));
}
