use crate::config::{Config, Flags, parse, resolve};

const LISTENERS: &str =
    "listeners:\n- { address: '127.0.0.1:80' }\n- { address: '127.0.0.1:443', tls: { auto: true } }";

fn load(text: &str) -> Result<Config, String> {
    parse("file", text).and_then(|file| resolve(Flags::default(), file)).map_err(|error| error.to_string())
}

fn with(keys: &str) -> String {
    format!("{LISTENERS}\nacme: {{ agreeToTerms: true, sealKeyFile: key, {keys} }}")
}

#[test]
fn one_value_stands_for_a_list() {
    let settings = |keys| load(&with(keys)).unwrap().acme.unwrap();
    assert_eq!(
        settings("hosts: '*.Example.com.', dnsHook: hook, email: 'mailto:ops@example.com'"),
        settings("hosts: ['*.example.com'], dnsHook: [hook], email: ops@example.com, precheck: true")
    );
}

#[test]
fn errors_name_the_key_and_the_remedy() {
    for (text, expected) in [
        (LISTENERS.to_owned(), "tls.auto needs the top-level key acme"),
        (with("").replace("true, seal", "false, seal"), "set agreeToTerms: true"),
        (with("").replace("sealKeyFile: key,", ""), "openssl rand -hex 32"),
        (with("directory: 'http://ca.internal/dir'"), "is not an https URL"),
        (with("email: ops"), "is not an address"),
        (with("hosts: []"), "acme.hosts is empty"),
        (with("hosts: ['a b']"), "acme.hosts: \"a b\""),
        (with("dnsHook: []"), "acme.dnsHook is empty"),
        (with("").replace("tls:", "redirectToHttps: true, tls:"), "move it to the plain listener"),
        (
            "listeners: [{ address: '127.0.0.1:80', redirectToHttps: true }]".into(),
            "needs another listener with tls",
        ),
    ] {
        let error = load(&text).unwrap_err();
        assert!(error.contains(expected), "{error} for\n{text}");
    }
}
