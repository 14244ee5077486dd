//! Edits of an installed service's variables.

use std::fs;

use super::machine::{Machine, Outcome};
use crate::support::{TIMEOUT, eventually, run};

const SERVER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/deploys/server.py");

#[test]
fn start_after_a_failed_restart_has_the_variables_that_have_served() {
    run(async {
        let (mut host, _) = Machine::first("failed_variables", "").await;
        host.start_balancer();
        let program =
            format!("echo $MODE >>{}/starts; [ $MODE != bad ] && exec python3 {SERVER}", host.home.display());
        let mut install =
            host.command(&format!("install web --version v1 --env MODE=first --host {}", host.address));
        Outcome::of(install.args(["--", "sh", "-c", &program])).await.ok();
        let copy = host.path("etc/flux/variables/web.env");
        let edit = |from: &str, to: &str| {
            fs::write(&copy, fs::read_to_string(&copy).unwrap().replace(from, to)).unwrap()
        };
        let starts = host.home.join("starts");
        let start = async |host: &mut Machine| {
            fs::write(&starts, "").unwrap();
            host.start_service();
            eventually("the copy is ready", TIMEOUT, async || {
                !fs::read_to_string(&starts).unwrap().is_empty()
                    && host.ctl("services").await.out.contains("1/1")
            })
            .await;
            fs::read_to_string(&starts).unwrap()
        };
        assert_eq!(start(&mut host).await, "first\n");

        edit("first", "bad");
        assert_eq!(host.ctl("restart web --hold 0s").await.code, 7);
        host.stop_last().await;
        assert_eq!(start(&mut host).await, "first\n");
        assert!(host.log("web").contains("using the variables that have last served"));

        edit("bad", "second");
        host.ctl("restart web --hold 0s").await.ok();
        host.stop_last().await;
        assert_eq!(start(&mut host).await, "second\n");
        assert!(!host.home.join(".local/state/flux/web.variables").exists());
    });
}
