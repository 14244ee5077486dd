use super::*;

#[test]
fn notice_keeps_texts_with_separators_and_unknown_kinds_are_skipped() {
    let route = |name: &str, rejection: Option<&str>| Notice::Route {
        service: "shop".to_owned(),
        source: "tag".to_owned(),
        name: name.to_owned(),
        rejection: rejection.map(str::to_owned),
    };
    let notice = route("a\t\"b\" c", Some("x y"));
    assert_eq!(Notice::decode(&notice.encode()), Some(notice.clone()));
    assert_eq!(notice.key(), route("a\t\"b\" c", None).key());
    assert_ne!(notice.key(), route("a", None).key());
    assert_eq!(Notice::decode(r#"{"kind":"later","service":"shop"}"#), None);
}

#[test]
fn keys_of_a_topic_and_of_a_service_are_adjacent() {
    let refused = |service: &str| Notice::Refused { service: service.to_owned(), count: 1 };
    let notices = [refused("a"), refused("b"), refused("bb"), Notice::TcpDeploy { service: "b".to_owned() }];
    let keys = std::collections::BTreeSet::from_iter(notices.iter().map(Notice::key));
    let count = |topic, service| {
        keys.range(NoticeKey::first(topic, service)..).take_while(|key| key.is_in(topic, service)).count()
    };
    assert_eq!([None, Some("b"), Some("c")].map(|service| count(Topic::Traffic, service)), [3, 1, 0]);
    assert_eq!(Topic::TcpDeploys.name().parse(), Ok(Topic::TcpDeploys));
}
