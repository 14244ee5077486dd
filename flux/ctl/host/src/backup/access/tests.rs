use serde_json::json;

use super::{Present, narrow};
use crate::config::differences::parse;
use crate::config::shared::{Exposure, Shared, file_routes};

#[test]
fn backups_policy_stays_only_if_it_is_at_least_as_strict() {
    let ask = "forwardAuth: { service: sso, path: / }";
    // The backup's policy, the cluster's, and whether the backup's stays.
    for (saved, current, stays) in [
        ("allow: [10.0.0.0/8]", "allow: [10.1.0.0/16]", false),
        ("allow: [10.1.0.0/16, 10.2.0.1]", "allow: 10.0.0.0/8", true),
        ("allow: [192.0.2.0/24]", "allow: [198.51.100.0/24]", false),
        ("deny: [10.0.0.1]", "deny: [10.0.0.0/24]", false),
        ("deny: [10.0.0.0/24]", "deny: [10.0.0.1]", true),
        ("deny: [10.0.0.1]", "deny: [10.0.0.1], allow: [10.0.0.0/8]", false),
        ("allow: [10.0.0.1]", &*format!("allow: [10.0.0.0/8], {ask}"), false),
        (&*format!("allow: [10.0.0.1], {ask}"), "allow: [10.0.0.1]", true),
        (&*format!("satisfy: any, allow: [10.0.0.1], {ask}"), &*format!("allow: [10.0.0.1], {ask}"), false),
        ("forwardAuth: { service: old, path: / }", ask, false),
    ] {
        let [before, written] =
            [saved, current].map(|keys| parse(&format!("policies: {{ office: {{ {keys} }} }}")));
        let policies = written["policies"].as_object().cloned().unwrap();
        let shared = Shared { policies, ..Shared::default() };
        let mut settings = before.clone();
        let notes = narrow(&mut settings, &Present { shared: &shared, written: &written }, &|_| None);
        assert_eq!(&settings, if stays { &before } else { &written }, "{saved} against {current}");
        assert!(notes.len() == 1 && notes[0].contains("office"), "{notes:?}");
    }
}

#[test]
fn routes_get_the_clusters_policies_and_proxies() {
    let mut settings = parse(
        "trustedProxies: [10.0.0.0/8]
routes:
  - { name: admin, match: { host: admin.test }, service: admin }
  - { name: own, match: { host: own.test }, service: own }
listeners:
  - { address: '10.0.0.1:5432', tcp: { service: db } }",
    );
    let mut other = parse(
        "{ routes: [{ match: { host: admin.test } }], listeners: [{ address: '10.0.0.2:5432', tcp: { service: db } }] }",
    );
    let routes =
        file_routes(&mut other).into_iter().map(|route| (route.id, Some("office".to_owned()))).collect();
    let written = parse("policies: { office: { allow: [192.0.2.0/24] } }");
    let shared = Shared {
        policies: written["policies"].as_object().cloned().unwrap(),
        trusted_proxies: Some(json!([])),
        exposure: Some(Exposure { routes, node: None }),
        ..Shared::default()
    };
    let notes = narrow(&mut settings, &Present { shared: &shared, written: &written }, &|_| None);
    assert_eq!([&settings["routes"][0]["policy"], &settings["listeners"][0]["tcp"]["policy"]], ["office"; 2]);
    assert_eq!(settings["policies"], written["policies"]);
    assert_eq!(settings["trustedProxies"], json!([]));
    assert_eq!(settings["routes"][1]["service"], "own");
    assert!(notes.len() == 4 && notes.concat().contains("the route \"own\""), "{notes:?}");
}
