//! Replacements, and what each copy is started from.

use std::os::unix::fs::{MetadataExt, symlink};

use nix::sys::signal::Signal;

use super::Rig;
use crate::cli::run;

#[tokio::test]
async fn each_copy_follows_the_link_and_reload_reports_the_result() {
    let mut rig = Rig::new().await;
    for release in ["1", "2"] {
        rig.python(
            &format!("{release}/app.py"),
            &format!("note('release {release}' + os.getenv('MORE', '')); serve()"),
        );
        rig.write(&format!("{release}/VERSION"), &format!("\u{feff}v{release}\r\n"));
    }
    rig.python("3/app.py", "sys.exit(3)");
    rig.write("3/VERSION", "v3");
    rig.write("4/VERSION", "");
    symlink("1", rig.path("current")).expect("a link");
    rig.start("cd current; exec $RUN --version-file VERSION -- python3 app.py");
    rig.ready().await;
    let reload = async |release: &str, arguments: &str| {
        std::fs::remove_file(rig.path("current")).expect("the link exists");
        symlink(release, rig.path("current")).expect("a link");
        let (code, _, err) = run(rig.shell(&format!("MORE=+ $CTL reload {} {arguments}", rig.pid()))).await;
        let client = flux::Client::connect([rig.node.url()]).expect("a client");
        let instances = client.list(None).await.expect("a list").value;
        let versions: Vec<_> = instances.iter().map(|instance| instance.version.as_str()).collect();
        format!("{code} {}: {err}", versions.join(" "))
    };
    let new = "-- web --host 127.0.0.1 --port auto --version own --directory current -- python3 app.py";
    for (release, arguments, start, reason) in [
        ("2", "", "0 v2: ", "is serving"),
        ("3", "", "1 v2: ", "keeps serving: the new copy ended (exit status: 3)"),
        ("4", "", "1 v2: ", "VERSION: it is empty"),
        ("5", "", "1 v2: ", "current does not exist"),
        ("1", "-- web --prot 1 -- true", "1 v2: ", "unexpected argument '--prot'"),
        ("1", "-- pay --port auto -- true", "1 v2: ", "runs the service \"web\""),
        ("1", new, "0 own: ", "is serving"),
    ] {
        let result = reload(release, arguments).await;
        assert!(result.starts_with(start) && result.contains(reason), "{result}");
    }
    assert_eq!(rig.read("events"), "release 1\nrelease 2\nrelease 1+\n");
    let (code, _, err) = run(rig.shell("$CTL reload $$; exit")).await;
    assert!(code == 3 && err.contains("is not a `registryctl run`"), "{code} {err}");
    rig.stop().await;
}

#[tokio::test]
async fn reload_follows_a_link_that_the_service_manager_has_resolved() {
    let mut rig = Rig::new().await;
    for release in ["1", "2", "3"] {
        rig.python(&format!("releases/{release}/app.py"), &format!("note('release {release}'); serve()"));
    }
    // Like systemd and Docker, these commands enter the directory without setting $PWD.
    rig.start("cd releases/1; exec env -u PWD -u OLDPWD $RUN -- python3 app.py");
    rig.ready().await;
    let pid = rig.pid();
    for (caller, release) in [
        (format!("cd releases/2; env -u PWD MAINPID={pid}"), 2),
        ("cd releases/3; env -u PWD".to_owned(), 3),
        // A user's shell, and a unit without a working directory.
        ("cd releases/1; env".to_owned(), 3),
        (format!("cd /; env -u PWD MAINPID={pid}"), 3),
    ] {
        let (code, _, err) = run(rig.shell(&format!("{caller} $CTL reload {pid}"))).await;
        assert!(rig.read("events").ends_with(&format!("release {release}\n")), "{caller}: {err}");
        assert!(code == 0 && err.ends_with(&format!("releases/{release}\n")), "{caller}: {err}");
    }
    rig.stop().await;
}

#[tokio::test]
async fn listener_of_another_process_does_not_count() {
    let mut rig = Rig::new().await;
    rig.write("app.sh", "echo port $PORT >>events; exec sleep 60");
    rig.start("exec $RUN --health-check tcp -- sh app.sh");
    let port: u16 = rig.noted("port").await.parse().expect("a port");
    let _stranger = tokio::net::TcpListener::bind(("127.0.0.1", port)).await.expect("the port is free");
    rig.logged(&format!("port {port} belongs to process {}", std::process::id())).await;
    assert_eq!(rig.catalog.ids(), [""; 0]);
    rig.signal(Signal::SIGTERM);
    assert_eq!(rig.exit_code().await, Some(0));
}

#[tokio::test]
async fn listener_of_a_container_engine_counts() {
    // The script's name is all that it has in common with the engine's command.
    for command in ["-- ./docker", "--any-listener -- sh docker"] {
        let mut rig = Rig::new().await;
        rig.write("source", "#!/bin/sh\necho port $PORT >>events; sleep 60; true");
        rig.start(&format!("install source docker; exec $RUN --health-check tcp {command}"));
        let port: u16 = rig.noted("port").await.parse().expect("a port");
        let _proxy = tokio::net::TcpListener::bind(("127.0.0.1", port)).await.expect("the port is free");
        rig.ready().await;
    }
}

/// What a client up to 0.1.3 does: it sends its request to the abstract socket.
const OLD_CLIENT: &str = r#"
link = __import__("socket").socket(1)
link.connect("\0" + sys.argv[1])
try:
    link.sendall(b"null")
    link.shutdown(1)
except BrokenPipeError:
    pass
print(link.recv(4096).decode())
"#;

#[tokio::test]
async fn process_that_shares_only_the_network_cannot_reload() {
    if !nix::unistd::geteuid().is_root() {
        assert!(std::env::var_os("CI").is_none(), "namespaces need root");
        return;
    }
    let mut rig = Rig::new().await;
    rig.python("app.py", "note('started'); serve()");
    rig.python("old.py", OLD_CLIENT);
    rig.start("RUNTIME_DIRECTORY=$PWD exec $RUN -- python3 app.py");
    rig.ready().await;
    let (pid, namespace) = (rig.pid(), std::fs::metadata("/proc/self/ns/pid").expect("procfs").ino());
    let old_client = format!("python3 old.py registryctl-run/{namespace}/{pid}");
    for container in ["unshare --mount --pid --fork", "unshare --pid --fork", "unshare --mount"] {
        let (_, out, err) = run(rig.shell(&format!("{container} {old_client}"))).await;
        assert!(out.contains("another container"), "{container}: {out}{err}");
    }
    assert_eq!(rig.read("events"), "started\n");
    let (_, out, err) = run(rig.shell(&old_client)).await;
    assert!(out.contains("is serving"), "{out}{err}");
    // ExecReload= of a sandboxed unit has its own mounts, and uses the file.
    let (code, _, err) = run(rig.shell(&format!("unshare --mount $CTL reload {pid}"))).await;
    assert_eq!(code, 0, "{err}");
    let directory = rig.path("registryctl-run-0");
    assert_eq!(directory.metadata().expect("it exists").mode() & 0o777, 0o700);
    rig.stop().await;
    assert_eq!(directory.read_dir().expect("it exists").count(), 0);
}
