//! `--on`, `--upload` and the comparison of hosts. A script takes the place of `ssh`, and the acceptance test has the real one.

use std::{
    fs,
    os::unix::fs::{PermissionsExt, symlink},
    path::PathBuf,
};

use tokio::net::{TcpListener, TcpStream};

use super::backups::{KEY, PUBLIC_KEY, restore};
use super::machine::{Machine, Outcome, files};
use crate::support::{EXE, TIMEOUT, eventually, run};

pub(super) const SERVER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/deploys/server.py");

/// Two hosts, of which the second has no balancer, and a machine that is not a host.
pub(super) struct Site {
    pub hosts: [Machine; 2],
    laptop: Machine,
}

impl Site {
    pub async fn new(test: &str) -> Site {
        let (mut first, _) = Machine::first(test, "").await;
        first.start_balancer();
        let (second, laptop) = (Machine::new(test, "second"), Machine::new(test, "laptop"));
        second.join(&first.invite("--roles services").await).await.ok();
        let (ca, token) = (first.path("etc/flux/ca.pem"), first.path("etc/flux/registry/root.token"));
        let mut login =
            laptop.user_command(&format!("login --endpoints https://{}:8081 --ca-file", first.address));
        Outcome::of(login.arg(ca).arg("--token-file").arg(token)).await.ok();
        let site = Site { hosts: [first, second], laptop };
        site.hosts.iter().for_each(|host| {
            symlink(&host.root, site.file(&host.address.to_string())).expect("it is writable")
        });
        // The link with the destination's name leads to a host. The file `limit` cuts its input.
        let script = format!(
            r#"#!/bin/sh
[ "$1" != -G ] || exit 0
echo "$@" >>ssh.log
while [ "$1" != -- ]; do shift; done
root=$(readlink "$2") || {{ echo 'No route to host' >&2; exit 255; }}
shift 3
echo 'Welcome!'
[ ! -e limit ] || {{ dd bs=1 count="$(cat limit)" status=none | {EXE} registryctl --root "$root" "$@"; exit; }}
exec {EXE} registryctl --root "$root" "$@"
"#
        );
        fs::write(site.file("ssh"), script).expect("it is writable");
        fs::set_permissions(site.file("ssh"), fs::Permissions::from_mode(0o755)).expect("it is writable");
        site
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.laptop.home.join(name)
    }

    pub async fn ctl(&self, line: &str, words: &[&str]) -> Outcome {
        self.run(self.laptop.user_command(line).args(words)).await
    }

    /// Runs a script that has `registryctl` commands.
    async fn shell(&self, script: &str) -> Outcome {
        let script = format!("registryctl() {{ \"$0\" registryctl --timeout 20s \"$@\"; }}\n{script}");
        self.run(self.laptop.program("sh").args(["-ec", &script, EXE])).await
    }

    async fn run(&self, command: &mut tokio::process::Command) -> Outcome {
        let home = &self.laptop.home;
        Outcome::of(command.current_dir(home).env("PATH", format!("{}:/usr/bin:/bin", home.display()))).await
    }
}

#[test]
fn one_command_sets_up_all_hosts_and_doctor_names_one_that_differs() {
    run(async {
        let mut site = Site::new("on").await;
        fs::write(site.file("web.env"), "SECRET=hunter2\nOLD=1\n").unwrap();
        let (install, odd) =
            ("install web --on all --env-file web.env --env PIN=tiger -- python3", "it's \"$HOME\" `x` \\ *");
        let link = site.file(&site.hosts[1].address.to_string());
        fs::remove_file(&link).unwrap();
        site.ctl(install, &[SERVER]).await.fails(4, "cannot reach second over SSH; no host was changed");
        symlink(&site.hosts[0].root, &link).unwrap();
        site.ctl(install, &[SERVER]).await.fails(6, "this machine is first");
        assert!(!site.hosts[0].path("etc/flux/services/web.env").exists());
        fs::remove_file(&link).and_then(|()| symlink(&site.hosts[1].root, &link)).unwrap();
        site.ctl("install web --on all --host 10.0.0.1 -- true", &[])
            .await
            .fails(2, "cannot be combined with --host");
        site.ctl("install web --on all --directory . -- true", &[]).await.fails(2, "cannot be relative");

        site.ctl("install odd --on second -- echo", &[odd, ""]).await.ok();
        Outcome::of(site.hosts[0].command("install odd -- echo").args([odd, ""])).await.ok();
        let [local, remote] = site.hosts.each_ref().map(|host| host.read("etc/flux/services/odd.env"));
        assert_eq!(local.lines().nth(1), remote.lines().nth(1));
        assert!(site.ctl("uninstall odd --on all", &[]).await.ok().out.contains("second | odd"));

        site.ctl(install, &[SERVER]).await.ok();
        fs::write(site.file("web.env"), "SECRET=swordfish\n").unwrap();
        assert!(site.ctl("restart web", &[]).await.err.contains("web.env has changed"));
        assert!(site.ctl(install, &[SERVER]).await.ok().err.contains("second: deleting variables: OLD"));
        for host in &mut site.hosts {
            assert_eq!(host.ctl("exec web -- printenv SECRET PIN").await.ok().out, "swordfish\ntiger\n");
            host.start_service();
        }
        let log = fs::read_to_string(site.file("ssh.log")).unwrap();
        assert!(!["hunter2", "tiger", "StrictHostKeyChecking"].iter().any(|it| log.contains(it)), "{log}");
        let services = async || site.ctl("services", &[]).await.out;
        eventually("both copies are ready", TIMEOUT, async || services().await.contains("2/2")).await;
        let doctor = site.ctl("doctor", &[]).await.out;
        assert!(!doctor.contains("other variables") && !doctor.contains("compared"), "{doctor}");

        let copy = site.hosts[1].path("etc/flux/variables/web.env");
        fs::write(&copy, fs::read_to_string(&copy).unwrap().replace("swordfish", "haddock")).unwrap();
        site.ctl("restart web --hold 0s", &[]).await.ok();
        eventually("services names the difference", TIMEOUT, async || {
            services().await.contains("other variables on")
        })
        .await;
        let doctor = site.ctl("doctor", &[]).await.out;
        assert!(
            doctor.contains(&site.hosts[1].address.to_string())
                && doctor.contains("web: it has other variables on"),
            "{doctor}"
        );
        assert!(!doctor.contains("haddock") && !doctor.contains("other flags"), "{doctor}");

        let original = site.hosts[0].home.join("own.env");
        fs::write(&original, "A=1\n").unwrap();
        Outcome::of(site.hosts[0].command("install own --env-file").arg(&original).args(["--", "true"]))
            .await
            .ok();
        assert!(!site.hosts[0].ctl("doctor").await.out.contains("own.env has changed"));
        fs::write(&original, "A=2\n").unwrap();
        assert!(site.hosts[0].ctl("doctor").await.out.contains("own.env has changed"));
    });
}

#[test]
fn upload_is_atomic_and_keeps_five_releases_and_those_in_use() {
    run(async {
        let mut site = Site::new("upload").await;
        let [releases, others] = site.hosts.each_ref().map(|host| host.home.join("srv"));
        fs::create_dir_all(site.file("build/.git")).unwrap();
        fs::copy(SERVER, site.file("build/server.py")).unwrap();
        fs::write(site.file("build/web.env"), "SECRET=hunter2\n").unwrap();
        symlink("server.py", site.file("build/link")).unwrap();
        let install = |place: &PathBuf, host: &str| {
            let flags = "--upload build --version v1 --env-file build/web.env";
            format!(
                "install web --on {host} {flags} --directory {}/{{version}} -- python3 server.py",
                place.display()
            )
        };
        site.ctl(&install(&releases, "first"), &[]).await.ok();
        site.hosts[0].start_service();
        let names = |place: &PathBuf| {
            let mut names = Vec::from_iter(
                fs::read_dir(place).unwrap().map(|it| it.unwrap().file_name().into_string().unwrap()),
            );
            names.sort();
            names.join(" ")
        };
        assert_eq!(names(&releases.join("v1")), "link server.py");
        assert!(releases.join("v1/link").is_symlink());
        eventually("the copy is ready", TIMEOUT, async || {
            site.ctl("services", &[]).await.out.contains("1/1")
        })
        .await;

        let deploy = async |version: &str| {
            site.ctl(&format!("deploy web {version} --upload build --steps 100 --hold 0s"), &[]).await
        };
        fs::write(site.file("limit"), "3000").unwrap();
        deploy("v2").await.fails(1, "nothing was changed");
        fs::remove_file(site.file("limit")).unwrap();
        assert_eq!(names(&releases), "v1");
        deploy("v2").await.ok();
        assert!(deploy("v2").await.ok().err.contains("first already has v2"));
        fs::create_dir(releases.join("mine")).unwrap();
        deploy("mine").await.fails(6, "--upload did not create it");
        fs::write(site.file("build/server.py"), "exit(1)").unwrap();
        deploy("v2").await.fails(6, "may be in use");
        for version in ["v3", "v4", "v5", "v6", "v7", "v8", "v8"] {
            fs::write(site.file("build/stamp"), format!("{:?}", std::time::Instant::now())).unwrap();
            assert_eq!(deploy(version).await.code, 7);
            // A cache does not keep a release.
            fs::create_dir(releases.join(version).join("tmp")).unwrap();
            fs::write(releases.join(version).join("tmp/compiled"), "").unwrap();
        }
        assert_eq!(names(&releases), "mine v1 v2 v4 v5 v6 v7 v8");
        fs::write(releases.join("v4/photo.jpg"), "a visitor's").unwrap();
        assert!(deploy("v9").await.err.contains("v4/photo.jpg was written after the upload"));
        deploy("v4").await.fails(6, "v4/photo.jpg was written after the upload");
        assert_eq!(names(&releases), "mine v1 v2 v4 v5 v6 v7 v8 v9");

        site.ctl(&install(&others, "second"), &[])
            .await
            .fails(6, "the service's version is v2, which none of these hosts has");
    });
}

#[test]
fn corrected_build_replaces_a_failed_first_one_and_private_files_stay_private() {
    run(async {
        let mut site = Site::new("first_build").await;
        let releases = site.hosts[0].home.join("srv");
        fs::create_dir_all(site.file("build/keys")).unwrap();
        fs::write(site.file("build/server.py"), "exit(1)").unwrap();
        fs::write(site.file("build/keys/signing.pem"), "key").unwrap();
        fs::set_permissions(site.file("build/keys"), fs::Permissions::from_mode(0o700)).unwrap();
        fs::write(site.file("build/.env"), "SECRET=hunter2\n").unwrap();
        let install = format!(
            "install web --on first --upload build --version v1 --env-file build/.env --directory {}/{{version}}",
            releases.display()
        );
        // Below --root no program starts, so a flag fails in its place.
        assert_ne!(site.ctl(&install, &["--writable", "/bin", "--", "python3", "server.py"]).await.code, 0);
        assert_eq!(fs::read_to_string(releases.join("v1/server.py")).unwrap(), "exit(1)");
        fs::copy(SERVER, site.file("build/server.py")).unwrap();
        let installed = site.ctl(&install, &["--", "python3", "server.py"]).await.ok();
        assert_eq!(fs::read(releases.join("v1/server.py")).unwrap(), fs::read(SERVER).unwrap());
        assert!(installed.err.contains("only root can read keys"), "{installed:?}");
        assert_eq!(releases.join("v1/keys").metadata().unwrap().permissions().mode() & 0o777, 0o700);

        site.hosts[0].start_service();
        eventually("the copy is ready", TIMEOUT, async || {
            site.ctl("services", &[]).await.out.contains("1/1")
        })
        .await;
        fs::write(site.file("build/later"), "").unwrap();
        site.ctl(&install, &["--", "python3", "server.py"]).await.ok();
        assert!(!releases.join("v1/later").exists());

        // Another computer does not know which file `install` has read.
        fs::remove_dir_all(site.file(".config/flux/installed")).unwrap();
        let deployed = site.ctl("deploy web v2 --upload build --steps 100 --hold 0s", &[]).await.ok();
        assert!(deployed.err.contains("left out .env"), "{deployed:?}");
        assert!(releases.join("v2/later").exists() && !releases.join("v2/.env").exists());

        let (before, line) =
            (files(&site.hosts[0].path("etc")), site.ctl("describe web --on all", &[]).await.ok().out);
        assert!(line.contains("--version v2"), "{line}");
        site.shell(&line).await.ok();
        assert!(files(&site.hosts[0].path("etc")) == before, "{line}");
    });
}

#[test]
fn computer_that_has_only_a_tunnel_installs_and_deploys() {
    run(async {
        let mut site = Site::new("tunnel").await;
        let tunnel = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = tunnel.local_addr().unwrap().port();
        let node = (site.hosts[0].address, 8081);
        tokio::spawn(async move {
            while let Ok((mut near, _)) = tunnel.accept().await {
                let mut far = TcpStream::connect(node).await.unwrap();
                tokio::spawn(async move { tokio::io::copy_bidirectional(&mut near, &mut far).await });
            }
        });
        let [ca, token] =
            ["ca.pem", "registry/root.token"].map(|file| site.hosts[0].path(&format!("etc/flux/{file}")));
        let files = ["--ca-file", ca.to_str().unwrap(), "--token-file", token.to_str().unwrap()];
        site.ctl(&format!("login --endpoints https://localhost:{port}"), &files).await.ok();
        assert!(!site.ctl("contexts", &[]).await.out.contains(":8081"));

        fs::create_dir(site.file("build")).unwrap();
        fs::copy(SERVER, site.file("build/server.py")).unwrap();
        let place = format!("{}/srv/{{version}}", site.hosts[0].home.display());
        site.ctl(
            "install web --on first --upload build --version v1 --directory",
            &[&place, "--", "python3", "server.py"],
        )
        .await
        .ok();
        site.hosts[0].start_service();
        eventually("the copy is ready", TIMEOUT, async || {
            site.ctl("services", &[]).await.out.contains("1/1")
        })
        .await;
        site.ctl("deploy web v2 --upload build --steps 100 --hold 0s", &[]).await.ok();
    });
}

#[test]
fn described_command_changes_nothing_and_dry_run_names_what_another_would() {
    run(async {
        let site = Site::new("describe").await;
        let odd = "it's \"$HOME\" `x` \\ *\né";
        let files = || site.hosts.each_ref().map(|host| files(&host.path("etc")));
        // Below --root, no unit starts that would add the routes.
        site.ctl("service set web --route a.test --route b.test", &[]).await.ok();
        // `install` adds --port, --follow, --pass-credentials and flags for the engine to these.
        for (name, flags) in [
            (
                "web",
                "--version v1 --route a.test --route b.test --env PIN=tiger --env OLD=1 --standby 10m --memory 1G",
            ),
            (
                "api",
                "--grant read:web,balance:pay --writable /srv/api/ --user www-data --no-capture --meta=-a=b",
            ),
            ("db", "--image db:1 --internal --tcp-port 15999 --writable /srv/db --memory 100MB"),
        ] {
            let words: &[&str] = if name == "db" {
                &["--", "--label", odd, "--", ""]
            } else {
                &["--", "echo", odd, "", "$PORT"]
            };
            site.ctl(&format!("install {name} --on all {flags}"), words).await.ok();
            let (before, line) =
                (files(), site.ctl(&format!("describe {name} --on all"), &[]).await.ok().out);
            assert!(
                line.contains(&format!("registryctl install {name} --on all --")) && !line.contains("tiger"),
                "{line}"
            );
            assert_eq!(line.starts_with("# Variables: OLD, PIN."), name == "web", "{line}");
            let dry = site.shell(&line.replace(" --on all ", " --on all --dry-run ")).await.ok().out;
            assert_eq!(dry.matches(&format!("{name} would not change")).count(), 2, "{line}{dry}");
            site.shell(&line).await.ok();
            assert!(files() == before, "{line}");
        }

        site.ctl("describe nothing --on all", &[]).await.fails(3, "no host has the service nothing");
        let first_install = "install new --on first --dry-run --version v1 --directory /srv/new/{version}";
        assert!(site.ctl(first_install, &["--", "true"]).await.ok().out.contains("need the release v1"));
        site.ctl(first_install, &["--upload", "missing", "--", "true"]).await.fails(2, "cannot pack missing");
        let (before, changed) =
            (files(), "--version v1 --route a.test --route c.test --env PIN=lion --env NEW=1 -- true");
        let dry = site.ctl(&format!("install web --on second --dry-run {changed}"), &[]).await.ok();
        for expected in [
            "second | web would get new copies",
            "remove --standby 10m",
            "remove --memory 1GiB",
            "to `true`",
            "add the variable NEW",
            "change the variable PIN",
            "add the route c.test",
            "keep the variable OLD",
            "keep the route b.test",
        ] {
            assert!(dry.out.contains(expected), "{expected}: {dry:#?}");
        }
        assert!(files() == before && !format!("{dry:?}").contains("lion"));
        assert!(!site.ctl("routes", &[]).await.out.contains("c.test"));

        let installed = site.ctl(&format!("install web --on second {changed}"), &[]).await.ok();
        assert!(installed.err.contains("keeping the route b.test"), "{installed:#?}");
        let lines = site.ctl("describe web --on all", &[]).await.ok().out;
        assert!(
            lines.contains("install web --on first --") && lines.contains("install web --on second --"),
            "{lines}"
        );

        let printed =
            site.ctl("exec web --on all -- sh -c", &[r#"printf '%s %s;' "$PIN" "$0""#, odd]).await.ok().out;
        assert_eq!(printed.replace("Welcome!\n", ""), format!("tiger {odd};lion {odd};"));
        site.ctl("exec web --on all -- sh -c", &["exit 42"]).await.fails(42, "was not tried on second");
    });
}

#[test]
fn doctor_names_a_setting_that_only_one_balancer_has() {
    run(async {
        let (mut first, _) = Machine::first("drift", "").await;
        let mut second = Machine::new("drift", "second");
        second.join(&first.invite("--roles balancer").await).await.ok();
        first.start_balancer();
        second.start_balancer();
        let edit = |host: &Machine, limit: &str| {
            let text = format!("{}\nmaxBodyBytes: {limit}\n", host.read("etc/flux/balancer.yaml"));
            fs::write(host.path("etc/flux/balancer.yaml"), text).unwrap();
        };
        let differences = async || {
            let report = first.ctl("doctor").await.out;
            report
                .lines()
                .filter_map(|line| Some(line.split_once("`maxBodyBytes` in balancer.yaml ")?.1.to_owned()))
                .collect::<String>()
        };
        edit(&second, "1MiB");
        eventually("doctor names the key", TIMEOUT, async || {
            differences().await == "has one value on first, and another on second"
        })
        .await;
        edit(&first, "1048576");
        eventually("the warning ends", TIMEOUT, async || differences().await.is_empty()).await;
    });
}

#[test]
fn backups_stay_on_the_hosts_or_come_to_this_computer() {
    run(async {
        let site = Site::new("backup_on").await;
        site.ctl("backup --on all", &[]).await.ok();
        for host in &site.hosts {
            assert_eq!(files(&host.path("var/backups/flux")).len(), 1);
        }
        site.ctl("backup both.tar.age --on all", &[]).await.fails(2, "give a directory");
        site.ctl("backup first.tar.age --on first", &[]).await.ok();
        site.ctl("backup first.tar.age --on first", &[]).await.fails(6, "already exists");
        assert_eq!(site.file("first.tar.age").metadata().unwrap().permissions().mode() & 0o777, 0o600);
        let (rebuilt, key) = (Machine::new("backup_on", "rebuilt"), site.hosts[0].path(KEY));
        Outcome::of(&mut restore(&rebuilt, "init", &site.file("first.tar.age"), &key)).await.ok();

        site.ctl("backup saved --on all", &[]).await.ok();
        // A host that is down does not cost the others their backups.
        fs::remove_file(site.file(&site.hosts[0].address.to_string())).unwrap();
        site.ctl("backup saved --on all", &[]).await.fails(4, "the backup has failed on first");
        let names =
            files(&site.file("saved")).into_iter().map(|(path, _)| path.file_name().unwrap().to_owned());
        let hosts =
            Vec::from_iter(names.map(|name| name.to_str().unwrap().split('-').next().unwrap().to_owned()));
        assert_eq!(hosts, ["first", "second", "second"]);

        let rotated = site.hosts[0].ctl("backup rotate-key").await.ok();
        let public = site.hosts[0].read(PUBLIC_KEY);
        site.ctl(&format!("backup use-key {public} --on second"), &[]).await.ok();
        assert_eq!(site.hosts[1].read(PUBLIC_KEY), public, "{rotated:?}");
    });
}

#[test]
fn reader_lists_the_hosts() {
    run(async {
        let site = Site::new("reader").await;
        site.ctl("token create reader --grant read --out reader.token", &[]).await.ok();
        let listed = site.ctl("hosts --token-file reader.token", &[]).await.ok().out;
        assert!(
            listed.contains("1 (voter)") && listed.contains("second") && !listed.contains("INVITATION"),
            "{listed}"
        );
        assert!(site.ctl("hosts", &[]).await.ok().out.contains("INVITATION"));
    });
}

#[test]
fn firewall_takes_the_flag_on() {
    run(async {
        let site = Site::new("firewall_on").await;
        let done = site.ctl("hosts firewall --allow 203.0.113.0/24 --on all", &[]).await.ok();
        assert!(done.out.contains("second | "), "{done:?}");
    });
}

#[test]
fn unknown_policy_is_refused_before_anything_is_installed() {
    run(async {
        let site = Site::new("unknown_policy").await;
        let (host, config) = (&site.hosts[0], "etc/flux/balancer.yaml");
        fs::write(host.path(config), host.read(config) + "policies: { office: { allow: 10.0.0.0/8 } }\n")
            .unwrap();
        let install = "install web --on first --route a.test --policy";
        site.ctl(install, &["ofice", "--", "true"]).await.fails(6, "did you mean \"office\"?");
        assert!(!host.path("etc/flux/services/web.env").exists());
        site.ctl(install, &["office", "--", "true"]).await.ok();
    });
}

#[test]
fn failed_logins_show_their_cause() {
    run(async {
        let site = Site::new("failed_logins").await;
        let hint = "Please login as the user ubuntu rather than the user root.";
        let refusal = "echo 'ssh: connect to host a port 22: Connection refused' >&2; exit 255";
        for (script, command, code, expected) in [
            (format!("echo {hint}; echo; exit 142").as_str(), "init --on root@a", 6, hint),
            (format!("echo {hint}; exit 142").as_str(), "backup --on first", 6, hint),
            (format!("echo {hint}; exit 142").as_str(), "login other --ssh root@a --token x", 6, hint),
            (refusal, "init --on root@a", 4, "limits the rate of logins"),
            // The file is read before any login.
            (
                refusal,
                "init --on root@a --acme-email a@b.test --acme-ca-file ca.pem",
                2,
                "invalid --acme-ca-file",
            ),
        ] {
            fs::write(site.file("ssh"), format!("#!/bin/sh\n{script}\n")).unwrap();
            site.ctl(command, &[]).await.fails(code, expected);
        }
    });
}
