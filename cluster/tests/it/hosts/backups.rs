//! `backup`, `init --restore` and `join --restore`. The acceptance test covers systemd, `age`, `tar` and a full disk.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;
use tokio::process::Command;

use super::machine::{Machine, Outcome, files, get, text};
use crate::support::{TIMEOUT, eventually, run};

pub const KEY: &str = "etc/flux/registry/backup.key";
pub const PUBLIC_KEY: &str = "etc/flux/backup.pub";

pub async fn back_up(machine: &Machine) -> PathBuf {
    text(&machine.json("backup").await["file"]).into()
}

/// Returns the JSON output of a command that may have failed.
fn printed(outcome: &Outcome) -> Value {
    serde_json::from_str(&outcome.out).unwrap_or_else(|_| panic!("{outcome:#?}"))
}

pub fn restore(machine: &Machine, verb: &str, file: &Path, key: &Path) -> Command {
    let mut command =
        machine.command(&format!("-o json {verb} --name {} --address {}", machine.name, machine.address));
    command.arg("--restore").arg(file).arg("--backup-key").arg(key);
    command
}

async fn kill_at(failpoint: &str, mut command: Command) {
    let outcome = Outcome::of(command.env("FLUX_FAILPOINT", failpoint)).await;
    assert_eq!(outcome.code, -1, "{failpoint}: {outcome:#?}");
}

#[test]
fn killed_restores_rebuild_the_site_at_other_addresses() {
    run(async {
        let ((mut old, _), old_second) =
            (Machine::first("rebuild_old", "--consul 8501").await, Machine::new("rebuild_old", "second"));
        old_second.join(&old.invite("--service jobs").await).await.ok();
        old_second.ctl("install jobs --port none --env SECRET=tea --grant read:jobs -- sleep 60").await.ok();
        old.install().await;
        old.ctl("token create ci --grant deploy:web").await.ok();
        old.ctl("kv put colour blue").await.ok();
        let settings = "etc/flux/balancer.yaml";
        fs::write(old.path(settings), old.read(settings) + "queue: { size: 77 }\n").expect("writable");
        let client = "etc/flux/client.env";
        fs::write(old.path(client), format!("{}FLUX_HOST_ADDRESS={}\n", old.read(client), old.address))
            .expect("writable");
        let (file, second_file, key) =
            (back_up(&old).await, back_up(&old_second).await, old.home.join("kept.key"));
        // An editor on Windows has saved the key.
        fs::write(&key, format!("\u{feff}{}", old.read(KEY).replace('\n', "\r\n"))).expect("writable");
        let newer = back_up(&old).await;
        old.kill().await;

        let (mut new, second) = (Machine::new("rebuild_new", "one"), Machine::new("rebuild_new", "two"));
        Outcome::of(&mut restore(&new, "init", &second_file, &key)).await.fails(6, "was not a node");
        kill_at("restore-settings", restore(&new, "init", &file, &key)).await;
        new.ctl("init").await.fails(6, "has not finished");
        Outcome::of(&mut restore(&new, "init", &file, &key)).await.ok();
        new.start_node();
        new.await_voters(1).await;
        for failpoint in ["restore-registry", "restore-service"] {
            kill_at(failpoint, restore(&new, "init", &file, &key)).await;
            new.ctl("backup").await.fails(6, "has not finished");
        }
        let rebuilt = Outcome::of(&mut restore(&new, "init", &file, &key)).await.json();
        new.start_balancer();
        new.start_service();
        eventually("the site is back", TIMEOUT, async || get(new.address).await).await;
        for same in ["etc/flux/ca.pem", "etc/flux/balancer/seal.key", PUBLIC_KEY] {
            assert_eq!(new.read(same), old.read(same));
        }
        assert!(new.read(settings).contains("size: 77"));
        assert!(
            new.read(client)
                .replace(['"', '\''], "")
                .contains(&format!("FLUX_HOST_ADDRESS={}\n", new.address))
        );
        assert_eq!(new.ctl("kv get colour").await.out.trim(), "blue");
        assert!(new.read("etc/flux/registry-node.yaml").contains(&format!("consul: {}:8501", new.address)));
        for token in ["registry/root.token", "host.token", "services/web.token"] {
            let mut command = new.command("whoami --token-file");
            assert_eq!(Outcome::of(command.arg(old.path("etc/flux").join(token))).await.code, 5, "{token}");
        }

        let join = format!("join {}", new.invite("--roles services").await);
        for failpoint in ["restore-record", "restore-settings", "restore-service"] {
            kill_at(failpoint, restore(&second, &join, &second_file, &key)).await;
        }
        Outcome::of(&mut restore(&second, &join, &second_file, &key)).await.ok();
        assert_eq!(
            second.read("etc/flux/variables/jobs.env"),
            old_second.read("etc/flux/variables/jobs.env")
        );
        let tokens = new.json("token list").await.to_string();
        assert!(tokens.contains("deploy:web") && tokens.contains("read:jobs"), "{tokens}");
        assert_eq!(tokens.matches("register:jobs").count(), 1, "{tokens}");

        let third = Machine::new("rebuild_new", "three");
        let mut command = restore(&third, &format!("join {}", text(&rebuilt["invitation"])), &newer, &key);
        let err = Outcome::of(command.env("FLUX_FAILPOINT", "restore-settings")).await.err;
        assert!(err.contains("newer than the one that rebuilt the cluster"), "{err}");
    });
}

#[test]
fn unusable_backup_changes_nothing() {
    run(async {
        let (mut old, _) = Machine::first("unusable", "").await;
        let (new, other) = (Machine::new("unusable", "new"), Machine::new("unusable", "other"));
        other.init("").await;
        let (file, key, damaged) = (back_up(&old).await, old.path(KEY), new.home.join("damaged"));
        Outcome::of(&mut restore(&other, "init", &file, &key)).await.fails(6, "needs an empty host");
        Outcome::of(&mut restore(&new, "init", &file, &other.path(KEY))).await.fails(6, "not encrypted for");
        let whole = fs::read(&file).expect("readable");
        let mut altered = whole.clone();
        altered[whole.len() / 2] ^= 1;
        for bytes in [whole[..whole.len() - 1].to_vec(), altered, [whole, vec![0]].concat()] {
            fs::write(&damaged, bytes).expect("writable");
            Outcome::of(&mut restore(&new, "init", &damaged, &key)).await.fails(6, "truncated or altered");
        }
        assert!(!new.root.exists());
        let zeros = fs::File::create(&damaged).expect("writable");
        zeros.set_len(3 << 30).expect("the file is sparse");
        Outcome::of(&mut restore(&new, "init", &damaged, &key)).await.fails(6, "does not come from");
        fs::remove_file(&damaged).expect("the file exists");

        old.kill().await;
        let saved = old.ctl("-o json backup --timeout-s 1").await;
        let file = PathBuf::from(text(&printed(&saved)["file"]));
        saved.fails(1, "lacks the registry");
        Outcome::of(&mut restore(&new, "init", &file, &key)).await.fails(6, "has no registry");
        assert!(!new.root.exists());
    });
}

#[test]
fn daily_backups_are_pruned_copied_and_reported() {
    run(async {
        let (host, _) = Machine::first("daily", "").await;
        let first = back_up(&host).await.display().to_string();
        let original = fs::read(&first).expect("readable");
        assert!(host.ctl("backup").await.ok().err.contains("stays on this host only"));
        let of_day = |day: u8| {
            PathBuf::from(format!("{}2020-01-0{day}T030000.000Z.tar.age", &first[..first.len() - 30]))
        };
        (1..=9).for_each(|day| fs::write(of_day(day), "").expect("writable"));
        for failpoint in ["backup-collected", "backup-stored", "backup-written"] {
            kill_at(failpoint, host.command("backup")).await;
        }
        let set = |text: &str| fs::write(host.path("etc/flux/backup.yaml"), text).expect("writable");
        for (text, error) in [("copyComand: cp", "unknown field"), ("copyCommand: exit 3", "not copied")] {
            set(text);
            host.ctl("backup").await.fails(1, error);
        }
        let is_reported = async || host.ctl("doctor").await.out.contains("the last backup of first failed");
        assert!(is_reported().await);
        set("copyCommand: exit 0");
        for _ in 0..4 {
            let err = host.ctl("backup").await.ok().err;
            assert!(err.contains("may copy nothing") && err.contains("copyCommand succeeded"), "{err}");
        }
        set("copyCommand: cp \"$1\" ~/copy");
        let last = fs::read(back_up(&host).await).expect("readable");
        assert_eq!(fs::read(host.home.join("copy")).expect("copied"), last);
        assert!(!is_reported().await);
        assert_eq!(fs::read(&first).expect("the day's first backup stays"), original);
        // Seven daily files and the seven newest, which share one if midnight has passed.
        let kept = files(&host.path("var/backups/flux")).len();
        assert!(kept == 14 || (kept == 13 && !of_day(4).exists()), "{kept}");
        assert!(of_day(5).exists() && !of_day(3).exists());

        let (other, later) = (Machine::new("daily", "other"), Machine::new("daily", "later"));
        other.init("").await;
        fs::copy(other.path(PUBLIC_KEY), host.path(PUBLIC_KEY)).expect("writable");
        back_up(&host).await;
        later.join(&host.invite("--roles services").await).await.ok();
        assert_eq!(later.read(PUBLIC_KEY), other.read(PUBLIC_KEY), "a new host gets the replaced key");
    });
}

#[test]
fn incomplete_backup_saves_the_rest_and_displaces_no_complete_one() {
    run(async {
        let (host, _) = Machine::first("incomplete", "").await;
        host.ctl("kv put colour blue").await.ok();
        let (complete, named) = (back_up(&host).await, host.home.join("named"));
        let second = back_up(&host).await;
        Outcome::of(host.command("backup").arg(&named)).await.ok();
        let before = fs::read(&named).expect("readable");

        let config = host.path("etc/flux/balancer.yaml");
        let valid = host.read("etc/flux/balancer.yaml");
        fs::write(&config, format!("{valid}policies: {{ staff: {{ basicAuth: {{ usersFile: gone }} }} }}\n"))
            .expect("writable");
        Outcome::of(host.command("backup --force").arg(&named)).await.fails(1, "gone");
        assert_eq!(fs::read(&named).expect("readable"), before);
        assert!(host.home.join("named.incomplete").exists());

        fs::write(&config, format!("{valid}policies: [\n")).expect("writable");
        fs::write(host.path("etc/flux/a.dump"), vec![0; 20 << 20]).expect("writable");
        std::os::unix::fs::symlink(".", host.path("etc/flux/loop")).expect("writable");
        fs::write(host.path("etc/flux/backup.yaml"), "copyCommand: echo \"$1\" >> ~/copied")
            .expect("writable");
        let mut last = PathBuf::new();
        for _ in 0..9 {
            let saved = host.ctl("-o json backup").await;
            let result = printed(&saved);
            assert!(result["has_registry"] == true && result["omissions"][2].is_string(), "{saved:#?}");
            last = text(&result["file"]).into();
            saved.fails(1, "a.dump");
        }
        assert!(complete.exists() && second.exists());
        // Midnight may have passed.
        assert!(fs::read_to_string(host.home.join("copied")).expect("one is copied").lines().count() <= 2);
        assert!(host.ctl("doctor").await.out.contains("the last backup of first failed"));

        let (mut new, key) = (Machine::new("incomplete", "new"), host.path(KEY));
        let err = Outcome::of(&mut restore(&new, "init", &last, &key)).await.ok().err;
        assert!(err.contains("a.dump") && err.contains("balancer.yaml.from-backup"), "{err}");
        new.start_node();
        new.await_voters(1).await;
        Outcome::of(&mut restore(&new, "init", &last, &key)).await.ok();
        assert_eq!(new.ctl("kv get colour").await.out.trim(), "blue");
        assert!(new.read("etc/flux/balancer.yaml.from-backup").ends_with("policies: [\n"));
    });
}

#[test]
fn variables_are_saved_while_no_node_responds() {
    run(async {
        let ((mut first, _), host) = (Machine::first("outage", "").await, Machine::new("outage", "jobs"));
        host.join(&first.invite("--service jobs").await).await.ok();
        host.ctl("install jobs --port none --env SECRET=tea -- sleep 60").await.ok();
        first.kill().await;
        let saved = host.ctl("-o json backup --timeout-s 1").await;
        let file = PathBuf::from(text(&printed(&saved)["file"]));
        saved.fails(1, "--grant of the service jobs");

        first.start_node();
        first.await_voters(1).await;
        let new = Machine::new("outage", "new");
        let join = format!("join {}", first.invite("--roles services").await);
        Outcome::of(&mut restore(&new, &join, &file, &first.path(KEY))).await.ok();
        assert!(new.read("etc/flux/variables/jobs.env").contains("tea"));
        new.ctl("install other -- true").await.fails(6, "may install only jobs");
    });
}
