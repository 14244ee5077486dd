//! The messages, fields, enums and services that `proto` gained in commit 789f6c7. These messages may gain fields.

use std::fmt::Debug;

use proto::registry::v1::{
    backups_server::BackupsServer, keys_server::KeysServer, locks_server::LocksServer,
    logs_server::LogsServer, placements_server::PlacementsServer, *,
};

fields! {
    Host { invited_by: Option<String> }
    CreateInvitationRequest { made_on: Option<String> }
    RemoveHostRequest { keep_invitations: bool }
    RemoveHostResponse { revoked_invitations: Vec<String> }
    AddServiceTokenRequest { grants: Vec<String> }
    AddServiceTokenResponse { grants: Vec<String> }
    JoinHostResponse { replaced: Vec<Host>, consul_port: u32, run_checks: bool }
    HostSeed { backup_public_key: String }
    ReportBackupRequest { public_key: String, succeeded: Option<bool> }
    ReportBackupResponse { header: Option<ResponseHeader>, public_key: String }
    KeyEntry {
        key: String, value: Vec<u8>, flags: u64, create_rev: u64, mod_rev: u64, session: String, fence: u64,
        value_bytes: u32
    }
    GetKeyRequest { key: String, consistency: i32 }
    GetKeyResponse { header: Option<ResponseHeader>, revision: u64, entry: Option<KeyEntry> }
    ListKeysRequest { prefix: String, consistency: i32, keys_only: bool, page_size: u32, page_token: String }
    ListKeysResponse {
        header: Option<ResponseHeader>, revision: u64, entries: Vec<KeyEntry>, next_page_token: String,
        store_bytes: u64, store_bytes_max: u64
    }
    PutKeyRequest {
        key: String, value: Vec<u8>, flags: u64, expected_revision: Option<u64>, by: String, why: String,
        client: String, seq: u64
    }
    PutKeyResponse { header: Option<ResponseHeader>, revision: u64, mod_rev: u64 }
    DeleteKeyRequest {
        key: String, prefix: String, all: bool, expected_revision: Option<u64>, by: String, why: String,
        client: String, seq: u64
    }
    DeleteKeyResponse { header: Option<ResponseHeader>, revision: u64, deleted: u64 }
    KeyOperation {
        action: String, key: String, value: Vec<u8>, flags: u64, expected_revision: Option<u64>, fence: u64
    }
    TransactRequest { operations: Vec<KeyOperation>, by: String, why: String, client: String, seq: u64 }
    TransactResponse {
        header: Option<ResponseHeader>, revision: u64, succeeded: bool, results: Vec<KeyOperationResult>,
        failures: Vec<KeyOperationFailure>
    }
    KeyOperationResult { entries: Vec<KeyEntry>, mod_rev: u64, deleted: u64 }
    KeyOperationFailure { index: u32, message: String, current_revision: u64 }
    BatchKeysRequest { gets: Vec<GetKeyRequest>, puts: Vec<PutKeyRequest> }
    BatchKeysResponse { header: Option<ResponseHeader>, gets: Vec<BatchKeysResult>, puts: Vec<BatchKeysResult> }
    BatchKeysResult {
        error: Option<CallError>, revision: u64, entry: Option<KeyEntry>, mod_rev: u64, omitted: bool
    }
    WatchKeysRequest { key: String, prefix: String, after_revision: u64, cluster_id: String, wait_ms: u32 }
    WatchKeysResponse { header: Option<ResponseHeader>, revision: u64, changes: Vec<KeyChange>, compacted: bool }
    KeyChange { revision: u64, key: String, entry: Option<KeyEntry> }
    SessionInfo {
        id: String, name: String, host: String, owner: String, ttl_ms: u32, lock_delay_ms: u32, consul: bool,
        create_rev: u64
    }
    CreateSessionRequest {
        name: String, host: String, ttl_ms: u32, lock_delay_ms: u32, keep_keys: bool, by: String, why: String,
        client: String, seq: u64
    }
    CreateSessionResponse { header: Option<ResponseHeader>, session: Option<SessionInfo> }
    RenewSessionRequest { id: String }
    RenewSessionResponse { header: Option<ResponseHeader>, ttl_ms: u32 }
    EndSessionRequest { id: String, stopped: bool, by: String, why: String, delay_ms: u32 }
    EndSessionResponse { header: Option<ResponseHeader>, found: bool }
    ListSessionsRequest { page_token: String }
    ListSessionsResponse { header: Option<ResponseHeader>, sessions: Vec<SessionInfo>, next_page_token: String }
    AcquireLockRequest { key: String, session: String, value: Vec<u8>, wait_ms: u32, by: String, why: String }
    AcquireLockResponse {
        header: Option<ResponseHeader>, acquired: bool, fence: u64, reason: String, holder: Option<SessionInfo>
    }
    ReleaseLockRequest { key: String, session: String, by: String, why: String, client: String, seq: u64 }
    ReleaseLockResponse { header: Option<ResponseHeader>, found: bool }
    ListLocksRequest { prefix: String, page_token: String }
    ListLocksResponse {
        header: Option<ResponseHeader>, locks: Vec<HeldLock>, next_page_token: String, recovery_wait_ms: u32
    }
    HeldLock { key: String, fence: u64, holder: Option<SessionInfo>, waiters: u32 }
    EndLockWaitRequest { by: String, why: String, key: String }
    EndLockWaitResponse { header: Option<ResponseHeader>, found: bool }
    ListLogSourcesRequest { service: String }
    ListLogSourcesResponse { header: Option<ResponseHeader>, sources: Vec<LogSource> }
    LogSource { id: String, host: String }
    ReadLogsRequest { service: String, id: String, position: u64 }
    ReadLogsResponse { header: Option<ResponseHeader>, page: Option<LogPage> }
    LogPage { entries: Vec<LogEntry>, next: u64, end: u64 }
    LogEntry {
        position: u64, at_ms: u64, copy: String, version: String, text: String, lost_bytes: u64, unfinished: bool
    }
    ServeLogsRequest {
        service: String, id: String, host: String, query_id: u64, page: Option<LogPage>, wait_ms: u32
    }
    ServeLogsResponse { header: Option<ResponseHeader>, query_id: u64, position: u64, bytes_max: u32 }
    SettingsEntry { standby_version: String, internal: bool, max_requests: u32 }
    DeployRouting { allow_status_change: bool, stop_first: bool }
    UpdateSettingsRequest { internal: Option<bool>, max_requests: Option<u32> }
    StartDeployRequest {
        checks: Vec<String>, no_checks: bool, allow_status_change: bool, standby_ms: u32, stop_first: bool,
        queued_ms: Option<u32>
    }
    DeployResponse { queued_behind: String }
    ServiceDeploys { standby_version: String }
    Deploy {
        checks: Vec<String>, no_checks: bool, allow_status_change: bool, standby_ms: u32, stop_first: bool,
        restart: bool, unchanged: bool, workers: bool, output: String, output_host: String
    }
    FollowRequest {
        profile: Option<FollowerProfile>, gave_up: bool, has_started: bool, task: Option<FollowerTaskReport>,
        wants_pause: bool, notes: Vec<String>, output: String
    }
    FollowerProfile {
        version: String, copies: u32, fixed: bool, installed: bool, worker: bool, image: bool, before_deploy: bool,
        stop_first: bool
    }
    FollowerTaskReport { id: u64, state: i32, detail: String }
    FollowerCopy { others: u32 }
    FollowResponse { orders: Option<FollowerOrders> }
    FollowerOrders {
        task: Option<FollowerTask>, delays_start: bool, stops_old: bool, may_stop: bool, is_rollback: bool,
        standby: String, checks: Vec<String>, no_checks: bool, allow_status_change: bool, reverts: u64
    }
    FollowerTask { id: u64, kind: i32, version: String }
    ListPlacementsRequest { service: String, after: String }
    ListPlacementsResponse { header: Option<ResponseHeader>, placements: Vec<Placement>, next: String }
    Placement {
        service: String, host: String, installed: bool, worker: bool, version: String, copies: u32, ready: u32,
        problem: String, unreported: bool
    }
    RemovePlacementRequest { service: String, host: String, by: String, why: String }
    RemovePlacementResponse { header: Option<ResponseHeader>, found: bool }
    RestartServiceRequest {
        service: String, checks: Vec<String>, no_checks: bool, allow_status_change: bool,
        start_timeout_ms: Option<u32>, queued_ms: Option<u32>, request_id: String, by: String, why: String
    }
    ListUnservedRoutesResponse { header: Option<ResponseHeader>, services: Vec<UnservedRoutes> }
    UnservedRoutes { service: String, count: u32, problem: String }
    SetRoutesRequest { allow_public: bool, add_removed: bool }
    SetRoutesResponse { skipped: Vec<String> }
    TrafficSample { observations: Option<TrafficObservations> }
    TrafficObservations {
        safe: Option<ObservedResponses>, other: Option<ObservedResponses>, served: u32, lost: u32, unserved: u32,
        missing_images: u32, cut: u32
    }
    ObservedResponses { succeeded: u32, redirected: u32, refused: u32, silent: u32, timed_out: u32 }
    ReadRowsRequest { with_deleted: bool }
}

implement!([Default]: ListUnservedRoutesRequest);

open_enums! {
    follower_task_report::State { Unspecified = 0, Running = 1, Done = 2, Unchanged = 3, Failed = 4 }
    follower_task::Kind {
        Unspecified = 0, BeforeDeploy = 1, Prepare = 2, Restart = 3, Refresh = 4, RefreshFirst = 5
    }
}

service! {
    backups_server::Backups, BackupsServer;
    fn report_backup(ReportBackupRequest) -> ReportBackupResponse;
}

service! {
    keys_server::Keys, KeysServer;
    fn get_key(GetKeyRequest) -> GetKeyResponse;
    fn list_keys(ListKeysRequest) -> ListKeysResponse;
    fn put_key(PutKeyRequest) -> PutKeyResponse;
    fn delete_key(DeleteKeyRequest) -> DeleteKeyResponse;
    fn transact(TransactRequest) -> TransactResponse;
    fn batch_keys(BatchKeysRequest) -> BatchKeysResponse;
    fn watch_keys(WatchKeysRequest) -> WatchKeysResponse;
}

service! {
    locks_server::Locks, LocksServer;
    fn create_session(CreateSessionRequest) -> CreateSessionResponse;
    fn renew_session(RenewSessionRequest) -> RenewSessionResponse;
    fn end_session(EndSessionRequest) -> EndSessionResponse;
    fn list_sessions(ListSessionsRequest) -> ListSessionsResponse;
    fn acquire_lock(AcquireLockRequest) -> AcquireLockResponse;
    fn release_lock(ReleaseLockRequest) -> ReleaseLockResponse;
    fn list_locks(ListLocksRequest) -> ListLocksResponse;
    fn end_lock_wait(EndLockWaitRequest) -> EndLockWaitResponse;
}

service! {
    logs_server::Logs, LogsServer;
    fn list_log_sources(ListLogSourcesRequest) -> ListLogSourcesResponse;
    fn read_logs(ReadLogsRequest) -> ReadLogsResponse;
    fn serve_logs(ServeLogsRequest) -> ServeLogsResponse;
}

service! {
    placements_server::Placements, PlacementsServer;
    fn list_placements(ListPlacementsRequest) -> ListPlacementsResponse;
    fn remove_placement(RemovePlacementRequest) -> RemovePlacementResponse;
    fn restart_service(RestartServiceRequest) -> DeployResponse;
    fn list_unserved_routes(ListUnservedRoutesRequest) -> ListUnservedRoutesResponse;
}
