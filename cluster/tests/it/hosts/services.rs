//! What `install` stores for a service, as `exec` shows it.

use std::fs;

use super::machine::{Machine, Outcome};
use crate::support::run;

const UNIT_FILE: &str = "etc/flux/services/web.env";

async fn machine(test: &str) -> Machine {
    let machine = Machine::new(test, "host");
    machine.init("").await;
    machine
}

async fn install(machine: &Machine, flags: &str) -> Outcome {
    Outcome::of(
        machine.command(&format!("install web --version v1 {flags} -- server")).current_dir(&machine.home),
    )
    .await
}

async fn values(machine: &Machine) -> String {
    Outcome::of(machine.command("exec web -- sh -c").arg(r#"printf %s "$A,$B,$C""#)).await.ok().out
}

#[test]
fn variables_stay_until_they_are_deleted() {
    run(async {
        let machine = machine("variables").await;
        for (file, text, flags, expected) in [
            ("a.env", "A='hunter2 \"\\n$x\n#'\nB=2", "--env-file a.env", "hunter2 \"\\n$x\n#,2,"),
            ("a.env", "", "--env A=1 --env C=3", "1,2,3"),
            ("a.env", "", "", "1,2,3"),
            ("b.env", "A=4", "--env-file b.env", "4,2,3"),
            ("a.env", "A=5", "--env-file ./a.env", "5,,3"),
            ("a.env", "", "--unset-env C", "5,,"),
        ] {
            fs::write(machine.home.join(file), text).expect("the directory is writable");
            let err = install(&machine, flags).await.ok().err;
            assert_eq!(values(&machine).await, expected, "{flags}");
            assert!(!(err + &machine.read(UNIT_FILE)).contains("hunter2"));
        }
        fs::write(machine.home.join("a.env"), "A=6\nB").expect("the directory is writable");
        install(&machine, "--env-file a.env").await.fails(2, "a.env: line 2");
        for (flags, expected) in [("", "5,,"), ("--delete-variables", ",,")] {
            let err = machine.ctl(&format!("uninstall web {flags}")).await.ok().err;
            assert_eq!(err.contains("remove that file"), flags.is_empty(), "{err}");
            machine.ctl("exec web -- true").await.fails(3, "not installed");
            install(&machine, "").await.ok();
            assert_eq!(values(&machine).await, expected);
        }
    });
}

#[test]
fn lines_in_the_units_file_are_checked_and_kept() {
    run(async {
        let machine = machine("own_lines").await;
        let write = |text: &str| fs::write(machine.path(UNIT_FILE), text).expect("the directory is writable");
        write("COMMAND=mine\n");
        install(&machine, "").await.fails(6, "was not written by");
        write("A='1\n2'\nexport B=hunter2\n");
        let refused = install(&machine, "").await;
        assert!(!refused.err.contains("hunter2"));
        refused.fails(2, "line 3: systemd would drop");
        write("A=4 # workers\nB=a\\b\n");
        let err = install(&machine, "").await.ok().err;
        assert!(
            err.contains("line 1: systemd takes a comment") && err.contains("line 2: systemd removes"),
            "{err}"
        );
        assert!(machine.ctl("uninstall web").await.ok().err.contains("web.env stay"));
        install(&machine, "").await.ok();
        assert_eq!(values(&machine).await, "4 # workers,ab,");
    });
}

#[test]
fn unsafe_and_conflicting_flags_are_refused() {
    run(async {
        let machine = machine("conflicts").await;
        for (flags, message) in [
            ("--writable /var -- server", "files of the system"),
            ("--writable /var/lib/flux-run/pay -- server", "other services"),
            ("--writable /srv/../etc -- server", "it has `..`"),
            ("--memory 512 -- server", "with a unit"),
            ("--image shop --memory 1g -- -m2g", "--memory conflicts"),
            ("--image shop --user 7 -- --user=8", "--user conflicts"),
            ("--image shop --writable /srv/a -- -v data:/srv/a", "--writable conflicts"),
            ("--image shop --env A=1 -- -e A=2", "A has another value"),
        ] {
            machine.ctl(&format!("install web {flags}")).await.fails(2, message);
        }
        machine.ctl("install web --image shop --memory 1GiB --user 7 --writable /srv/a -- -m 1g").await.ok();
        assert!(
            machine
                .read(UNIT_FILE)
                .contains("COMMAND=\"--user=7 --memory-swap=1073741824 --volume=/srv/a:/srv/a -m 1g\"")
        );
    });
}

#[test]
fn following_does_not_end_unnoticed() {
    run(async {
        let machine = machine("following").await;
        install(&machine, "").await.ok();
        machine.ctl("install web -- /srv/{version}/server").await.ok();
        assert!(machine.read(UNIT_FILE).contains("--follow"));
        assert!(machine.ctl("install web -- server").await.ok().err.contains("no longer follow"));
    });
}

#[test]
fn implied_stop_first_is_neither_written_nor_a_change() {
    run(async {
        let mut machine = machine("volumes").await;
        machine.start_node();
        let install = async |flags: &str| machine.ctl(&format!("install web --image shop {flags}")).await;
        for (flags, stops_first) in [
            ("-- -v data:/data", true),
            ("-- --mount type=bind,src=/srv/absent,dst=/data", true),
            ("-- --volumes-from db", true),
            ("--internal --tcp-port 6379", true),
            ("--internal --tcp-port 6379 --overlap", false),
            ("--overlap -- -v data:/data", false),
            ("--share-volumes -- -v data:/data", true),
            ("-- -v data:/data:ro -v /etc/passwd:/etc/passwd", false),
            ("-- --volume=/srv/absent:/srv/absent", true),
            // This is how `--writable` is stored.
            ("-- --group-add=999 --volume=/srv/uploads:/srv/uploads", false),
            // A fixed port is never replaced while it runs.
            ("--port 8000 -- -v data:/data", false),
        ] {
            install(flags).await.ok();
            assert!(!machine.read(UNIT_FILE).contains("--stop-first"), "{flags}");
            // Release 0.1.6 has written the flag, and a variable for hung copies.
            let released =
                machine.read(UNIT_FILE).replace("OPTIONS=\"", "FLUX_REPLACE_HUNG=1\nOPTIONS=\"--stop-first ");
            fs::write(machine.path(UNIT_FILE), released).expect("the directory is writable");
            let report = install(&format!("--dry-run {flags}")).await.ok().out;
            assert_eq!(report.contains("would not change"), stops_first, "{flags}: {report}");
        }
        install("--copies 2 -- -v data:/data").await.fails(2, "--overlap");

        install("-- -v data:/data").await.ok();
        let twin = async |flags: &str| {
            machine.ctl(&format!("install twin --image shop {flags}-- -v data:/data")).await
        };
        twin("").await.fails(6, "twin and web both write to data");
        twin("--share-volumes ").await.ok();
        assert!(!machine.ctl("doctor").await.out.contains("both write to"));

        // A pair that an earlier release has installed can still be changed.
        let file = UNIT_FILE.replace("web", "twin");
        let released = machine.read(&file).replace("--share-volumes ", "");
        fs::write(machine.path(&file), released).expect("the directory is writable");
        install("--env A=1 -- -v data:/data").await.ok();
        let report = machine.ctl("doctor").await.out;
        assert!(report.contains("twin and web both write to data"), "{report}");
    });
}
