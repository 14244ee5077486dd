//! The messages, fields, enums and services that `proto` gained in commit 23f4072. These messages may gain fields.

use std::fmt::Debug;

use proto::registry::v1::{alarms_server::AlarmsServer, deploy_commands_server::DeployCommandsServer, *};

fields! {
    ClearAlarmResponse { header: Option<ResponseHeader>, found: bool }
    WatchHistory { history: String, history_lost: bool }
    ListHostsRequest { brief: bool }
    JoinHostRequest { former: Option<Host> }
    JoinHostResponse { is_narrowed: bool }
    ReportBackupRequest { rotates: bool }
    ReportBackupResponse { retired_keys: Vec<String>, host: Option<Host> }
    WatchKeysRequest { history: String }
    WatchKeysResponse { history: String }
    ListLocksResponse { delayed: Vec<DelayedLock> }
    HeldLock { waiter_names: Vec<String>, since_ms: u64 }
    DelayedLock { key: String, delay_ms: u32, waiters: u32, waiter_names: Vec<String>, since_ms: u64 }
    SettingsEntry {
        response_timeout_ms: u32, retry: String, add_prefix: Option<bool>, tcp_port: u32, tcp_tag: String
    }
    UpdateSettingsRequest {
        response_timeout_ms: Option<u32>, retry: Option<String>, add_prefix: Option<bool>, tcp_port: Option<u32>,
        tcp_tag: Option<String>
    }
    SettingsResponse { history: String }
    ListSettingsRequest { history: String }
    ListSettingsResponse { history: String, history_lost: bool }
    AbortCommandRequest { service: String, task: u64, by: String, why: String }
    AbortCommandResponse { header: Option<ResponseHeader>, task: u64, host: String }
    StartDeployRequest { ignore_lost_balancers: bool }
    FollowRequest {
        can_keep: bool, can_renew: bool, image: String, next_image: String, restarts: u32,
        digests: Option<SetupDigests>
    }
    SetupDigests { key: u32, flags: u32, variables: u32 }
    FollowerCopy { generation: u64 }
    FollowerOrders {
        keeps_copies: bool, lost_balancers: String, all_balancers_lost: bool, recorded: Option<FollowerRelease>,
        next: Option<FollowerRelease>, renews: bool, is_paused: bool, checks_first: bool, aborted_task: u64
    }
    FollowerRelease { generation: u64, image: String }
    Placement { kept: String, restarts: u32, blocks_deploys: bool, digests: Option<SetupDigests> }
    RestartServiceRequest { ignore_lost_balancers: bool, hold_ms: Option<u32> }
    ReadRowsRequest { history: String }
    ReadRowsResponse { history: String, history_lost: bool }
    TablePosition { history: String }
    ReportRequest { history: String, settings_history: String, earlier_histories: Vec<String> }
}

implement!([Default]: ClearAlarmRequest);

open_enums! {
    follower_copy::State { Kept = 5 }
    follower_task::Kind { Load = 6 }
}

service! {
    alarms_server::Alarms, AlarmsServer;
    fn clear_alarm(ClearAlarmRequest) -> ClearAlarmResponse;
}

service! {
    deploy_commands_server::DeployCommands, DeployCommandsServer;
    fn abort_command(AbortCommandRequest) -> AbortCommandResponse;
}
