//! The `snapshot` commands, which save, inspect and restore backups in the `proto::backup` format.
//!
//! A backup is verified whole before any of it is delivered, shown or restored. It is then read again, a frame at a time.
//!
//! | Module | Job |
//! |---|---|
//! | `file`, `record`, `listing` | Reading a backup, and describing and printing its records |
//! | `index` | What a restore remembers of the backup and of the cluster |
//! | `flags`, `selection` | The flags of a restore, and the records that `--only` selects |
//! | `rules` | What a restore does with each record |
//! | `restore`, `job` | The order of a restore's steps, and their shared state |
//! | `instances`, `keys`, `rows`, `settings`, `tokens` | The steps |

mod file;
mod flags;
mod index;
mod inspect;
mod instances;
mod job;
mod keys;
mod listing;
mod record;
mod restore;
mod rows;
mod rules;
mod save;
mod selection;
mod settings;
mod supervised;
mod tally;
mod tokens;

use std::path::PathBuf;

use clap::Subcommand;
use flux_session::{CliError, Session};

pub use self::file::BackupFile;
pub use self::restore::rebuild;
pub use self::save::download;
use crate::repeat;

#[derive(Debug, Subcommand)]
#[allow(missing_docs, reason = "clap would put doc comments in the help")]
pub enum Command {
    /// Save the whole catalog at one revision to a backup file. Writes are not blocked.
    Save {
        /// Destination file, pipe, or - for standard output. A file is created only once the backup is complete and synced
        /// to disk, and only its owner can read it.
        file: PathBuf,
        /// Overwrite an existing file.
        #[arg(long)]
        force: bool,
    },
    /// Verify a backup file and list its records, without contacting a node. With -o json, also print each instance.
    Inspect {
        /// Backup file, pipe, or - for standard input.
        file: PathBuf,
    },
    /// Register the instances in a backup file, and restore its service settings, routes, other records and tokens.
    ///
    /// The catalog must be empty unless --keep, --only or --replace is given. A record that would change a running service,
    /// or publish what the cluster has closed, is skipped and named, with the flag that restores it.
    Restore(flags::Restore),
    /// Make the first reachable node in --endpoints take a Raft snapshot and purge its log.
    ///
    /// Nodes also do this automatically. To make a backup, use `snapshot save`.
    Take,
}

pub(crate) async fn run(session: &mut Session<'_>, command: &Command) -> Result<(), CliError> {
    match command {
        Command::Save { file, force } => save::run(session, file, *force).await,
        Command::Inspect { file } => inspect::run(session, file).await,
        Command::Restore(flags) => Box::pin(restore::run(session, flags)).await,
        Command::Take => {
            let answer = repeat::until_known(session, async |_| session.client.take_snapshot().await).await;
            let answer = answer.map_err(|error| CliError::call("cannot take a snapshot", error))?;
            session.print(&session.output.taken(&answer))
        }
    }
}
