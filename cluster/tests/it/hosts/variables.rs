//! Edits of an installed service's variables.

use std::fs;

use super::machine::{Machine, Outcome};
use crate::support::{TIMEOUT, eventually, run};

const COPY: &str = "etc/flux/variables/web.env";
const SERVER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/deploys/server.py");

/// A host whose program notes its variable MODE, and starts only if the file `accepted` has the line `VERSION MODE`.
struct Site(Machine);

impl Site {
    async fn install(test: &str) -> Site {
        let (mut host, _) = Machine::first(test, "").await;
        host.start_balancer();
        let program = format!(
            "cd {}; echo $MODE >>starts; grep -qx \"$FLUX_VERSION $MODE\" accepted && exec python3 {SERVER}",
            host.home.display()
        );
        let mut install = host.command(&format!(
            "install web --version v1 --restart always --env MODE=first --host {}",
            host.address
        ));
        Outcome::of(install.args(["--", "sh", "-c", &program])).await.ok();
        let mut site = Site(host);
        site.accept("v1 first\nv1 second\n");
        assert_eq!(site.start().await, "first\n");
        site
    }

    fn accept(&self, lines: &str) {
        fs::write(self.0.home.join("accepted"), lines).expect("the directory is writable");
    }

    fn edit(&self, from: &str, to: &str) {
        fs::write(self.0.path(COPY), self.0.read(COPY).replace(from, to)).expect("the file is writable");
    }

    /// Starts the supervisor, and returns the MODE of each attempt until a copy is ready.
    async fn start(&mut self) -> String {
        let starts = self.0.home.join("starts");
        fs::write(&starts, "").expect("the directory is writable");
        let attempts = || fs::read_to_string(&starts).expect("the file exists");
        self.0.start_service();
        eventually("the copy is ready", TIMEOUT, async || {
            !attempts().is_empty() && self.0.ctl("services").await.out.contains("1/1")
        })
        .await;
        attempts()
    }

    async fn reboot(&mut self) -> String {
        self.0.stop_last().await;
        self.start().await
    }
}

#[test]
fn start_after_a_failed_restart_has_the_variables_that_have_served() {
    run(async {
        let mut site = Site::install("failed_variables").await;
        site.edit("first", "bad");
        assert_eq!(site.0.ctl("restart web --hold 0s").await.code, 7);
        assert_eq!(site.reboot().await, "first\n");
        assert!(site.0.log("web").contains("using the variables that have last served"));

        site.edit("bad", "second");
        site.0.ctl("restart web --hold 0s").await.ok();
        assert_eq!(site.reboot().await, "second\n");
        assert!(!site.0.home.join(".local/state/flux/web.variables").exists());

        // The restart comes before the database knows the new password, and the old one is then withdrawn.
        site.edit("second", "third");
        assert_eq!(site.0.ctl("restart web --hold 0s").await.code, 7);
        site.accept("v1 third\n");
        assert_eq!(site.reboot().await, "second\nsecond\nthird\n");
    });
}

#[test]
fn start_after_a_failed_deploy_tries_the_edited_variables_first() {
    run(async {
        let mut site = Site::install("deployed_variables").await;
        site.edit("first", "second");
        assert_eq!(site.0.ctl("deploy web v2").await.code, 7);
        assert_eq!(site.reboot().await, "second\n");

        site.edit("second", "bad");
        assert_eq!(site.0.ctl("deploy web v3").await.code, 7);
        assert_eq!(site.reboot().await, "bad\nbad\nsecond\n");
    });
}

#[test]
fn empty_file_deletes_no_variable() {
    run(async {
        let (host, _) = Machine::first("empty_variables", "").await;
        let file = host.home.join("web.env");
        let install = async |text: &str, flags: &str| {
            fs::write(&file, text).unwrap();
            host.ctl(&format!("install web --env-file {} {flags} -- server", file.display())).await
        };
        install("", "").await.ok();
        install("MAIL=1\n", "").await.ok();
        for text in ["", "\u{feff}\r\n", "# Exported today.\n"] {
            install(text, "--env OTHER=1").await.fails(2, "--unset-env");
            assert!(host.read(COPY).contains("MAIL"));
        }
        install("", "--unset-env MAIL").await.ok();
        assert!(!host.read(COPY).contains("MAIL"));
    });
}
