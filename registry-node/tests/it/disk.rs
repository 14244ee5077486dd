//! Full and failing disks, using a small ext4 file system on a loop device.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::sys::statvfs::statvfs;
use nix::unistd::Uid;
use proto::registry::v1 as pb;
use proto::registry::v1::registry_client::RegistryClient;
use serde_json::json;
use tempfile::TempDir;
use tonic_types::StatusExt;

use super::node::{Cluster, Node, TEST_TIMEOUT, until};
use super::wire::{call, try_call, try_call_within};

const MIB: u64 = 1 << 20;
/// Prefix of these tests' temporary directories. It lets a run unmount what a killed run left behind.
const PREFIX: &str = "registry-disk-";
/// Enough 12 KiB writes to fill a test's free space several times.
const WRITES_MAX: usize = 4_000;

/// A small ext4 file system that is unmounted on drop.
struct Disk {
    mount: PathBuf,
    /// Mount points, in the order in which to unmount them.
    mounted: Vec<PathBuf>,
    _dir: TempDir,
}

impl Disk {
    /// Prints a notice and returns `None` without root. In CI it panics instead.
    fn new(mib: u64) -> Option<Self> {
        Self::make(mib, None)
    }

    /// Like [`Disk::new`], on a backing store of `backing_mib`. Writes fail with EIO once that is full.
    fn thin(mib: u64, backing_mib: u64) -> Option<Self> {
        Self::make(mib, Some(backing_mib))
    }

    fn make(mib: u64, backing_mib: Option<u64>) -> Option<Self> {
        unmount_leftovers();
        if !Uid::effective().is_root() {
            assert!(std::env::var_os("CI").is_none(), "mounting a loop device needs root");
            eprintln!("skipped: mounting a loop device needs root");
            return None;
        }
        let dir = tempfile::Builder::new().prefix(&format!("{PREFIX}{}-", std::process::id())).tempdir();
        let dir = dir.expect("a temporary directory");
        let (backing, mount) = (dir.path().join("backing"), dir.path().join("mount"));
        fs::create_dir(&backing).expect("a directory");
        fs::create_dir(&mount).expect("a directory");
        let mut disk = Self { mount, mounted: Vec::new(), _dir: dir };
        if let Some(backing_mib) = backing_mib {
            let size = format!("size={backing_mib}m");
            tool("mount", &["-t", "tmpfs", "-o", &size, "tmpfs", path(&backing)]);
            disk.mounted.push(backing.clone());
        }
        let image = backing.join("image");
        File::create(&image).and_then(|file| file.set_len(mib * MIB)).expect("an image");
        tool("mkfs.ext4", &["-q", "-F", "-m", "0", path(&image)]);
        disk.mount_image();
        Some(disk)
    }

    fn image(&self) -> PathBuf {
        self.mount.with_file_name("backing").join("image")
    }

    fn mount_image(&mut self) {
        tool("mount", &["-o", "loop", path(&self.image()), path(&self.mount)]);
        self.mounted.insert(0, self.mount.clone());
    }

    /// Enlarges the backing store and remounts the file system, so that only data on the device remains.
    fn repair(&mut self, backing_mib: u64) {
        tool("umount", &[path(&self.mounted.remove(0))]);
        // This also unmounts the copies in mount namespaces that other tests have created meanwhile.
        fs::remove_dir(&self.mount).and_then(|()| fs::create_dir(&self.mount)).expect("an empty directory");
        let backing = self.mount.with_file_name("backing");
        tool("mount", &["-o", &format!("remount,size={backing_mib}m"), path(&backing)]);
        self.mount_image();
    }

    fn free(&self) -> u64 {
        let disk = statvfs(&self.mount).expect("the disk should be mounted");
        disk.blocks_available() * disk.fragment_size()
    }

    /// Grows a filler file until `free` bytes are left or the disk is full.
    fn fill(&self, free: u64) {
        let mut file = File::options()
            .create(true)
            .append(true)
            .open(self.filler())
            .expect("the filler file should open");
        let mut block = vec![1; MIB as usize];
        while self.free() > free && !block.is_empty() {
            block.truncate((self.free() - free).min(MIB) as usize);
            if file.write_all(&block).is_err() {
                block.truncate(block.len() / 2);
            }
            let _ = file.sync_all(); // unflushed data does not count as used yet
        }
    }

    fn empty(&self) {
        fs::remove_file(self.filler()).expect("the filler file should exist");
    }

    fn filler(&self) -> PathBuf {
        self.mount.join("filler")
    }

    fn ballast(&self) -> PathBuf {
        self.mount.join("node-1/ballast")
    }

    async fn wait_for_ballast(&self, bytes: u64) {
        let is_allocated = async || fs::metadata(self.ballast()).is_ok_and(|m| m.blocks() * 512 >= bytes);
        until(&format!("the ballast has {bytes} bytes"), is_allocated).await;
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        for mount in &self.mounted {
            unmount(mount);
        }
    }
}

fn unmount(mount: &Path) {
    let plain = Command::new("umount").arg(mount).output();
    if !plain.is_ok_and(|out| out.status.success()) {
        let _ = Command::new("umount").arg("-l").arg(mount).output(); // a process of a failed test may still use it
    }
}

/// Unmounts the file systems of test processes that no longer exist.
fn unmount_leftovers() {
    let mounts = fs::read_to_string("/proc/mounts").unwrap_or_default();
    for mount in mounts.lines().rev().filter_map(|line| line.split(' ').nth(1)) {
        let owner =
            mount.split('/').find_map(|part| part.strip_prefix(PREFIX)?.split('-').next()?.parse().ok());
        let Some(owner): Option<u32> = owner else { continue };
        if !Path::new("/proc").join(owner.to_string()).exists() {
            unmount(Path::new(mount));
        }
    }
}

fn tool(name: &str, args: &[&str]) {
    let out = Command::new(name).args(args).output().unwrap_or_else(|e| panic!("{name} is needed: {e}"));
    assert!(out.status.success(), "{name} {args:?}: {}", String::from_utf8_lossy(&out.stderr));
}

fn path(path: &Path) -> &str {
    path.to_str().expect("test paths are UTF-8")
}

/// Registers an instance of about 12 KiB that outlives the test. Returns the HTTP status, or `None` without a response.
async fn register(node: &Node, id: usize) -> Option<u16> {
    let body = json!({
        "service": "web", "url": "http://127.0.0.1:1", "ttlMs": 3_600_000, "metadata": { "fill": "x".repeat(12_000) },
    });
    let reply = try_call("PUT", &format!("{}/v1/instances/i{id}", node.rest), &body.to_string()).await;
    reply.ok().map(|reply| reply.status)
}

async fn listed(node: &Node) -> BTreeSet<String> {
    // The list has over 20 MB, which takes a busy machine longer than an ordinary call.
    let (timeout, url) = (TEST_TIMEOUT, format!("{}/v1/services/web", node.rest));
    let list = try_call_within(timeout, "GET", &url, "").await.expect("a response");
    assert_eq!(list.status, 200, "{}", list.json());
    let list = list.json();
    let instances = list["instances"].as_array().cloned().unwrap_or_default();
    let whole =
        |one: &serde_json::Value| one["metadata"]["fill"].as_str().is_some_and(|fill| fill.len() == 12_000);
    assert!(instances.iter().all(whole), "a record differs from what was registered");
    instances.iter().map(|one| one["id"].as_str().expect("an id").to_owned()).collect()
}

/// Registers instances until one fails, and returns its status. Adds the successful ones to `acknowledged`.
async fn register_until_refused(node: &Node, acknowledged: &mut BTreeSet<String>) -> Option<u16> {
    for _ in 0..WRITES_MAX {
        let id = acknowledged.len();
        match register(node, id).await {
            Some(201) => acknowledged.insert(format!("i{id}")),
            other => return other,
        };
    }
    panic!("{WRITES_MAX} writes did not fill the disk");
}

/// Retries a registration until the disk has free space again.
async fn register_when_space_is_free(node: &Node, id: usize) {
    until("writes are accepted again", async || register(node, id).await == Some(201)).await;
}

/// Below the free space threshold, writes fail with a clear error while reads and heartbeats continue. The node
/// restarts repeatedly on a completely full disk, and accepts writes once space is freed. No acknowledged write is
/// lost.
async fn full_disk_refuses_writes_and_loses_nothing(store: &str) {
    let Some(disk) = Disk::new(144) else { return };
    let flags = ["--log-store", store, "--disk-free-min-mib", "32", "--ballast-mib", "16"];
    let mut cluster = Cluster::start_on(Some(&disk.mount), 1, &flags).await;
    disk.wait_for_ballast(16 * MIB).await;
    disk.fill(36 * MIB);
    let mut acknowledged = BTreeSet::new();
    assert_eq!(register_until_refused(&cluster.nodes[0], &mut acknowledged).await, Some(507));
    assert!(disk.free() > 24 * MIB, "refused with {} bytes left", disk.free());

    let rest = cluster.nodes[0].rest.clone();
    let body = json!({ "service": "web", "url": "http://127.0.0.1:1" }).to_string();
    let refused = call("PUT", &format!("{rest}/v1/instances/more"), &body).await;
    let problem = refused.json();
    assert_eq!((refused.status, problem["code"].as_str()), (507, Some("DISK_FULL")), "{problem}");
    assert_eq!((&problem["retryable"], &problem["had_no_effect"]), (&json!(true), &json!(true)), "{problem}");
    let detail = problem["detail"].as_str().expect("a detail");
    for word in [path(&disk.mount), "MiB are free", "32 MiB", "Free space"] {
        assert!(detail.contains(word), "{word:?} is not in {detail:?}");
    }
    assert_eq!(refused.header("retry-after"), "1");
    let mut client = RegistryClient::connect(cluster.nodes[0].grpc.clone())
        .await
        .expect("the node should accept the connection");
    let instance = pb::Instance {
        id: "more".into(),
        service: "web".into(),
        url: "http://127.0.0.1:1".into(),
        ..Default::default()
    };
    let request = pb::RegisterRequest { instance: Some(instance), ..Default::default() };
    let status = client.register(request).await.expect_err("refused");
    assert_eq!(status.code(), tonic::Code::ResourceExhausted, "{status:?}");
    assert_eq!(status.get_details_error_info().map(|info| info.reason).as_deref(), Some("DISK_FULL"));

    assert_eq!(call("GET", &format!("{rest}/readyz"), "").await.status, 200);
    let checks = call("GET", &format!("{rest}/readyz?verbose"), "").await;
    assert!(String::from_utf8_lossy(&checks.body).contains("[-]disk failed"), "{checks:?}");
    let metrics = call("GET", &format!("{rest}/metrics"), "").await;
    assert!(String::from_utf8_lossy(&metrics.body).contains("\nregistry_disk_full 1\n"));
    assert_eq!(call("POST", &format!("{rest}/v1/instances/i0/heartbeat"), "{}").await.status, 200);
    assert_eq!(listed(&cluster.nodes[0]).await, acknowledged);

    disk.fill(0);
    for start in 1..=3 {
        cluster.nodes[0].kill();
        cluster.nodes[0].spawn();
        cluster.wait_ready().await;
        assert!(!disk.ballast().exists(), "start {start} should have deleted the ballast");
        assert_eq!(listed(&cluster.nodes[0]).await, acknowledged, "start {start}");
        assert_eq!(register(&cluster.nodes[0], usize::MAX).await, Some(507), "start {start}");
    }
    disk.empty();
    register_when_space_is_free(&cluster.nodes[0], acknowledged.len()).await;
    acknowledged.insert(format!("i{}", acknowledged.len()));
    disk.wait_for_ballast(16 * MIB).await;
    assert_eq!(listed(&cluster.nodes[0]).await, acknowledged);
    assert!(
        String::from_utf8_lossy(&call("GET", &format!("{rest}/metrics"), "").await.body)
            .contains("\nregistry_disk_full 0\n")
    );
}

/// When the log fills the disk, the node compacts it long before the entry count would trigger a snapshot.
async fn log_is_compacted_when_it_fills_the_disk(store: &str) {
    let Some(disk) = Disk::new(144) else { return };
    let flags =
        ["--log-store", store, "--disk-free-min-mib", "32", "--ballast-mib", "16", "--log-keep", "10"];
    let cluster = Cluster::start_on(Some(&disk.mount), 1, &flags).await;
    disk.wait_for_ballast(16 * MIB).await;
    disk.fill(54 * MIB);
    // Always write the same instance, so that the catalog stays small.
    let (mut writes, mut status) = (0, Some(201));
    while status == Some(201) {
        writes += 1;
        assert!(writes < WRITES_MAX, "{writes} writes did not fill the disk");
        status = register(&cluster.nodes[0], 0).await;
    }
    assert_eq!(status, Some(507), "{}", cluster.nodes[0].log());
    register_when_space_is_free(&cluster.nodes[0], 0).await;
}

/// A follower with a full disk stops appending entries. The other nodes continue, and it catches up once it has space.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_with_a_full_disk_waits_and_catches_up() {
    // The maximum value. A follower uses half of it as its threshold, so the test's disk counts as full.
    const HUGE_THRESHOLD: &str = "--disk-free-min-mib=1048576";
    let mut cluster = Cluster::start(3, &[]).await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    // A follower that lacks an entry could not become ready.
    cluster.nodes[follower].until_idle().await;
    cluster.nodes[follower].restart_with(&[HUGE_THRESHOLD]).await;
    let mut acknowledged = BTreeSet::new();
    for id in 0..20 {
        assert_eq!(register(&cluster.nodes[leader], id).await, Some(201), "{}", cluster.nodes[leader].log());
        acknowledged.insert(format!("i{id}"));
    }
    let stale = format!("{}/v1/services/web?consistency=stale", cluster.nodes[follower].rest);
    let held = async || {
        let list = call("GET", &stale, "").await.json();
        list["instances"].as_array().map_or(0, Vec::len)
    };
    assert_eq!(held().await, 0, "the follower appended entries on a full disk");
    let metrics = call("GET", &format!("{}/metrics", cluster.nodes[follower].rest), "").await;
    assert!(String::from_utf8_lossy(&metrics.body).contains("\nregistry_disk_full 1\n"));
    cluster.nodes[follower].restart_with(&["--disk-free-min-mib=64"]).await;
    assert_eq!(listed(&cluster.nodes[follower]).await, acknowledged);
}

/// Without a threshold, writes fail with ENOSPC. The node exits without acknowledging an unwritten entry, and deletes
/// the ballast to restart.
async fn node_exits_when_a_write_runs_out_of_space(store: &str) {
    let Some(disk) = Disk::new(80) else { return };
    let flags = ["--log-store", store, "--disk-free-min-mib", "0", "--ballast-mib", "16"];
    let mut cluster = Cluster::start_on(Some(&disk.mount), 1, &flags).await;
    disk.wait_for_ballast(16 * MIB).await;
    disk.fill(4 * MIB);
    let mut acknowledged = BTreeSet::new();
    let answer = register_until_refused(&cluster.nodes[0], &mut acknowledged).await;
    assert!(answer.is_none_or(|status| status >= 500), "{answer:?}");
    assert_eq!(cluster.nodes[0].exit_code().await, Some(74), "{}", cluster.nodes[0].log());
    assert!(cluster.nodes[0].log().contains("failed to write to the store"), "{}", cluster.nodes[0].log());
    disk.fill(0);
    cluster.nodes[0].spawn();
    cluster.wait_ready().await;
    assert!(!disk.ballast().exists(), "the restart should have deleted the ballast");
    let found = listed(&cluster.nodes[0]).await;
    assert!(
        found.is_superset(&acknowledged),
        "lost: {:?}",
        acknowledged.difference(&found).collect::<Vec<_>>()
    );
    // The write that was in flight may be durable too, but no other.
    assert!(found.len() <= acknowledged.len() + 1, "{} of {}", found.len(), acknowledged.len());
}

/// The node exits at the first I/O error, and every acknowledged write is on the device.
async fn node_exits_on_a_disk_io_error(store: &str) {
    let Some(mut disk) = Disk::thin(256, 24) else { return };
    let mut cluster =
        Cluster::start_on(Some(&disk.mount), 1, &["--log-store", store, "--ballast-mib", "0"]).await;
    let mut acknowledged = BTreeSet::new();
    let answer = register_until_refused(&cluster.nodes[0], &mut acknowledged).await;
    assert!(answer.is_none_or(|status| status >= 500), "{answer:?}");
    assert_eq!(cluster.nodes[0].exit_code().await, Some(74), "{}", cluster.nodes[0].log());
    assert!(cluster.nodes[0].log().contains("failed to write to the store"), "{}", cluster.nodes[0].log());
    assert!(!acknowledged.is_empty(), "the disk failed before the first write");
    disk.repair(200);
    cluster.nodes[0].spawn();
    cluster.wait_ready().await;
    let found = listed(&cluster.nodes[0]).await;
    assert!(
        found.is_superset(&acknowledged),
        "lost: {:?}",
        acknowledged.difference(&found).collect::<Vec<_>>()
    );
    assert!(found.len() <= acknowledged.len() + 1, "{} of {}", found.len(), acknowledged.len());
}

/// Runs each function as two tests, one for each log store.
macro_rules! on_both_stores {
    ($($test:ident),* $(,)?) => {$(
        mod $test {
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn sled() {
                super::$test("sled").await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn journal() {
                super::$test("journal").await;
            }
        }
    )*};
}

on_both_stores!(
    full_disk_refuses_writes_and_loses_nothing,
    log_is_compacted_when_it_fills_the_disk,
    node_exits_when_a_write_runs_out_of_space,
    node_exits_on_a_disk_io_error,
);
