//! Removes this balancer's dead processes from the roster, as after a crash or a power loss.
//!
//! Each process locks a file with its id. A name does not prove that an entry is dead, because balancers may share one.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use flux_client::{Client, Participant, ParticipantState};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The registry forgets a lost balancer after this time anyway.
const WAIT_MAX: Duration = Duration::from_secs(3_600);

/// Holds this process's lock until it is dropped.
pub(super) async fn remove_predecessors(dir: PathBuf, client: Client, participant: Participant) {
    participant.joined().await;
    let id = participant.id().to_owned();
    drop(participant);
    let found = spawn_blocking(move || (unlocked(&dir), record(&dir, &id))).await;
    let Ok((dead, lock)) = found else { return };
    if let Err(error) = &lock {
        warn!(%error, "cannot record the roster id in stateDir; after a crash, it stays listed as lost");
    }
    for (path, id) in dead {
        let _ = timeout(WAIT_MAX, remove_once_lost(&client, &id)).await;
        // A file that stays is handled at the next start.
        let _ = spawn_blocking(move || fs::remove_file(path)).await;
    }
    std::future::pending::<()>().await;
}

fn record(dir: &Path, id: &str) -> io::Result<File> {
    fs::create_dir_all(dir)?;
    let mut file = File::create_new(dir.join(format!("{:016x}", fastrand::u64(..))))?;
    file.lock()?;
    file.write_all(id.as_bytes())?;
    file.sync_all()?;
    Ok(file)
}

/// Returns the files and ids of the processes that have ended.
fn unlocked(dir: &Path) -> Vec<(PathBuf, String)> {
    let read = |entry: fs::DirEntry| {
        let file = File::open(entry.path()).ok()?;
        file.try_lock().ok()?;
        Some((entry.path(), io::read_to_string(file).ok()?))
    };
    fs::read_dir(dir).into_iter().flatten().flatten().filter_map(read).collect()
}

/// Barriers already ignore a lost entry, so removing it is safe even if the directory is a copy of a live balancer's.
async fn remove_once_lost(client: &Client, id: &str) {
    loop {
        if let Ok(roster) = client.participants().await {
            let Some(entry) = roster.value.iter().find(|entry| entry.id == id) else { return };
            if entry.state == ParticipantState::Lost {
                match client.remove_participant(id).await {
                    Ok(_) => info!(id, "removed a dead process of this balancer from the roster"),
                    Err(error) if error.is_denial() => return,
                    Err(_) => {}
                }
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}
