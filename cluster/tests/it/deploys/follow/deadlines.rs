//! The deadline of a service in each command that takes a copy away, and what the results say about cut requests.

use std::{net::SocketAddr, time::Duration};

use cluster::Options;
use flux::Status;
use testkit::ports::free_address;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::{sleep, timeout},
};

use super::{Site, one_node};
use crate::support::{TIMEOUT, eventually, with_cluster};

/// Returns a cluster with one balancer, which has its internal listener at `internal`.
fn site(name: &str, internal: SocketAddr) -> Options {
    let balancer_args = ["--internal", &internal.to_string()];
    Options { balancer_args: balancer_args.map(str::to_owned).into(), ..one_node(name) }
}

async fn get(address: SocketAddr, path: &str) -> TcpStream {
    let mut stream =
        eventually("the port is open", TIMEOUT, async || TcpStream::connect(address).await.ok()).await;
    let request = format!("GET {path} HTTP/1.0\r\nHost: web.internal\r\n\r\n");
    stream.write_all(request.as_bytes()).await.expect("it is open");
    stream
}

async fn response(mut stream: TcpStream) -> std::io::Result<String> {
    let mut text = String::new();
    timeout(Duration::from_secs(60), stream.read_to_string(&mut text)).await.expect("it ends")?;
    Ok(text)
}

/// Runs a command that must succeed, and returns its standard error.
async fn messages(site: &Site<'_>, line: &str) -> String {
    let output = timeout(TIMEOUT, site.command(line).wait_with_output()).await.expect("the command ends");
    let output = output.expect("it is our child");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

fn reload(site: &Site<'_>) -> String {
    format!("reload {}", site.hosts[0].id().expect("the host is running"))
}

#[test]
fn request_that_awaits_its_response_has_the_response_timeout() {
    let internal = free_address();
    with_cluster(site("follow_pending", internal), async |cluster| {
        let site = Site::start(cluster, 1, "--version good1 --internal").await;
        // Without retries, the next copy cannot hide a cut.
        site.expect(0, "service set web --response-timeout 2m --retry none --wait").await;
        let report = get(internal, "/report").await;
        eventually("the report runs", TIMEOUT, async || site.path("report").exists()).await;
        let _reload = site.command(&reload(&site));
        let text = response(report).await.unwrap();
        assert!(text.ends_with("good1"), "{text}");
    });
}

/// Starts the download of `path` and a reload, reads nothing for `pause`, and expects a body of `length` bytes.
fn download_outlasts_the_default_deadline(path: &str, pause: Duration, length: usize) {
    let internal = free_address();
    with_cluster(site(&format!("follow_{}", &path[1..]), internal), async |cluster| {
        let site = Site::start(cluster, 1, "--version good1 --internal").await;
        site.expect(0, "service set web --internal --wait").await;
        let mut file = get(internal, path).await;
        file.read_u8().await.expect("the response begins");
        let _reload = site.command(&reload(&site));
        sleep(pause).await;
        let text = response(file).await.expect("it is not cut");
        let (_, body) = text.split_once("\r\n\r\n").expect("a head");
        assert!(body == "x".repeat(length), "got {} of {length} bytes", body.len());
    });
}

#[test]
fn file_that_keeps_moving_outlasts_the_default_deadline() {
    download_outlasts_the_default_deadline("/file", Duration::ZERO, 84);
}

#[test]
fn attachment_of_unknown_length_outlasts_the_default_deadline() {
    download_outlasts_the_default_deadline("/export", Duration::ZERO, 84);
}

#[test]
fn file_that_waits_for_its_client_outlasts_the_default_deadline() {
    download_outlasts_the_default_deadline("/large", Duration::from_secs(45), 64_000_000);
}

#[test]
fn client_and_operator_both_learn_of_a_cut() {
    let internal = free_address();
    let port = SocketAddr::new(internal.ip(), 6432);
    with_cluster(site("follow_deadline", internal), async |cluster| {
        let flags =
            "--version good1 --internal --tcp-port 6432 --overlap --health-path /health --deadline 2s";
        let site = Site::start(cluster, 1, flags).await;
        let mut download = get(internal, "/until-close").await;
        download.read_u8().await.unwrap();
        let output = messages(&site, &reload(&site)).await;
        assert!(output.contains("1 request in flight") && output.contains("raise --deadline"), "{output}");
        assert!(response(download).await.is_err());

        let output = site.deploy(0, "good2").await;
        assert!(output.contains("only the connections were judged"), "{output}");

        let mut busy = get(port, "/download").await;
        busy.read_u8().await.unwrap();
        let id = site.registry.list(Some("web")).await.unwrap().value.remove(0).id;
        let output = messages(&site, &format!("drain {id} --wait")).await;
        assert!(output.contains("1 request in flight") && output.contains("raise --deadline"), "{output}");
        assert!(response(busy).await.is_err());
    });
}

/// Sends a request on `stream`, and returns whether it got a response.
async fn query(stream: &mut TcpStream) -> bool {
    stream.write_all(b"GET / HTTP/1.1\r\nHost: web\r\n\r\n").await.is_ok()
        && timeout(TIMEOUT, stream.read(&mut [0; 1024]))
            .await
            .expect("it ends")
            .is_ok_and(|length| length > 0)
}

#[test]
fn busy_connection_delays_no_new_one_when_the_copy_stops_first_and_is_counted() {
    let internal = free_address();
    let port = SocketAddr::new(internal.ip(), 6432);
    with_cluster(site("follow_busy", internal), async |cluster| {
        let flags =
            "--version lock1 --internal --tcp-port 6432 --health-path /health --deadline 10s --stop-first";
        let site = Site::start(cluster, 1, flags).await;
        let connect = async || {
            eventually("the port is open", TIMEOUT, async || TcpStream::connect(port).await.ok()).await
        };
        for command in [reload(&site), "restart web --hold 1s".to_owned()] {
            let mut pooled = connect().await;
            let clients = async {
                let mut served_in_drain = 0;
                while query(&mut pooled).await {
                    let instances = site.registry.list(Some("web")).await.unwrap().value;
                    let is_draining = instances.iter().any(|instance| instance.status == Status::Draining);
                    assert!(query(&mut connect().await).await, "a new connection has failed");
                    served_in_drain += u32::from(is_draining);
                    sleep(Duration::from_millis(200)).await;
                }
                served_in_drain
            };
            let (output, served_in_drain) = tokio::join!(site.command(&command).wait_with_output(), clients);
            // A connection that waits for the next copy is the last one of the loop.
            assert!(served_in_drain > 1, "{command}");
            let output = output.expect("it is our child");
            let text = String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned();
            assert!(output.status.success() && text.contains("cut 1 call or busy TCP connection"), "{text}");
        }
    });
}
