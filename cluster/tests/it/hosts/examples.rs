//! Runs the Rust programs of the manual. The services use the files of a host from `init`.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use axum::body::Body;
use futures_util::{future::join_all, stream};
use http_body_util::BodyExt as _;
use hyper::client::conn::http2::SendRequest;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use testkit::http::GRPC_HEADERS;
use tokio::{
    net::TcpStream,
    process::{Child, Command},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::machine::{HTTP_PORT, Machine, Outcome};
use crate::support::{EXE, TIMEOUT, eventually, run};

/// How long a request stays open after SIGTERM while the registry is up.
const OPEN_TIME: Duration = Duration::from_secs(4);

/// The services that the examples call.
const CALLED: [Example; 2] = [
    Example { program: "axum_service", service: "pay", port: 19_001 },
    Example { program: "tonic_service", service: "stock", port: 19_002 },
];

const STOPPED: [Example; 4] = [
    Example { program: "axum_service", service: "axum", port: 19_003 },
    Example { program: "actix_service", service: "actix", port: 19_004 },
    Example { program: "discover", service: "reqwest", port: 19_005 },
    Example { program: "tonic_service", service: "tonic", port: 19_006 },
];

struct Example {
    program: &'static str,
    service: &'static str,
    port: u16,
}

impl Example {
    async fn add_token_and_route(&self, host: &Machine) {
        let service = self.service;
        let grants = format!("--grant register:{service} --grant balance:pay --grant balance:stock");
        let mut create = host.command(&format!("token create {service} {grants} --out"));
        Outcome::of(create.arg(host.home.join(service))).await.ok();
        host.ctl(&format!("service set {service} --route {service}.test")).await.ok();
    }

    async fn start(&self, host: &Machine) -> Child {
        let mut command = host.program("sh");
        command.args(["-c", r#"set -a; . "$0"; exec "$1""#]);
        command.arg(host.path("etc/flux/client.env")).arg(binary(self.program));
        command.env("SERVICE_NAME", self.service).env("PORT", self.port.to_string());
        let child =
            command.env("REGISTRY_TOKEN_FILE", host.home.join(self.service)).spawn().expect("sh runs");
        eventually(&format!("{} listens", self.service), TIMEOUT, async || self.listens(host).await).await;
        child
    }

    async fn listens(&self, host: &Machine) -> bool {
        TcpStream::connect((host.address, self.port)).await.is_ok()
    }

    /// Sends a POST through the balancer, and checks the response. The body is sent when `release` completes.
    async fn call(
        &self,
        mut balancer: SendRequest<Body>,
        release: impl Future<Output = ()> + Send + 'static,
    ) -> anyhow::Result<()> {
        let is_grpc = self.program == "tonic_service";
        let (path, headers, sent, expected) = if is_grpc {
            // The messages ask for the status of `stock`, and report SERVING.
            (
                "grpc.health.v1.Health/Check",
                &GRPC_HEADERS[..],
                "\0\0\0\0\x07\n\x05stock",
                "\0\0\0\0\x02\x08\x01",
            )
        } else {
            // The balancer would collect a body of unknown length before it chooses an instance.
            ("", &[("content-length", "3")][..], "you", "hello you\n")
        };
        let body = Body::from_stream(stream::once(async move {
            release.await;
            Ok::<_, !>(sent)
        }));
        let url = format!("http://{}.test/{path}", self.service);
        let request = testkit::http::request("POST", &url, headers, "").map(|_| body);
        let response = balancer.send_request(request).await?;
        let body = response.into_body().collect().await?.to_bytes();
        anyhow::ensure!(body == expected, "{} responded with {body:?}", self.service);
        Ok(())
    }

    async fn await_response(&self, host: &Machine) {
        let call = async || self.call(connect(host).await?, async {}).await;
        let call = async || call().await.map_err(|error| error.to_string());
        eventually(&format!("{} responds", self.service), 2 * TIMEOUT, call).await;
    }

    /// Sends SIGTERM during a request, which stays open until `wait` completes.
    async fn stop(&self, host: &Machine, mut child: Child, wait: impl Future<Output = ()>) {
        let release = CancellationToken::new();
        let pid = Pid::from_raw(child.id().expect("the program is running").cast_signed());
        let balancer = connect(host).await.expect("the balancer listens");
        let open = self.call(balancer.clone(), release.clone().cancelled_owned());
        let terminate = async {
            // Once a later request has been answered, the balancer has forwarded the open one. On another connection, the
            // later request could overtake it.
            self.call(balancer, async {}).await.expect("the service responds");
            kill(pid, Signal::SIGTERM).expect("the program is our child");
            wait.await;
            release.cancel();
        };
        let (response, ()) = tokio::join!(biased; open, terminate);
        response.unwrap_or_else(|error| panic!("the open request to {} failed: {error:#}", self.service));
        let exit =
            timeout(2 * TIMEOUT, child.wait()).await.expect("the program exits").expect("it is our child");
        assert!(exit.success(), "{}: {exit}", self.service);
    }
}

async fn connect(host: &Machine) -> anyhow::Result<SendRequest<Body>> {
    let stream = TcpStream::connect(format!("{}:{HTTP_PORT}", host.address)).await?;
    Ok(testkit::http::http2_over(stream).await?)
}

fn binary(name: &str) -> PathBuf {
    Path::new(EXE).with_file_name(name)
}

#[test]
#[cfg_attr(not(feature = "examples"), ignore = "needs the feature examples")]
fn services_finish_their_requests_with_and_without_the_registry() {
    run(async {
        let (mut host, _) = Machine::first("examples", "").await;
        for example in CALLED.iter().chain(&STOPPED) {
            example.add_token_and_route(&host).await;
        }

        // The programs start while the registry is down, and stop while it is up.
        host.kill().await;
        let _called = join_all(CALLED.iter().map(|example| example.start(&host))).await;
        let children = join_all(STOPPED.iter().map(|example| example.start(&host))).await;
        host.start_balancer();
        host.start_node();
        join_all(STOPPED.iter().zip(children).map(async |(example, child)| {
            example.await_response(&host).await;
            example.stop(&host, child, async { sleep(OPEN_TIME).await }).await;
        }))
        .await;
        super::await_instances(&host, CALLED.len()).await;

        // They start while it is up, and stop while it is down.
        let children = join_all(STOPPED.iter().map(|example| example.start(&host))).await;
        join_all(STOPPED.iter().map(|example| example.await_response(&host))).await;
        host.kill_last().await;
        join_all(STOPPED.iter().zip(children).map(|(example, child)| {
            let closed =
                eventually("the listener closes", 2 * TIMEOUT, async || !example.listens(&host).await);
            example.stop(&host, child, closed)
        }))
        .await;
    });
}

#[test]
#[cfg_attr(not(feature = "examples"), ignore = "needs the feature examples")]
fn program_starts_a_cluster_of_its_own() {
    run(async { Outcome::of(Command::new(binary("library")).kill_on_drop(true)).await.ok() });
}

#[test]
#[cfg_attr(not(feature = "examples"), ignore = "needs the feature examples")]
fn same_programs_can_be_installed_and_deployed() {
    run(async {
        let (mut host, _) = Machine::first("examples_installed", "").await;
        host.start_balancer();
        for (program, version) in [("axum_service", "v2"), ("actix_service", "v3")] {
            let line = format!("install web --route web.test --version v1 --host {} --", host.address);
            Outcome::of(host.command(&line).arg(binary(program))).await.ok();
            host.start_service();
            let example = Example { program, service: "web", port: 0 };
            example.await_response(&host).await;
            host.ctl(&format!("deploy web {version} --steps 100 --hold 0s")).await.ok();
            example.call(connect(&host).await.unwrap(), async {}).await.unwrap();
            super::await_instances(&host, 1).await;
            host.stop_last().await;
            assert!(!host.log("web").to_lowercase().contains("kill"), "{}", host.log("web"));
        }
    });
}

#[test]
#[cfg_attr(not(feature = "examples"), ignore = "needs the feature examples")]
fn readme_program_serves_its_metrics_once_their_port_is_free() {
    run(async {
        let host = Machine::new("examples_metrics", "a");
        let program = || {
            let mut command = host.program(binary("axum_service").to_str().unwrap());
            // No registry listens there, which must not delay the metrics.
            command.env("REGISTRY_URL", format!("http://{}:1", host.address));
            command.env("HOSTNAME", host.address.to_string()).env("PORT", CALLED[0].port.to_string());
            command
        };
        Outcome::of(&mut program()).await.fails(1, "Error: SERVICE_NAME is not set");
        let mut named = program();
        named.env("SERVICE_NAME", "pay");
        Outcome::of(named.env("METRICS_PORT", "many")).await.fails(1, "invalid METRICS_PORT");

        let taken = std::net::TcpListener::bind((host.address, 19_100)).unwrap();
        let _child = named.env("METRICS_PORT", "19100").spawn().unwrap();
        eventually("it serves", TIMEOUT, async || CALLED[0].listens(&host).await).await;
        drop(taken);
        let url = format!("http://{}:19100/metrics", host.address);
        eventually("it has metrics", TIMEOUT, async || {
            let request = testkit::http::request("GET", &url, &[], "");
            let reply = testkit::http::Client::new(false).try_send(request, TIMEOUT).await;
            reply.is_ok_and(|reply| reply.text().contains("# TYPE flux_"))
        })
        .await;
    });
}
