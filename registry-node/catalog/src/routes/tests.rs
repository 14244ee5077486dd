use std::sync::Arc;

use proptest::{prelude::*, test_runner::RngSeed};

use super::*;
use crate::{Command, HostScope, Outcome, Proposal, decode_proposal, encode_proposal};

/// Reads `HOST/PATH`, optionally followed by `+SERVICE` for each service that it may share a host with.
fn route(text: &str) -> Route {
    let mut parts = text.split('+').map(str::to_owned);
    let id = parts.next().unwrap();
    let hosts = id.split('/').take(1).filter(|host| !host.is_empty()).map(str::to_owned).collect();
    Route { shared_with: parts.collect(), ..Route::new(&id, &id, "{}", hosts, std::slice::from_ref(&id)) }
}

/// Applies `SERVICE ROUTE...`, where `-ROUTE` is a removal. Returns whether it succeeded.
fn set(catalog: &mut Catalog, line: &str, expected: Option<u64>) -> bool {
    let mut words = line.split(' ');
    let service = ServiceName::new(words.next().unwrap()).unwrap();
    let (remove, put): (Vec<_>, Vec<_>) = words.partition(|word| word.starts_with('-'));
    let remove = remove.into_iter().map(|word| route(&word[1..]).id).collect();
    let change = RoutesChange { service, expected, put: put.into_iter().map(route).collect(), remove };
    let proposal = Proposal::new(Command::SetRoutes(Arc::new(change)), Arc::default());
    assert_eq!(decode_proposal(&encode_proposal(&proposal)).unwrap(), proposal);
    let before = catalog.clone();
    let is_applied = matches!(catalog.apply(1, &proposal).outcome, Outcome::RowsWritten(_));
    assert!(is_applied || *catalog == before, "a refusal changed the catalog");
    is_applied
}

#[test]
fn host_belongs_to_the_first_service_that_routes_it() {
    for (earlier, line, is_allowed) in [
        ("web a.com/", "api a.com/longer", false),
        ("web a.com/", "api b.com/ a.com/longer", false),
        ("web a.com/", "api *.com/", false),
        ("web a.com/", "api *.a.com/ aa.com/ x.a.com/ /path", true),
        ("web *.a.com/", "api x.y.a.com/", false),
        ("web *.a.com/", "api *.y.a.com/", false),
        ("web *.a.com/", "api a.com/ xa.com/", true),
        ("web /", "api /path", true),
        ("web /", "api /", false),
        ("web a.com/", "api a.com/api+web", true),
        ("web a.com/", "api a.com/api+other", false),
        ("web a.com/", "api a.com/+web", false),
        // Sharing allows one route, and the owner stays the owner.
        ("web a.com/; api a.com/api+web", "api a.com/checkout", false),
        ("web a.com/; api a.com/api+web", "api a.com/api", true),
        ("web a.com/; api a.com/api+web; web a.com/new -a.com/", "web a.com/more", true),
        ("web a.com/; api a.com/api+web", "web a.com/api", false),
        ("web a.com/; api *.com/+web", "web b.com/", false),
        ("web a.com/1 a.com/2; web -a.com/1", "api a.com/", false),
        ("web a.com/1 a.com/2; web -a.com/1 -a.com/2", "api a.com/1", true),
    ] {
        let mut catalog = Catalog::default();
        assert!(earlier.split("; ").all(|line| set(&mut catalog, line, None)), "{earlier}");
        assert_eq!(set(&mut catalog, line, None), is_allowed, "{line} after {earlier}");
    }
}

#[test]
fn change_fails_if_the_routes_have_changed_since_it_was_planned() {
    let (mut catalog, web) = (Catalog::default(), ServiceName::new("web").unwrap());
    for line in ["web a.com/", "web b.com/", "web -a.com/", "web -b.com/"] {
        let version = catalog.routes_version(&web);
        assert!(
            set(&mut catalog, &format!("api {version}.org/"), None) && set(&mut catalog, line, Some(version))
        );
        assert!(!set(&mut catalog, "web c.com/", Some(version)), "after {line}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn claims_agree_with_a_list_of_routes_and_leave_nothing_behind(
        steps in prop::collection::vec(("[xyz]", r"(\*\.)?([ab]\.){0,2}c", "[12]"), 1..40),
    ) {
        let (mut catalog, mut stored) = (Catalog::default(), Vec::new());
        for step in steps {
            let (service, host, path) = &step;
            if let Some(at) = stored.iter().position(|other| *other == step) {
                stored.remove(at);
                assert!(set(&mut catalog, &format!("{service} -{host}/{path}"), None));
                continue;
            }
            let overlaps = |other: &str| {
                let [one, other] = [host.as_str(), other].map(|host| HostScope::of(Some(host)));
                one.covers(&other) || other.covers(&one)
            };
            let is_free = !stored.iter().any(|(owner, other, _): &(String, String, String)| owner != service && overlaps(other));
            assert_eq!(set(&mut catalog, &format!("{service} {host}/{path}"), None), is_free);
            stored.extend(is_free.then_some(step));
        }
        for (service, host, path) in stored {
            set(&mut catalog, &format!("{service} -{host}/{path}"), None);
        }
        assert!(catalog.table(Table::Claims).is_empty() && catalog.table(Table::Routes).is_empty());
    }
}
