//! The health check of `run` follows the record, and refuses nothing that a balancer may accept.

use flux_tls::issue::{Authority, CA_LIFETIME, Overwrite, Request};
use futures_util::future::join_all;
use tokio::net::TcpListener;
use tonic::transport::{Server, server::TcpIncoming};
use tonic_health::ServingStatus;

use super::Rig;
use crate::cli::run;

#[tokio::test]
async fn programs_that_a_balancer_can_accept_are_registered() {
    let check = async |(flags, health, statuses): (&str, &str, Option<&str>)| {
        let mut rig = Rig::new().await;
        rig.python("app.py", &format!("serve(lambda request: {health})"));
        rig.start(&format!("exec $RUN {flags} -- python3 app.py"));
        rig.ready().await;
        let client = flux::Client::connect([rig.node.url()]).expect("a client");
        let instance = client.list(None).await.expect("a list").value.remove(0);
        assert_eq!(instance.metadata.get("health-check-statuses").map(String::as_str), statuses, "{health}");
    };
    let programs = [
        ("", "time.sleep(2.2) or 200", None),
        ("", "301", None),
        ("", "200 if request.headers['X-Forwarded-Proto'] == 'https' else 403", None),
        ("", "403 if request.headers['X-Forwarded-For'] else 200", None),
        ("--tag urlprefix-shop.test/", "200 if request.headers['Host'] == 'shop.test' else 400", None),
        ("", "204", Some("200-299")),
        ("--health-statuses 401", "401", Some("401")),
        (
            "--meta health-check-host=shop.test",
            "200 if request.headers['Host'] == 'shop.test' else 400",
            None,
        ),
    ];
    join_all(programs.map(&check)).await;
}

#[tokio::test]
async fn separate_health_port_is_checked() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let port = listener.local_addr().expect("bound").port();
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(async || "up")).into_future());
    let mut rig = Rig::new().await;
    rig.python("app.py", "serve(lambda request: 404)");
    rig.start(&format!("exec $RUN --meta health-check-port={port} -- python3 app.py"));
    rig.ready().await;
}

#[tokio::test]
async fn grpc_server_is_registered_only_once_it_is_serving() {
    let mut rig = Rig::new().await;
    rig.write("app.sh", "echo port $PORT >>events; exec sleep 60");
    rig.start("exec $RUN --health-check grpc --any-listener -- sh app.sh");
    let port: u16 = rig.noted("port").await.parse().expect("a port");
    let listener = TcpListener::bind(("127.0.0.1", port)).await.expect("the port is free");
    let (reporter, health) = tonic_health::server::health_reporter();
    reporter.set_service_status("", ServingStatus::NotServing).await;
    tokio::spawn(Server::builder().add_service(health).serve_with_incoming(TcpIncoming::from(listener)));
    rig.logged("not serving").await;
    assert_eq!(rig.catalog.ids(), [""; 0]);
    reporter.set_service_status("", ServingStatus::Serving).await;
    rig.ready().await;
}

#[tokio::test]
async fn start_timeout_names_the_reason() {
    let check = async |(flags, reason): (&str, &str)| {
        let mut rig = Rig::new().await;
        // The test responds in place of the program, because Python can take longer than the timeout to start.
        rig.write("app.sh", "echo port $PORT >>events; exec sleep 60");
        rig.start(&format!("exec $RUN --start-timeout 3s --any-listener {flags} -- sh app.sh"));
        let port: u16 = rig.noted("port").await.parse().expect("a port");
        let listener = TcpListener::bind(("127.0.0.1", port)).await.expect("the port is free");
        tokio::spawn(axum::serve(listener, axum::Router::new()).into_future());
        assert_eq!(rig.exit_code().await, Some(4));
        let log = rig.read("log");
        assert!(
            log.lines().any(|line| line.contains("not ready after 3s") && line.contains(reason)),
            "{log}"
        );
    };
    let cases = [("", "/health got 404"), ("--health-check grpc", "the gRPC check of 127.0.0.1:")];
    join_all(cases.map(&check)).await;
}

#[tokio::test]
async fn https_is_checked_unless_the_program_wants_a_client_certificate() {
    for (mode, expected) in [("CERT_NONE", "/health got 503"), ("CERT_REQUIRED", "only the balancers check")]
    {
        let mut rig = Rig::new().await;
        let request = Request { hosts: vec!["web.test".into()], ..Request::new("web") };
        let issued =
            Authority::create(rig.dir.path(), CA_LIFETIME).expect("a CA").issue(&request).expect("issued");
        let files = issued.write(rig.dir.path(), Overwrite::Replace).expect("written");
        let code = format!(
            "import ssl
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain({:?}, {:?})
tls.verify_mode = ssl.{mode}
serve(lambda request: 503, wrap=lambda socket: tls.wrap_socket(socket, server_side=True))",
            files.cert, files.key
        );
        rig.python("app.py", &code);
        let free = std::net::TcpListener::bind("127.0.0.1:0").and_then(|it| it.local_addr()).expect("a port");
        rig.start(&format!("exec $CTL run web --url https://{free} -- python3 app.py"));
        rig.logged(expected).await;
    }
}

#[tokio::test]
async fn flags_that_the_check_does_not_use_are_named() {
    let mut rig = Rig::new().await;
    rig.python("app.py", "serve()");
    rig.start("exec $RUN --health-check tcp --health-path /up --health-statuses 204 -- python3 app.py");
    rig.logged("--health-path has no effect with --health-check tcp").await;
    rig.logged("--health-statuses has no effect with --health-check tcp").await;
    rig.ready().await;
}

#[tokio::test]
async fn conflicting_or_invalid_checks_start_nothing() {
    let rig = Rig::new().await;
    for (flags, message) in [
        (
            "--health-check tcp --meta health-check=grpc",
            "--health-check tcp conflicts with --meta health-check=grpc",
        ),
        ("--meta health-check-port=x", "metadata health-check-port has the invalid value"),
        ("--health-statuses 2xx", "such as 200,204"),
        ("--health-timeout 1m", "at most 30s"),
        ("--stop-signal END", "such as TERM"),
    ] {
        let (code, _, err) = run(rig.shell(&format!("$RUN {flags} -- touch started"))).await;
        assert!(code == 2 && err.contains(message), "{code} {err}");
    }
    assert!(!rig.path("started").exists());
}
