use super::*;

fn node(id: u64, port: u16) -> ProcessSpec {
    let url = |port: u16| format!("http://127.0.0.1:{port}");
    let (rest, grpc, peer) = (url(port), url(port + 1), url(port + 2));
    let argv = format!("cluster node --id {id} --dir data --members 1=127.0.0.1:7 --log-keep 9");
    ProcessSpec {
        name: format!("node-{id}"),
        kind: Kind::Node { id, rest, grpc, peer },
        argv: argv.split(' ').map(str::to_owned).collect(),
        env: std::collections::BTreeMap::new(),
        dir: "node".into(),
        netns: None,
    }
}

#[test]
fn replacement_keeps_addresses_but_not_id_or_data() {
    let first = replacement_spec(&node(2, 20), 4, &node(1, 10)).expect("nodes");
    assert_eq!(first.argv.join(" "), "cluster node --id 4 --dir data-4 --join 127.0.0.1:12 --log-keep 9");
    let second = replacement_spec(&first, 5, &node(3, 30)).expect("nodes");
    assert_eq!(second.argv.join(" "), "cluster node --id 5 --dir data-5 --join 127.0.0.1:32 --log-keep 9");
    assert_eq!((second.name.as_str(), id_of(&second).expect("a node")), ("node-2", 5));
}
