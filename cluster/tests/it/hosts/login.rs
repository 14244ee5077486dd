//! The contexts of `login`.

use std::{fs, os::unix::fs::PermissionsExt};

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
