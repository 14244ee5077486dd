use std::collections::BTreeSet;
use std::net::IpAddr;

use super::*;

#[path = "../../../tests/it/name_server.rs"]
mod name_server;

use name_server::NameServer;

const DEADLINE: Duration = Duration::from_secs(15);

/// A resolver with its own files and name server.
struct System {
    resolver: Resolver,
    dns: NameServer,
    dir: tempfile::TempDir,
}

impl System {
    async fn start(resolv_conf: &str) -> System {
        let (dns, dir) = (NameServer::start().await, tempfile::tempdir().unwrap());
        let resolver = Resolver::new(ResolverSettings {
            hosts_file: dir.path().join("hosts"),
            resolv_conf: dir.path().join("resolv.conf"),
            name_servers: vec![dns.address],
        });
        let system = System { resolver, dns, dir };
        system.write("resolv.conf", resolv_conf);
        system
    }

    fn write(&self, file: &str, text: &str) {
        std::fs::write(self.dir.path().join(file), text).unwrap();
    }

    fn add(&mut self, name: &str) -> Arc<Host> {
        let host = Arc::new(Host::new(name));
        self.resolver.add(vec![host.clone()]);
        host
    }

    /// Waits for the next change, which must be of `host`. Returns its addresses and whether it has moved.
    async fn change(&mut self, host: &Host) -> (Vec<IpAddr>, bool) {
        let change = timeout(DEADLINE, self.resolver.next()).await.expect("the addresses should change");
        assert_eq!(change.name, host.name);
        (host.addresses().unwrap().iter().map(SocketAddr::ip).collect(), change.is_move)
    }

    async fn wait_for_queries(&self, count: usize) {
        let waits = async {
            while self.dns.queries().len() < count {
                sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(DEADLINE, waits).await.expect("the name should be looked up");
    }
}

fn ip(last: u8) -> IpAddr {
    IpAddr::from([127, 0, 0, last])
}

#[tokio::test]
async fn hosts_file_comes_first_and_its_changes_are_followed() {
    let mut s = System::start("search corp.test\n").await;
    s.dns.set("my_app.corp.test", &[ip(9)], 600);
    s.write("hosts", "# 127.0.0.8 my_app\nbroken line\n::1 my_app\n127.0.0.2 other My_App # comment\n");
    let host = s.add("my_app");
    assert_eq!(s.change(&host).await, (vec![ip(2), "::1".parse().unwrap()], false));
    s.write("hosts", "127.0.0.3 my_app\n");
    assert_eq!(s.change(&host).await, (vec![ip(3)], true));
    assert!(s.dns.queries().is_empty());
    s.write("hosts", "");
    assert_eq!(s.change(&host).await, (vec![ip(9)], true));
}

#[tokio::test]
async fn search_domains_and_ndots_follow_resolv_conf() {
    let mut s = System::start("search one.test two.test\noptions ndots:2\n").await;
    for name in ["db.eu.two.test", "a.b.test", "db.eu"] {
        s.dns.set(name, &[ip(2)], 600);
    }
    for name in ["db.eu", "a.b.test", "db.eu."] {
        let host = s.add(name);
        s.change(&host).await;
    }
    // A query that is not answered quickly is sent again.
    let mut queries = s.dns.queries();
    queries.dedup();
    assert_eq!(queries, ["db.eu.one.test", "db.eu.two.test", "a.b.test", "db.eu"]);

    let host = s.add("cache");
    assert_eq!(host.resolution().await, Err("no such name".to_owned()));
    s.dns.set("cache.three.test", &[ip(3)], 600);
    s.write("resolv.conf", "search three.test\n");
    assert_eq!(s.change(&host).await, (vec![ip(3)], false));
}

#[tokio::test]
async fn addresses_follow_the_ttl_and_survive_failed_lookups() {
    let mut s = System::start("").await;
    s.dns.set("app.test", &[ip(3)], 1);
    let host = s.add("app.test");
    assert_eq!(s.change(&host).await, (vec![ip(3)], false));
    s.dns.set("app.test", &[], 1);
    s.wait_for_queries(s.dns.queries().len() + 2).await;
    assert_eq!(host.resolution().await.unwrap()[0].ip(), ip(3));
    s.dns.set("app.test", &[ip(3), ip(2)], 600);
    assert_eq!(s.change(&host).await, (vec![ip(2), ip(3)], false));

    // A failed connection does not wait for the TTL.
    s.dns.set("app.test", &[ip(4)], 600);
    host.refresh.notify_one();
    assert_eq!(s.change(&host).await, (vec![ip(4)], true));
}

#[tokio::test]
async fn silent_name_server_gets_a_bounded_number_of_lookups_and_blocks_no_other_source() {
    let mut s = System::start("").await;
    s.dns.silence();
    let begun = std::time::Instant::now();
    s.resolver.add((0..300).map(|n| Arc::new(Host::new(&format!("app{n}.test")))).collect());
    s.wait_for_queries(LOOKUPS_MAX).await;
    s.write("hosts", "127.0.0.2 local.test\n");
    let host = s.add("local.test");
    assert_eq!(s.change(&host).await, (vec![ip(2)], false));
    // Each lookup holds its permit for more than a second.
    let names = s.dns.queries().into_iter().collect::<BTreeSet<_>>().len();
    assert!(names <= LOOKUPS_MAX * (begun.elapsed().as_secs() as usize + 1), "{names} names were looked up");
}
