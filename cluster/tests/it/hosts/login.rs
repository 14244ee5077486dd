//! The contexts of `login`.

use std::{fs, net::TcpListener, os::unix::fs::PermissionsExt};

use super::machine::{Machine, Outcome, files, text};
use crate::support::run;

#[test]
fn login_stores_a_context_that_flags_and_variables_override() {
    run(async {
        let ((first, _), laptop) = (Machine::first("login", "").await, Machine::new("login", "laptop"));
        let user = async |line: &str| Outcome::of(&mut laptop.user_command(line)).await;
        let token = async |name: &str| {
            text(&first.json(&format!("token create {name} --grant admin")).await["token"])
        };
        let (ann, bob, endpoint) =
            (token("ann").await, token("bob").await, format!("https://{}:8081", first.address));
        let hash = text(&first.json("init").await["ca_hash"]);

        let login = format!("login --endpoints {endpoint}");
        user(&format!("{login} --ca-hash {hash} --token wrong")).await.fails(5, "not valid");
        user(&format!("{login} --ca-hash {} --token {ann}", "0".repeat(64))).await.fails(6, "another CA");
        assert!(files(&laptop.home).is_empty());
        user(&format!("{login} one --ca-hash {hash} --token {ann}")).await.ok();
        let (ca, token_file) = (laptop.home.join("ca.pem"), laptop.home.join("token"));
        fs::write(&ca, first.read("etc/flux/ca.pem")).expect("the directory is writable");
        fs::write(&token_file, &bob).expect("the directory is writable");
        Outcome::of(
            laptop
                .user_command(&format!("{login} two --ca-file"))
                .arg(&ca)
                .arg("--token-file")
                .arg(&token_file),
        )
        .await
        .ok();
        fs::remove_file(&token_file).expect("the file exists");
        fs::remove_file(&ca).expect("the file exists");
        for (path, _) in files(&laptop.home) {
            assert_eq!(
                path.metadata().expect("the file exists").permissions().mode() & 0o077,
                0,
                "{}",
                path.display()
            );
        }

        let name = async |flags: &str| text(&user(&format!("whoami -o json {flags}")).await.json()["name"]);
        assert_eq!(name("").await, "bob");
        assert_eq!(name("--context one").await, "ann");
        assert_eq!(name(&format!("--token {ann}")).await, "ann");
        assert_eq!(name(&format!("--endpoints {endpoint}")).await, "bob");
        assert_eq!(
            Outcome::of(laptop.user_command("whoami -o json").env("REGISTRY_TOKEN", &ann)).await.json()["name"],
            "ann"
        );
        // Another endpoint does not get the stored token.
        let mut other =
            laptop.user_command(&format!("whoami --endpoints https://{}:9091 --ca-file", first.address));
        Outcome::of(other.arg(first.path("etc/flux/ca.pem"))).await.fails(5, "this client has no token");

        user("login one").await.ok();
        assert_eq!(name("").await, "ann");
        user("logout two").await.ok();
        user("whoami --context two").await.fails(3, "there is no context");
        assert_eq!(user("contexts -o json").await.json()["contexts"].as_array().map(Vec::len), Some(1));
    });
}

#[test]
fn second_cluster_gets_its_own_context_and_a_change_names_it() {
    run(async {
        let (production, _) = Machine::first("production", "").await;
        let ((staging, _), laptop) = (Machine::first("staging", "").await, Machine::new("staging", "laptop"));
        let user = async |line: &str| Outcome::of(&mut laptop.user_command(line)).await.ok();
        let login = async |host: &Machine| {
            let (hash, token) =
                (text(&host.json("init").await["ca_hash"]), host.read("etc/flux/registry/root.token"));
            let line = format!(
                "login -o json --endpoints https://{}:8081 --ca-hash {hash} --token {token}",
                host.address
            );
            text(&user(&line).await.json()["context"])
        };
        assert_eq!(login(&production).await, "default");
        assert!(!user("kv put a 1").await.err.contains("context"));
        assert_eq!(login(&staging).await, "default-2");
        assert!(user("kv put a 2").await.err.contains("using the context default-2"));
        assert_eq!(login(&production).await, "default");
        let read = user("kv get a").await;
        assert_eq!((read.out.trim(), &*read.err), ("1", ""));
        assert_eq!(login(&staging).await, "default-2");
    });
}

#[test]
fn credentials_go_only_to_their_own_cluster() {
    run(async {
        let (first, _) = Machine::first("targets", "").await;
        let ann = text(&first.json("token create ann --grant admin").await["token"]);
        let (hash, own) =
            (text(&first.json("init").await["ca_hash"]), format!("https://{}:8081", first.address));
        let login = format!("login staging --endpoints {own} --ca-hash {hash} --token {ann}");
        Outcome::of(&mut first.user_command(&login)).await.ok();
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let other = format!("http://{}", listener.local_addr().expect("an address"));
        std::os::unix::fs::symlink(&first.root, first.home.join("host")).expect("a link");
        let ctl = async |variables: &str, line: &str| {
            let fill = |text: &str| {
                text.replace("OTHER", &other)
                    .replace("OWN", &own)
                    .replace("ANN", &ann)
                    .replace("GRPC", &own.replace(":8081", ":9091"))
            };
            let mut command = first.user_command(&fill(line));
            for (name, value) in variables.split(' ').filter_map(|pair| pair.split_once('=')) {
                command.env(format!("REGISTRY_{name}"), fill(value));
            }
            Outcome::of(command.current_dir(&first.home)).await
        };
        for (variables, line, name) in [
            ("TOKEN=foreign", "--context staging whoami", "ann"),
            ("ENDPOINTS=OTHER", "--context staging whoami", "ann"),
            ("ENDPOINTS=OTHER TOKEN=foreign CA_FILE=none CONTEXT=none", "whoami --context staging", "ann"),
            ("ENDPOINTS=OTHER TOKEN=foreign", "--root host whoami", "root"),
            ("CONTEXT=staging", "--root host whoami", "root"),
            ("ENDPOINTS=OWN TOKEN=ANN", "--root host whoami", "ann"),
            ("ENDPOINTS=OTHER", "--endpoints GRPC whoami --context staging", "ann"),
            ("ENDPOINTS=OTHER TOKEN=foreign", "whoami --endpoints OWN", "ann"),
            ("TOKEN=foreign", "login staging", "ann"),
        ] {
            assert_eq!(
                ctl(variables, &format!("-o json {line}")).await.json()["name"],
                name,
                "{variables} {line}"
            );
        }
        for (variables, line, message) in [
            ("", "--context staging whoami --endpoints OTHER", "--context staging and --endpoints"),
            ("", "--root host whoami --endpoints OWN,OTHER", "--root and --endpoints"),
            ("CONTEXT=staging ENDPOINTS=OTHER", "whoami", "REGISTRY_CONTEXT and REGISTRY_ENDPOINTS"),
            ("ENDPOINTS=OTHER", "login staging", "REGISTRY_ENDPOINTS"),
            ("", "logout staging --context prod", "--context prod"),
            ("", "whoami --context=", "invalid --context"),
            ("", &format!("{login} --ca-file none"), "--ca-hash and --ca-file"),
            ("", "--root host --context prod uninstall web", "--context and this host"),
            ("", "--root host --endpoints OTHER install web -- true", "--endpoints and this host"),
            ("", "cluster join OTHER", "plain text"),
        ] {
            ctl(variables, line).await.fails(2, message);
        }
        listener.set_nonblocking(true).expect("a socket");
        assert!(listener.accept().is_err(), "the other cluster got a connection");
        let line = "whoami --endpoints GRPC --ca-file host/etc/flux/ca.pem";
        ctl("ENDPOINTS=https://127.0.0.1:1 TOKEN=foreign", line).await.fails(5, "this client has no token");
        assert!(ctl("", "contexts --endpoints OTHER").await.ok().err.contains("ignores --endpoints"));
    });
}

#[test]
fn context_that_hides_or_is_hidden_is_named() {
    run(async {
        let ((prod, _), host) = (Machine::first("hidden", "").await, Machine::new("hidden", "host"));
        host.init("").await;
        prod.ctl("service set api --route a.test").await.ok();
        let mut login = host.user_command(&format!("login prod --endpoints https://{}:8081", prod.address));
        login.arg("--ca-file").arg(prod.path("etc/flux/ca.pem"));
        Outcome::of(login.arg("--token-file").arg(prod.path("etc/flux/registry/root.token"))).await.ok();
        let installed = host.ctl("install api -- true").await.ok();
        assert!(installed.err.contains("not on the current context prod"), "{installed:?}");
        for (machine, flags, is_named) in
            [(&host, "", true), (&host, "--context prod", false), (&prod, "", false)]
        {
            // Without --root, the host's files are those in /etc.
            let ctl = host.user_command(&format!("service stop api {flags}")).into_std();
            let mut command = tokio::process::Command::new("unshare");
            command
                .args(["-rm", "sh", "-c", r#"mount --bind "$0" /etc && exec "$@""#])
                .arg(machine.path("etc"));
            command.env_clear().envs(ctl.get_envs().filter_map(|(name, value)| Some((name, value?))));
            let stopped = Outcome::of(command.arg(ctl.get_program()).args(ctl.get_args())).await.ok();
            assert_eq!(stopped.err.contains("using the context prod"), is_named, "{stopped:?}");
        }
        for (variable, value, is_current) in [
            ("REGISTRY_CONTEXT", "prod", true),
            ("REGISTRY_CONTEXT", "other", false),
            ("REGISTRY_ENDPOINTS", "http://127.0.0.1:1", false),
        ] {
            let listed = Outcome::of(host.user_command("contexts -o json").env(variable, value)).await;
            assert_eq!(listed.err.contains(&format!("{variable} overrides the context prod")), !is_current);
            assert_eq!(listed.json()["contexts"][0]["current"], is_current);
        }
    });
}
