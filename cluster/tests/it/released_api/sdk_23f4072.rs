//! What `flux`, `flux::cli` and the backup format gained in commit 23f4072.

use flux::{CopyReport, CopyState, DeployOptions, Error, Placement};
use proto::backup;

use super::assert_commands_exist;

fields! {
    Placement { kept: String, restarts: u32, blocks_deploys: bool }
    CopyReport { generation: u64 }
}

// `flux` does not export the type of the digests, but a program can read their fields.
const _: fn(&Placement) -> Option<[u32; 3]> =
    |placement| placement.digests.map(|digests| [digests.key, digests.flags, digests.variables]);

const _: CopyState = CopyState::Kept;
const _: fn(DeployOptions) -> DeployOptions = DeployOptions::ignore_lost_balancers;
const _: fn(&Error) -> bool = Error::is_for_lost_balancers;
const _: () = assert!(backup::VERSION_WITH_CALLS == 6_u32);

#[tokio::test]
async fn command_line_has_its_commands() {
    assert_commands_exist("backup/reencrypt backup/rotate-key backup/use-key cluster/clear-alarm").await;
    assert_commands_exist("hosts/drain hosts/float hosts/resume kv/end-session").await;
}
