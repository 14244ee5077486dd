//! The default state directory, and the permissions of the files that a balancer creates.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use crate::backend::Backend;
use crate::balancer::{Balancer, command, eventually, free_address};
use crate::client;
use crate::registry::Registry;

/// Returns a file with a fixed port, and nothing else but the registry.
fn config(registry: &Registry) -> String {
    let address = free_address();
    format!("host: {}\nport: {}\nserviceRegistryURL: {}\n", address.ip(), address.port(), registry.url())
}

async fn start(home: Option<&Path>, config: &str) -> Balancer {
    let dir = tempfile::tempdir().unwrap();
    let mut command = command(dir.path());
    command.env_remove("XDG_STATE_HOME").env_remove("HOME").envs(home.map(|home| ("HOME", home)));
    Balancer::spawn_as(command, dir, &[], config).await
}

async fn instance(lb: &Balancer) -> String {
    client::get(lb.http, "/").await.unwrap().header("x-instance")
}

/// Returns the directories in `home` whose saved state has the instance `id`.
fn directories_with(home: &Path, id: &str) -> Vec<PathBuf> {
    let all = std::fs::read_dir(home.join(".local/state/flux")).into_iter().flatten().flatten();
    let has_instance = |dir: &PathBuf| {
        std::fs::read_to_string(dir.join("endpoints-balancer.json")).is_ok_and(|text| text.contains(id))
    };
    all.map(|entry| entry.path()).filter(has_instance).collect()
}

fn mode(path: &Path) -> u32 {
    path.metadata().unwrap().permissions().mode() & 0o777
}

#[tokio::test(flavor = "multi_thread")]
async fn balancers_of_one_user_each_restart_from_their_own_state() {
    let home = tempfile::tempdir().unwrap();
    let (first, second) = (Registry::start().await, Registry::start().await);
    let backends = [Backend::start("first-1"), Backend::start("second-1")];
    first.register("first-1", &backends[0].url());
    second.register("second-1", &backends[1].url());
    let configs = [(config(&first), "first-1"), (config(&first), "first-1"), (config(&second), "second-1")];
    let mut running = Vec::new();
    for (config, _) in &configs {
        running.push(start(Some(home.path()), config).await);
    }
    let counts = || ["first-1", "second-1"].map(|id| directories_with(home.path(), id).len());
    eventually("each has saved its state", async || counts() == [2, 1]).await;
    let directory = &directories_with(home.path(), "second-1")[0];
    assert_eq!([mode(directory), mode(&directory.join("endpoints-balancer.json"))], [0o700, 0o600]);

    drop((running, first.stop().await, second.stop().await));
    for (config, id) in &configs {
        assert_eq!(instance(&start(Some(home.path()), config).await).await, *id);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn balancer_serves_without_a_usable_home() {
    let (dir, registry, backend) =
        (tempfile::tempdir().unwrap(), Registry::start().await, Backend::start("b0"));
    registry.register("b0", &backend.url());
    let (missing, blocked) = (dir.path().join("missing"), dir.path());
    // Permissions would not stop root.
    std::fs::write(blocked.join(".local"), "").unwrap();
    for home in [None, Some(missing.as_path()), Some(blocked), Some(Path::new("/proc/self"))] {
        let lb = start(home, &config(&registry)).await;
        assert_eq!(instance(&lb).await, "b0", "{home:?}");
        assert_eq!(lb.log().matches("cannot save").count(), 1, "{}", lb.log());
    }
    assert!(!missing.exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn other_users_cannot_read_the_state_or_the_access_log() {
    let (dir, registry) = (tempfile::tempdir().unwrap(), Registry::start().await);
    let (state, log) = (dir.path().join("state"), dir.path().join("access.log"));
    let _lb = Balancer::start(
        &registry,
        &["--state-dir", state.to_str().unwrap(), "--access-log", log.to_str().unwrap()],
    )
    .await;
    assert_eq!([mode(&state), mode(&log) & 0o007], [0o700, 0]);
}
