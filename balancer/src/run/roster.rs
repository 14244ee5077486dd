//! Removes this balancer's dead processes from the roster, as after a crash, a power loss or an upgrade during which the
//! registry was down. Supervisors would otherwise keep old copies running for them.
//!
//! Each process locks a file with its id. A name does not prove that an entry is dead, because balancers may share one.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use flux_client::{Client, Participant, ParticipantState};
use tokio::sync::Notify;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// An entry that is connected at this many polls in a row belongs to a live balancer, whose directory was copied.
const CONNECTED_POLLS_MAX: u32 = 30;

/// The number of ended processes whose files stay, because a rollback of the registry may bring their entries back.
const REMEMBERED_MAX: usize = 4;

/// Holds this process's lock until it is dropped. It keeps looking, because the other process of an upgrade ends later.
/// `resets` is notified at each reset of the catalog.
pub(super) async fn remove_predecessors(
    dir: PathBuf,
    client: Client,
    participant: Participant,
    resets: Arc<Notify>,
) {
    let (own_dir, id) = (dir.clone(), participant.id().to_owned());
    let Ok(lock) = spawn_blocking(move || record(&own_dir, &id)).await else { return };
    if let Err(error) = &lock {
        warn!(%error, "cannot record the roster id in stateDir; after a crash, it stays listed as lost");
    }
    // Until then, the old entry stands for this process, which may be serving the same cached catalog.
    participant.joined().await;
    drop(participant);
    let mut handled = BTreeSet::new();
    loop {
        let dir = dir.clone();
        let ended = spawn_blocking(move || unlocked(&dir)).await.unwrap_or_default();
        for (age, (path, id)) in ended.into_iter().enumerate() {
            let is_dead = !handled.insert(id.clone()) || remove_once_silent(&client, &id).await;
            if !is_dead || age >= REMEMBERED_MAX {
                let _ = spawn_blocking(move || fs::remove_file(path)).await;
            }
        }
        if timeout(POLL_INTERVAL, resets.notified()).await.is_ok() {
            handled.clear();
        }
    }
}

fn record(dir: &Path, id: &str) -> io::Result<File> {
    fs::create_dir_all(dir)?;
    let mut file = File::create_new(dir.join(format!("{:016x}", fastrand::u64(..))))?;
    file.lock()?;
    file.write_all(id.as_bytes())?;
    file.sync_all()?;
    Ok(file)
}

/// Returns the files and ids of the processes that have ended, newest first. An empty file belongs to one that is about
/// to lock it.
fn unlocked(dir: &Path) -> Vec<(PathBuf, String)> {
    let read = |entry: fs::DirEntry| {
        let file = File::open(entry.path()).ok()?;
        file.try_lock().ok()?;
        Some((entry.path(), io::read_to_string(file).ok().filter(|id| !id.is_empty())?))
    };
    let mut ended: Vec<_> = fs::read_dir(dir).into_iter().flatten().flatten().filter_map(read).collect();
    ended.sort_by_cached_key(|(path, _)| {
        std::cmp::Reverse(fs::metadata(path).and_then(|it| it.modified()).ok())
    });
    ended
}

/// Returns false if the entry stays connected.
async fn remove_once_silent(client: &Client, id: &str) -> bool {
    let mut connected_polls = 0;
    while connected_polls < CONNECTED_POLLS_MAX {
        match client.participants().await.map(|roster| roster.value.into_iter().find(|entry| entry.id == id))
        {
            Ok(None) => return true,
            Ok(Some(entry)) if entry.state == ParticipantState::Connected => connected_polls += 1,
            Ok(Some(_)) => match client.remove_participant(id).await {
                Ok(_) => {
                    info!(id, "removed a dead process of this balancer from the roster");
                    return true;
                }
                Err(error) if error.is_denial() => {
                    warn!(id, %error, "cannot remove a dead process of this balancer from the roster");
                    return true;
                }
                Err(_) => {}
            },
            Err(_) => connected_polls = 0,
        }
        sleep(POLL_INTERVAL).await;
    }
    false
}
