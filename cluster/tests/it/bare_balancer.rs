//! A real node and a balancer that was started by hand, without a file or a state directory.

use std::{collections::BTreeSet, fs, net::SocketAddr, path::PathBuf, process::Stdio};

use axum::{Router, routing::any};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use testkit::{http, ports::free_address, wait::eventually};
use tokio::{
    net::TcpListener,
    process::{Child, Command},
};

use crate::support::{EXE, TIMEOUT, fresh_dir, get_json, run};

/// A developer's machine, whose directory is also the home.
struct Machine {
    dir: PathBuf,
    /// The node's REST, gRPC and peer addresses, and the balancer's listener and admin port.
    addresses: [SocketAddr; 5],
}

impl Machine {
    fn new(name: &str) -> Machine {
        Machine { dir: fresh_dir(name), addresses: [(); 5].map(|()| free_address()) }
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(EXE);
        command.args(line.split(' ')).current_dir(&self.dir).env_clear().env("HOME", &self.dir);
        command.env("REGISTRY_ENDPOINTS", format!("http://{}", self.addresses[0]));
        command.stdin(Stdio::null()).kill_on_drop(true);
        command
    }

    fn spawn(&self, name: &str, line: &str) -> Child {
        let log = fs::File::options().create(true).append(true).open(self.dir.join(format!("{name}.log")));
        self.command(line).stderr(log.expect("the directory is writable")).spawn().expect("the binary starts")
    }

    /// Starts a node without any data.
    fn new_node(&self) -> Child {
        let _ = fs::remove_dir_all(self.dir.join("node"));
        let [rest, grpc, peer, ..] = self.addresses;
        self.spawn("node", &format!("node --dir node --rest {rest} --grpc {grpc} --peer {peer}"))
    }

    fn balancer(&self) -> Child {
        let [rest, .., http, admin] = self.addresses;
        let (host, port) = (http.ip(), http.port());
        self.spawn(
            "balancer",
            &format!("balancer --host {host} --port {port} --admin {admin} --registry {rest}"),
        )
    }

    async fn ctl(&self, line: &str) {
        eventually(line, TIMEOUT, async || {
            let output =
                self.command(&format!("registryctl {line}")).output().await.expect("the binary runs");
            if output.status.success() {
                Ok(())
            } else {
                Err(String::from_utf8_lossy(&output.stderr).into_owned())
            }
        })
        .await;
    }

    /// Starts a server that responds with `id`, and registers it. Its service is `id` up to a hyphen.
    async fn serve(&self, id: &'static str) {
        let listener = TcpListener::bind(free_address()).await.expect("the address is free");
        let address = listener.local_addr().expect("it is bound");
        tokio::spawn(
            async move { axum::serve(listener, Router::new().fallback(any(async move || id))).await },
        );
        let service = id.split('-').next().unwrap_or_default();
        self.ctl(&format!("register {service} --id {id} --url http://{address} --ttl 10m")).await;
    }

    async fn is_served(&self, host: &str) -> bool {
        let request = http::request("GET", &format!("http://{}/", self.addresses[3]), &[("host", host)], "");
        http::Client::new(false).try_send(request, TIMEOUT).await.is_ok_and(|reply| reply.status == 200)
    }

    /// Waits until exactly these instances or statuses respond to the requests for `host`.
    async fn expect(&self, host: &str, expected: &str) {
        let (client, url) = (http::Client::new(false), format!("http://{}/", self.addresses[3]));
        eventually(&format!("{host} reaches {expected}"), TIMEOUT, async || {
            let mut all = BTreeSet::new();
            for _ in 0..20 {
                let response =
                    client.try_send(http::request("GET", &url, &[("host", host)], ""), TIMEOUT).await;
                let response = response.map_err(|error| error.to_string())?;
                all.insert(if response.status == 200 {
                    response.text()
                } else {
                    response.status.to_string()
                });
            }
            let found = Vec::from_iter(all).join(" ");
            if found == expected { Ok(()) } else { Err(found) }
        })
        .await;
    }
}

#[test]
fn service_whose_route_was_removed_stays_out_of_a_new_balancers_pool() {
    run(async {
        let machine = Machine::new("bare_removed_route");
        let _node = machine.new_node();
        for id in ["shop-1", "admin-1", "retired-1", "pay-1", "old-1"] {
            machine.serve(id).await;
        }
        for settings in [
            "shop --route shop.test",
            "admin --route admin.test --policy office",
            "retired --route retired.test",
            "retired --route none",
            "pay --internal",
        ] {
            machine.ctl(&format!("service set {settings}")).await;
        }
        let _balancer = machine.balancer();
        machine.expect("shop.test", "shop-1").await;
        machine.expect("admin.test", "503").await;
        for id in ["retired-2", "old-2"] {
            machine.serve(id).await;
        }
        machine.expect("retired.test", "old-1 old-2").await;
    });
}

#[test]
fn balancer_follows_a_wiped_registry_but_publishes_nothing_that_was_protected() {
    for restarts in [false, true] {
        run(async move {
            let machine = Machine::new(&format!("bare_wiped_{restarts}"));
            let (mut node, mut balancer) = (machine.new_node(), machine.balancer());
            for id in ["shop-1", "admin-1", "app-1"] {
                machine.serve(id).await;
            }
            machine.expect("other.test", "admin-1 app-1 shop-1").await;
            machine.ctl("service set admin --route admin.test --policy office").await;
            machine.ctl("service set shop --route shop.test --wait").await;
            machine.ctl("service pause app").await;

            if restarts {
                balancer.kill().await.expect("it runs");
            }
            node.kill().await.expect("it runs");
            let _node = machine.new_node();
            for id in ["shop-2", "admin-2", "app-2"] {
                machine.serve(id).await;
            }
            let _restarted = restarts.then(|| machine.balancer());
            machine.expect("other.test", "app-2 shop-2").await;
            machine.ctl("service set admin --route new.test --wait").await;
            machine.expect("new.test", "admin-2").await;
            machine.expect("shop.test", "app-2 shop-2").await;
        });
    }
}

#[test]
fn copy_whose_route_was_lost_in_a_wipe_stays_out_of_the_pool() {
    run(async {
        let machine = Machine::new("bare_wiped_under_run");
        let mut node = machine.new_node();
        let host = free_address().ip();
        let flags = format!("--host {host} --port auto --route wiped.test --ttl 3s");
        let line = format!("registryctl run wiped {flags} -- {EXE} release --host {host} --version v1");
        let _supervisor = machine.spawn("run", &line);
        let log_has = async |text: &str| {
            let log = || fs::read_to_string(machine.dir.join("run.log")).unwrap_or_default();
            eventually(text, TIMEOUT * 2, async || log().contains(text)).await;
        };
        log_has("ready: confirmed").await;

        node.kill().await.expect("it runs");
        let _node = machine.new_node();
        log_has("wiped gets no public requests, because the registry no longer has its routes").await;
        machine.serve("other-1").await;
        let _balancer = machine.balancer();
        machine.expect("other.test", "other-1").await;
        let explain = format!("http://{}/v1/explain?host=other.test", machine.addresses[4]);
        let explained = get_json(&explain).await.expect("the balancer runs").to_string();
        assert!(explained.contains("wiped has or had a stored route"), "{explained}");

        machine.ctl("service set wiped --route wiped.test --wait").await;
        eventually("it serves again", TIMEOUT, async || machine.is_served("wiped.test").await).await;
    });
}

#[test]
fn only_copy_outlasts_its_lease_only_on_an_automatic_port() {
    run(async {
        let machine = Machine::new("bare_lone_expiry");
        let _servers = (machine.new_node(), machine.balancer());
        let fixed = free_address();
        let supervisors =
            [("automatic", "auto".to_owned()), ("fixed", fixed.port().to_string())].map(|(name, port)| {
                let flags = format!("--host {} --port {port} --route {name}.test --ttl 3s", fixed.ip());
                machine.spawn(
                    name,
                    &format!(
                        "registryctl run {name} {flags} -- {EXE} release --host {} --version v1",
                        fixed.ip()
                    ),
                )
            });
        eventually("both serve", TIMEOUT, async || {
            machine.is_served("automatic.test").await && machine.is_served("fixed.test").await
        })
        .await;
        for supervisor in &supervisors {
            let pid = Pid::from_raw(supervisor.id().expect("it runs") as i32);
            kill(pid, Signal::SIGSTOP).expect("it runs");
        }
        machine.expect("fixed.test", "503").await;
        let list = format!("http://{}/v1/instances", machine.addresses[0]);
        eventually("both have expired", TIMEOUT, async || {
            get_json(&list).await.is_ok_and(|all| all["instances"][0].is_null())
        })
        .await;
        // The balancer applies the changes in order.
        machine.serve("later-1").await;
        machine.expect("other.test", "later-1").await;
        assert!(machine.is_served("automatic.test").await);
    });
}
