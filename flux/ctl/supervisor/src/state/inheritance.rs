//! What a supervisor passes to the program that replaces it, as JSON. The two are of different releases, so fields may only
//! be added, with a default. Each descriptor stays open across the `exec`, and then belongs to the first that takes it.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::os::fd::RawFd;

use flux_records::ReleaseId;
use flux_session::CliError;
use serde::{Deserialize, Serialize};

use crate::settings::launch::SavedLaunch;
use crate::settings::variables::References;
use crate::state::slot::Saved;

type Variables = BTreeMap<String, String>;

#[derive(Serialize, Deserialize)]
pub(crate) struct Inheritance {
    pub process: Process,
    /// The connection of the client that waits for the outcome.
    pub reply: Option<RawFd>,
    /// The name and the id under which the supervisor reports.
    pub host: String,
    #[serde(rename = "follower")]
    pub supervisor_id: String,
    pub assignment: Option<Assignment>,
    pub launch: SavedLaunch,
    pub slots: Vec<Saved>,
    pub releases: Vec<Release>,
    pub output: Output,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Process {
    /// The number of handovers so far.
    pub generation: u32,
    /// The abstract socket for `registryctl reload`.
    pub socket: Option<RawFd>,
    pub is_under_nohup: bool,
}

/// An assignment outside a deploy.
#[derive(Serialize, Deserialize)]
pub(crate) struct Assignment {
    pub version: String,
    pub revision: u64,
    pub has_orders: bool,
    pub standby: Option<String>,
    #[serde(default)]
    pub recorded: ReleaseId,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Release {
    /// Otherwise it is on standby.
    pub is_wanted: bool,
    pub version: String,
    pub launch: SavedLaunch,
    pub variables: Variables,
    #[serde(default)]
    pub references: References,
    pub engine_variables: Vec<(String, String)>,
    pub image: Option<Image>,
    #[serde(default)]
    pub digests: Option<flux_records::Digests>,
    pub copies: Vec<SavedCopy>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Image {
    pub id: String,
    #[serde(default)]
    pub digest: Option<String>,
    pub has_unlimited_log: bool,
    #[serde(default)]
    pub is_podman: bool,
    pub volume_targets: Vec<String>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct SavedCopy {
    pub name: String,
    pub slot: u32,
    /// The protobuf message of the instance as its flags describe it, with its `reg_rev`. A worker has none.
    pub record: Option<Vec<u8>>,
    pub child: Child,
    pub container: Option<Container>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Child {
    pub pid: i32,
    pub mark: String,
    /// The guard's process id and standard input.
    pub guard: Option<(i32, RawFd)>,
    pub pipes: Option<Pipes>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Container {
    pub name: String,
    pub id: Option<String>,
    pub claim: RawFd,
    pub variables_file: Option<OsString>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Pipes {
    /// The key in [`Output::tails`].
    pub tail: u64,
    /// Standard output and standard error.
    pub readers: [Option<RawFd>; 2],
}

/// What `registryctl logs` shows.
#[derive(Serialize, Deserialize)]
pub(crate) struct Output {
    pub source: u64,
    pub end: u64,
    pub tails: BTreeMap<u64, Tail>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Tail {
    pub name: String,
    pub version: String,
    pub secrets: BTreeSet<String>,
    /// The position, the time in milliseconds and the Base64 of each chunk.
    pub chunks: Vec<(u64, u64, String)>,
    pub open: [Vec<u8>; 2],
    pub written_ms: u64,
}

impl Inheritance {
    pub fn copies(&self) -> impl Iterator<Item = &SavedCopy> {
        self.releases.iter().flat_map(|release| &release.copies)
    }

    pub fn descriptors(&self) -> Vec<RawFd> {
        let mut all = vec![self.process.socket, self.reply];
        for SavedCopy { child, container, .. } in self.copies() {
            all.extend([child.guard.map(|it| it.1), container.as_ref().map(|it| it.claim)]);
            all.extend(child.pipes.iter().flat_map(|it| it.readers));
        }
        all.into_iter().flatten().collect()
    }
}

pub(crate) fn failed(error: std::io::Error) -> CliError {
    CliError::Other(format!("cannot take over from the previous supervisor: {error}"))
}
