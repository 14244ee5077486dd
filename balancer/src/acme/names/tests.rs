use super::*;

#[test]
fn only_public_allowed_hosts_without_a_file_are_ordered() {
    let host = |text: &str| Host::configured(text).unwrap();
    let routed =
        "a.example.com file.example.com *.w.example.com example.org 10.0.0.1 localhost app.localhost";
    let names = |hosts, dns_hook| {
        let settings = Settings {
            directory: String::new(),
            ca_file: None,
            email: None,
            external_account: None,
            hosts,
            seal_key_file: "key".into(),
            profile: None,
            dns_hook,
            precheck: true,
        };
        let names = Names::of(routed.split(' ').map(host), &settings, |name| name != "file.example.com");
        (Vec::from_iter(names.needed).join(" "), Vec::from_iter(names.excluded.into_keys()).join(" "))
    };
    assert_eq!(names(None, None), ("a.example.com example.org".into(), "*.w.example.com".into()));
    assert_eq!(
        names(Some(vec![host("*.example.com")]), Some(vec!["hook".into()])),
        ("*.w.example.com a.example.com".into(), "example.org".into())
    );
}
