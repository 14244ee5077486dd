//! A supervisor that outlives its program, several copies, workers, and programs that cannot run twice.

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::net::UnixDatagram;

use super::{Rig, is_running};
use crate::cli::run;
use crate::within_deadline;

/// Notes its process id and its port, and exits with 0 on SIGTERM.
const NOTE_START: &str = "signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
note(f'{os.getpid()} ' + os.getenv('PORT', 'none'))";

impl Rig {
    /// Waits until `count` copies have been ready, and returns the process id and the port of each that has started.
    async fn starts(&self, count: usize) -> Vec<(Pid, String)> {
        let has_all =
            || self.read("log").matches(": ready:").count().min(self.read("events").lines().count()) >= count;
        self.until("the copies", has_all).await;
        let parse = |(pid, port): (&str, &str)| (Pid::from_raw(pid.parse().expect("a pid")), port.to_owned());
        self.read("events").lines().filter_map(|line| line.split_once(' ')).map(parse).collect()
    }

    async fn reload_with(&self, code: i32, arguments: &str) -> String {
        let (found, _, err) = run(self.shell(&format!("$CTL reload {} {arguments}", self.pid()))).await;
        assert_eq!(found, code, "{err}{}", self.read("log"));
        err
    }
}

/// Skips systemd's notifications up to one that starts with `prefix`.
async fn notified(socket: &UnixDatagram, prefix: &str) {
    let mut message = [0; 2048];
    within_deadline(prefix, async {
        while !message.starts_with(prefix.as_bytes()) {
            message.fill(0);
            socket.recv(&mut message).await.expect("a datagram");
        }
    })
    .await;
}

#[tokio::test]
async fn copy_returns_on_its_port_however_it_or_the_supervisor_ends() {
    let mut rig = Rig::new().await;
    rig.python("app.py", &format!("{NOTE_START}\nserve()"));
    let script = "FLUX_RESTART=always exec $RUN --copies 2 --state-dir state -- python3 app.py";
    rig.start(script);
    let first = rig.starts(2).await;
    for (nth, signal) in [Signal::SIGTERM, Signal::SIGKILL].into_iter().enumerate() {
        kill(first[nth].0, signal).expect("the other copy's end has left it running");
        assert_eq!(rig.starts(3 + nth).await[2 + nth].1, first[nth].1);
    }
    rig.stop().await;
    rig.write("events", "");
    rig.start(script);
    let again = rig.starts(2).await;
    assert_eq!([&again[0].1, &again[1].1], [&first[0].1, &first[1].1]);
    rig.stop().await;

    let _stranger =
        tokio::net::TcpListener::bind(format!("127.0.0.1:{}", first[0].1)).await.expect("it is free");
    rig.write("events", "");
    rig.start(script);
    assert_ne!(rig.starts(2).await[0].1, first[0].1);
}

#[tokio::test]
async fn release_that_arrives_late_is_started_and_systemd_has_the_cause_meanwhile() {
    let mut rig = Rig::new().await;
    let socket = UnixDatagram::bind(rig.path("notify")).expect("a socket");
    rig.write("state/web.slots", "[{");
    rig.start("NOTIFY_SOCKET=$PWD/notify exec $RUN --restart always --state-dir state --directory v1 -- python3 app.py");
    notified(&socket, "STATUS=failed: the working directory").await;
    notified(&socket, "READY=1").await;
    rig.python("v1/app.py", "serve()");
    notified(&socket, "STATUS=\0").await;
    assert_eq!(rig.catalog.ids().len(), 1);
    rig.stop().await;
}

#[tokio::test]
async fn systemd_is_kept_waiting_during_a_long_start() {
    let mut rig = Rig::new().await;
    let socket = UnixDatagram::bind(rig.path("notify")).expect("a socket");
    rig.start("NOTIFY_SOCKET=$PWD/notify exec $RUN -- sleep 60");
    notified(&socket, "EXTEND_TIMEOUT_USEC=").await;
    rig.stop().await;
}

#[tokio::test]
async fn reload_repairs_a_program_that_keeps_failing() {
    let mut rig = Rig::new().await;
    rig.python("app.py", "serve()");
    rig.start("exec $RUN --restart always --state-dir state -- ./missing");
    rig.logged("cannot start").await;
    rig.reload_with(1, "").await;
    rig.reload_with(0, "-- web --host 127.0.0.1 --port auto -- python3 app.py").await;
    rig.stop().await;
}

#[tokio::test]
async fn workers_have_no_record_and_a_reload_changes_their_number() {
    let mut rig = Rig::new().await;
    rig.python("app.py", &format!("{NOTE_START}\ntime.sleep(60)"));
    let line = |copies| format!("jobs --port none --ready-after 300ms --copies {copies} -- python3 app.py");
    rig.start(&format!("exec $CTL run {}", line(2)));
    assert_eq!(rig.starts(2).await[0].1, "none");
    rig.reload_with(1, "-- jobs --port none -- true").await;
    rig.reload_with(0, &format!("-- {}", line(1))).await;
    let starts = rig.starts(3).await;
    assert_eq!(Vec::from_iter(starts.iter().map(|it| is_running(&it.0.to_string()))), [false, false, true]);
    assert_eq!(rig.catalog.ids(), [""; 0]);
    kill(starts[2].0, Signal::SIGKILL).expect("it is running");
    assert_eq!(rig.exit_code().await, Some(137));
}

#[tokio::test]
async fn reload_that_stops_first_starts_the_old_program_again_if_the_new_one_fails() {
    let mut rig = Rig::new().await;
    let lock = "import fcntl; data = open('data', 'w'); fcntl.flock(data, fcntl.LOCK_EX | fcntl.LOCK_NB)";
    rig.python("app.py", &format!("{lock}\n{NOTE_START}\nserve()"));
    rig.start("exec $RUN --stop-first -- python3 app.py");
    rig.ready().await;
    for (code, command, starts) in [(0, "python3 app.py", 2), (1, "./missing", 2), (1, "false", 3)] {
        rig.reload_with(code, &format!("-- web --host 127.0.0.1 --port auto --stop-first -- {command}"))
            .await;
        assert_eq!((rig.read("events").lines().count(), rig.catalog.ids().len()), (starts, 1), "{command}");
    }
    rig.stop().await;
}

#[tokio::test]
async fn reload_that_stops_first_does_not_wait_for_the_pages_of_a_hung_copy() {
    const PROGRAM: &str = "
name, checks = 'new' if os.path.exists('hang') else 'old', iter(range(1, 99))
def respond(request):
    if request.path != '/health':
        note(f'page of {name}')
    if name == 'old' and os.path.exists('hang'):
        note(f'request {next(checks)}')
        time.sleep(60)
    return 200
serve(respond)";
    let mut rig = Rig::new().await;
    rig.python("app.py", PROGRAM);
    rig.start("exec $RUN --stop-first -- python3 app.py");
    rig.ready().await;
    rig.write("hang", "");
    // The checks are 5 s apart, so the copy has then been silent for longer than a page may take.
    for number in 1..=8 {
        rig.noted(&format!("request {number}")).await;
    }
    rig.reload_with(0, "").await;
    let events = rig.read("events");
    assert!(events.contains("page of new") && !events.contains("page of old"), "{events}");
    rig.stop().await;
}

#[tokio::test]
async fn mistakes_end_even_a_supervisor_that_restarts() {
    let rig = Rig::new().await;
    rig.node.set(|settings| settings.denies_supervisors = true);
    for (flags, expected, message) in [
        ("--port 8082 --copies 2", 2, "--copies needs --port auto"),
        ("--port auto --copies 0", 2, "--copies"),
        ("--port none --route shop.test", 2, "--port none cannot be used with --route"),
        ("--port auto --ready-after 1s", 2, "--ready-after needs --port none"),
        ("--port auto --restart on-failure", 2, "expected always or no"),
        ("--port auto --meta health-check-port=x", 2, "invalid value"),
        ("--port auto --before-deploy './{version}/migrate'", 2, "needs a version"),
        ("--port auto --before-deploy true --timeout-s 2", 5, "cannot use --before-deploy"),
    ] {
        let line = format!("FLUX_RESTART=always $CTL run web --state-dir state {flags} -- touch started");
        let (code, _, err) = run(rig.shell(&line)).await;
        assert!(code == expected && err.contains(message), "{flags}: {code} {err}");
    }
    assert!(!rig.path("started").exists());
}

/// The registry keeps an operator's orders under the label, whose fields are the supervisor, the slot and the run.
#[tokio::test]
async fn installed_service_keeps_its_slot_and_registers_a_saved_order_once() {
    let mut rig = Rig::new().await;
    rig.python("app.py", "serve()");
    // Release 0.1.5 has written this file.
    rig.write("state/web.slots", r#"[{"version":"","port":null,"status":"maintenance","weight":5}]"#);
    let client = flux::Client::connect([rig.node.url()]).expect("a client");
    let only = async || client.list(None).await.expect("a list").value.remove(0);
    let unit = "FLUX_INSTALLED=1 FLUX_RESTART=always STATE_DIRECTORY=state exec $RUN -- python3 app.py";
    rig.start(unit);
    rig.logged("out of rotation").await;
    let first = only().await;
    assert_eq!((first.status, first.weight), (flux::Status::Maintenance, 5));

    rig.stop().await;
    rig.start(unit);
    rig.ready().await;
    let second = only().await;
    assert_eq!((second.status, second.weight), (flux::Status::Up, flux::WEIGHT_DEFAULT));
    let [before, after] =
        [&first, &second].map(|copy| Vec::from_iter(copy.metadata["flux.claim"].split('/')));
    assert!(before[..2] == after[..2] && before[2] != after[2], "{before:?} {after:?}");
}

#[tokio::test]
async fn program_moves_to_the_address_that_reaches_the_registry() {
    if !nix::unistd::geteuid().is_root() {
        assert!(std::env::var_os("CI").is_none(), "namespaces need root");
        return;
    }
    let mut rig = Rig::new().await;
    rig.python("app.py", "time.sleep(60)");
    // In a network of its own, the default route leads nowhere, and the registry's address does not exist yet.
    let network = "ip link set lo up; ip link add name near type veth peer name far; ip link set near up; ip link set far up; \
                   ip address add 203.0.113.5/24 dev near; ip route add default via 203.0.113.254";
    let line = "$CTL --endpoints 10.0.0.1:8081 run web --port 8000 -- python3 app.py";
    rig.start(&format!("exec unshare --net sh -ec '{network}; exec {line}'"));
    rig.logged("for http://203.0.113.5:8000").await;
    let listen =
        "python3 -c 'import socket, time; s = socket.create_server((\"10.0.0.1\", 8081)); time.sleep(60)'";
    let enter = format!("nsenter --net --target {}", rig.pid());
    let _registry =
        rig.shell(&format!("{enter} ip address add 10.0.0.1/32 dev lo; exec {enter} {listen}")).spawn();
    rig.logged("for http://10.0.0.1:8000").await;
    assert!(rig.read("log").contains("web-203.0.113.5-8000: stopped"), "{}", rig.read("log"));
}
