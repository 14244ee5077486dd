use super::*;
use crate::config::{Config, parse, resolve};

fn resolved(flags: Flags, text: &str) -> Result<Config, String> {
    parse("c.yaml", text).and_then(|file| resolve(flags, file)).map_err(|error| error.to_string())
}

#[test]
fn invalid_settings_name_the_key_and_never_the_token() {
    for (text, cause) in [
        ("registryToken: hunter2\nregistryTokenFile: t", "both set"),
        ("registryToken: ${UNSET_hunter}", "registryToken: the environment variable"),
        ("registryToken:hunter2\nport: 1", "registryToken: VALUE"),
        ("registryToken: \"hunter2", "near a secret"),
        ("registryCertFile: a.pem", "registryCertFile needs registryKeyFile"),
        ("adminTokenFile:", "adminTokenFile has no value"),
        ("upstreamNetworks:", "upstreamNetworks has no value"),
        ("upstreamNetworks: []", "upstreamNetworks is empty"),
        ("upstreamNetworks: internal", "not an IP address or a CIDR range"),
        ("upstreamTls: { caFile: }", "upstreamTls.caFile has no value"),
        ("upstreamTls: { services: { a: { keyFile: k } } }", "upstreamTls.services.a.keyFile needs"),
        ("upstreamTls: { services: { '*': { caFile: c } } }", "not a service name"),
        ("upstreamTls: { serverName: 'a.test:443' }", "upstreamTls.serverName"),
        ("upstreamTls: { serverName: '{name}.test' }", "upstreamTls.serverName"),
        ("logFormat: xml", "text or json"),
    ] {
        let error = resolved(Flags::default(), text).map(drop).unwrap_err();
        assert!(error.contains(cause) && !error.contains("hunter2"), "{text}: {error}");
    }
}

#[test]
fn a_token_from_a_flag_replaces_both_keys_and_stays_out_of_output() {
    let flags = Flags { registry_token: Some(Secret("hunter2".into())), ..Flags::default() };
    let config = resolved(flags.clone(), "registryTokenFile: t").unwrap();
    assert_eq!(
        config.credentials,
        Credentials { token: flags.registry_token.clone(), ..Credentials::default() }
    );
    assert!(!format!("{config} {config:?} {flags:?}").contains("hunter2"));
}

#[test]
fn a_registry_without_a_scheme_uses_tls_if_it_has_a_ca_file() {
    let config =
        resolved(Flags::default(), "serviceRegistryURL: [a:1, 'http://b:1']\nregistryCaFile: ca.pem");
    assert_eq!(config.unwrap().registry, ["https://a:1", "http://b:1"]);
}

#[test]
fn a_service_inherits_the_keys_that_it_lacks() {
    let text = "upstreamTls: { caFile: ca, certFile: c, keyFile: k, serverName: '{service}.test', \
                services: { pay: { caFile: other } } }";
    let TlsSettings { default, services } = resolved(Flags::default(), text).unwrap().upstream_tls;
    assert_eq!(services["pay"], TlsProfile { ca: Some("other".into()), ..default });
    assert_eq!(services["pay"].name_for("pay", "10.0.0.1").unwrap().to_str(), "pay.test");
}
