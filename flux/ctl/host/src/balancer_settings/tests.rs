use std::fs;

use serde_json::json;

use super::*;

fn read(keys: Value, base: &Path) -> Result<Settings, Invalid> {
    Settings::read(keys.as_object().cloned().unwrap(), base)
}

#[test]
fn what_cannot_be_equal_on_all_hosts_is_refused_with_its_key() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("large"), vec![b'x'; (1 << 20) + 1]).unwrap();
    let users = |name| json!({"policies": {"team": {"basicAuth": {"usersFile": name}}}});
    for (keys, key, words) in [
        (json!({"via": true, "name": "a"}), "name", "`registryctl init` and `join`"),
        (json!({"floatingAddress": "10.0.0.9"}), "floatingAddress", "hosts float"),
        (json!({"acme": {"sealKeyFile": "x"}}), "acme.sealKeyFile", "remove it"),
        (json!({"acme": {"dnsHook": ["./hook", "x"]}}), "acme.dnsHook", "absolute path"),
        (json!({"accessLog": null}), "accessLog", "has no value"),
        (json!({"policies": ["office"]}), "policies", "block of keys"),
        (json!({"listeners": [{"address": "10.0.0.1:443"}]}), "listeners", "\"[::]:443\""),
        (json!({"listeners": {"address": "[::]:7090", "internal": true}}), "listeners", "hosts internal"),
        (json!({"listeners": [{"address": "[::]:80"}, {"address": "0.0.0.0:80"}]}), "listeners", "two"),
        (users("absent"), "policies.team.basicAuth.usersFile", "name a file on this machine"),
        (users("large"), "policies.team.basicAuth.usersFile", "1 MiB"),
        (json!({"routes": [{"errorPages": {"dir": "."}}]}), "routes", "it has no page"),
    ] {
        let invalid = read(keys, directory.path()).err().unwrap();
        assert!(invalid.key.join(".") == key && invalid.message.contains(words), "{invalid:?}");
    }
}

#[test]
fn only_the_files_of_this_machine_travel_and_their_sum_has_a_limit() {
    let directory = tempfile::tempdir().unwrap();
    fs::create_dir(directory.path().join("pages")).unwrap();
    for name in ["site.pem", "site.key", "pages/5xx.html", "pages/notes.txt", "ca.pem"] {
        fs::write(directory.path().join(name), vec![b'x'; 1 << 20]).unwrap();
    }
    let mut keys = json!({
        "accessLog": "/var/log/flux-balancer/access.log",
        "acme": {"caFile": "/etc/flux/balancer/acme-ca"},
        "errorPages": "pages",
        "listeners": [{"address": "[::]:443", "tls": {"certificates": [{"cert": "site.pem", "key": "site.key"}]}}],
        "routes": [{"errorPages": "true", "requestHeaders": {"set": {"caFile": "text"}}}],
        "tracing": {"caFile": "ca.pem", "certFile": "site.pem"},
    });
    let settings = read(keys.clone(), directory.path()).unwrap();
    assert_eq!(Vec::from_iter(settings.files.keys()), ["ca.pem", "pages", "site.key", "site.pem"]);
    assert!(matches!(&settings.files["pages"], Contents::Pages(pages) if pages.len() == 1));

    keys["upstreamTls"] = json!({"caFile": "pages/notes.txt"});
    assert!(read(keys, directory.path()).err().unwrap().message.contains("4 MiB in all"));
}
