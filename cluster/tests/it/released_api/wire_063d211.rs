//! The messages, enums and services that `proto` gained in commit 063d211. These messages may gain fields.

use std::collections::BTreeMap;

use proto::registry::v1::{
    admission_server::AdmissionServer, hosts_server::HostsServer, pauses_server::PausesServer,
    rollouts_server::RolloutsServer, routes_server::RoutesServer, settings_server::SettingsServer,
    tables_server::TablesServer, traffic_server::TrafficServer, *,
};

fields! {
    Host {
        name: String, address: String, roles: Vec<String>, node_id: u64, services: Vec<String>, routes: Vec<String>,
        joined_at_ms: u64, invitation: String, installed: Vec<String>
    }
    Invitation {
        id: String, roles: Vec<String>, services: Vec<String>, routes: Vec<String>, uses: u32, used: u32,
        expires_at_ms: u64, created_by: String
    }
    CreateInvitationRequest {
        secret_sha256: String, roles: Vec<String>, services: Vec<String>, routes: Vec<String>, uses: u32,
        ttl_ms: u64, sealed: Vec<u8>, automatic_certificates: bool, by: String, why: String
    }
    CreateInvitationResponse {
        header: Option<ResponseHeader>, invitation: Option<Invitation>, endpoints: Vec<String>, ca_sha256: String
    }
    RevokeInvitationRequest { id: String, by: String, why: String }
    RevokeInvitationResponse { header: Option<ResponseHeader>, found: bool }
    ListHostsResponse { header: Option<ResponseHeader>, hosts: Vec<Host>, invitations: Vec<Invitation> }
    RemoveHostRequest { name: String, by: String, why: String }
    RemoveHostResponse { header: Option<ResponseHeader>, found: bool, revoked: Vec<String> }
    AddServiceTokenRequest { service: String, routes: Vec<String>, token_sha256: String }
    AddServiceTokenResponse { header: Option<ResponseHeader>, name: String }
    RevokeServiceTokensRequest { service: String, keep_sha256: String }
    RevokeServiceTokensResponse { header: Option<ResponseHeader>, revoked: Vec<String> }
    JoinHostRequest {
        secret: String, check_only: bool, name: String, address: String, host_token: String,
        balancer_token_sha256: String, now_ms: u64
    }
    JoinHostResponse {
        header: Option<ResponseHeader>, host: Option<Host>, endpoints: Vec<String>, peer: String, ca_pem: String,
        ca_key_pem: String, root_token: String, sealed: Vec<u8>, automatic_certificates: bool
    }
    HostSeed {
        host: Option<JoinHostRequest>, invitation: Option<CreateInvitationRequest>,
        services: Vec<AddServiceTokenRequest>
    }
    SetPauseRequest {
        service: String, state: String, max_hold_ms: Option<u32>, message: String, allow: Vec<String>, by: String,
        why: String, client: String, seq: u64
    }
    SetPauseResponse { header: Option<ResponseHeader>, table_revision: u64 }
    SettingsEntry {
        service: String, min_ready: u32, traffic: BTreeMap<String, u32>, min_drain_ms: u32,
        previous_traffic: Vec<TrafficShares>, deploy: Option<DeployRouting>
    }
    DeployRouting { id: u64, old_version: String, new_version: String, phase: i32, trial_share: u32, pin: bool }
    TrafficShares { shares: BTreeMap<String, u32> }
    GetSettingsRequest { service: String }
    UpdateSettingsRequest {
        service: String, min_ready: Option<u32>, traffic: BTreeMap<String, u32>, clear_traffic: bool, by: String,
        why: String, min_drain_ms: Option<u32>, previous_traffic: Vec<TrafficShares>, clear_previous_traffic: bool
    }
    SettingsResponse { header: Option<ResponseHeader>, settings: Option<SettingsEntry>, settings_revision: u64 }
    ListSettingsRequest { after_revision: u64, wait_ms: u32 }
    ListSettingsResponse { header: Option<ResponseHeader>, settings: Vec<SettingsEntry>, settings_revision: u64 }
    BackupSettingsEntries { entries: Vec<SettingsEntry> }
    StartDeployRequest {
        service: String, version: String, steps: Vec<u32>, hold_ms: Option<u32>, max_errors_ppm: Option<u32>,
        max_latency_ms: u32, min_requests: u32, manual: bool, no_pin: bool, start_timeout_ms: Option<u32>,
        request_id: String, by: String, why: String
    }
    PromoteDeployRequest { service: String, deploy_id: u64, by: String, why: String }
    RollBackDeployRequest { service: String, deploy_id: u64, to: String, by: String, why: String }
    DeployResponse {
        header: Option<ResponseHeader>, changed: bool, current_version: String, deploy: Option<Deploy>
    }
    ListDeploysRequest { service: String, limit: u32 }
    ListDeploysResponse { header: Option<ResponseHeader>, services: Vec<ServiceDeploys>, more: bool }
    ServiceDeploys { service: String, current_version: String, previous_version: String, deploys: Vec<Deploy> }
    Deploy {
        id: u64, service: String, from_version: String, to_version: String, phase: i32, share: u32, outcome: i32,
        awaits_promotion: bool, reason: String, judged: bool, undoes: u64, waiting_for: String, hold_left_ms: u32,
        stages: Vec<DeployStage>, hosts: Vec<DeployHost>, notes: Vec<String>, to_stop: Vec<String>, by: String,
        why: String, steps: Vec<u32>, hold_ms: u32, max_errors_ppm: u32, max_latency_ms: u32, min_requests: u32,
        manual: bool
    }
    DeployStage {
        phase: i32, share: u32, began_at_ms: u64, old_requests: u64, old_failures: u64, new_requests: u64,
        new_failures: u64
    }
    DeployHost { name: String, follows: bool, state: i32, detail: String }
    FollowRequest {
        service: String, id: String, host: String, seq: u64, known_revision: u64, revision: u64, deploy_id: u64,
        copies: Vec<FollowerCopy>, leaving: bool
    }
    FollowerCopy { version: String, state: i32, detail: String }
    FollowResponse {
        header: Option<ResponseHeader>, version: String, candidate: String, deploy_id: u64, revision: u64
    }
    SetRoutesRequest {
        service: String, routes: Vec<String>, clear_routes: bool, add: bool, share_host: bool, dry_run: bool,
        by: String, why: String
    }
    SetRoutesResponse {
        header: Option<ResponseHeader>, routes_revision: u64, added: Vec<String>, changed: Vec<String>,
        removed: Vec<String>, warnings: Vec<String>
    }
    ListRoutesRequest { service: String, search: String, page_size: u32, page_token: String }
    ListRoutesResponse {
        header: Option<ResponseHeader>, routes: Vec<RouteEntry>, next_page_token: String, warnings: Vec<String>
    }
    RouteEntry {
        service: String, source: String, name: String, action: String, definition: String, urls: Vec<String>,
        balancers: Vec<RouteState>
    }
    RouteState { id: String, name: String, state: i32, reason: String }
    ListTrafficRequest { service: String, instances: bool, history: bool }
    ListTrafficResponse {
        header: Option<ResponseHeader>, services: Vec<ServiceTraffic>, since_ms: u64, now_ms: u64, step_ms: u32,
        more: bool
    }
    ServiceTraffic {
        service: String, summary: Option<TrafficSummary>, versions: Vec<VersionTraffic>,
        instances: Vec<InstanceTraffic>
    }
    VersionTraffic { version: String, summary: Option<TrafficSummary>, history: Vec<TrafficPoint> }
    InstanceTraffic { id: String, version: String, summary: Option<TrafficSummary> }
    TrafficSummary {
        attempts: u64, failures: u64, rate: f64, failure_share: f64, failing: bool, p50_ms: Option<f64>,
        p95_ms: Option<f64>, p99_ms: Option<f64>, safe: Option<AttemptTally>, other: Option<AttemptTally>,
        repeats: Option<AttemptTally>
    }
    AttemptTally { attempts: u64, failures: u64 }
    TrafficPoint { at_ms: u64, attempts: u64, failures: u64, p95_ms: Option<f64> }
    TrafficBatch { number: u64, age_ms: u32, samples: Vec<TrafficSample> }
    TrafficSample {
        service: String, version: String, instance_id: String, safe: Option<AttemptTally>,
        other: Option<AttemptTally>, repeats: Option<AttemptTally>, latency: Vec<LatencyBucket>,
        exempt: Option<AttemptTally>
    }
    LatencyBucket { micros: u32, count: u32 }
    TableRow { key: String, value: Vec<u8>, mod_rev: u64, deleted: bool }
    ReadRowsRequest { table: String, prefix: String, cursor: String, wait_ms: u32 }
    ReadRowsResponse {
        header: Option<ResponseHeader>, reset_rows: bool, rows: Vec<TableRow>, more: bool, table_revision: u64,
        cursor: String
    }
    RowWrite { key: String, expected: Option<u64>, value: Option<Vec<u8>>, delete: bool }
    WriteRowsRequest { table: String, writes: Vec<RowWrite>, by: String, why: String, client: String, seq: u64 }
    WriteRowsResponse { header: Option<ResponseHeader>, table_revision: u64, mod_revs: Vec<u64> }
    BackupRows { table: String, rows: Vec<TableRow> }
    BackupNeeds { instances_level: u32 }
    RestoreRowsRequest { table: String, rows: Vec<TableRow>, replace: bool }
    RestoreRowsResponse { header: Option<ResponseHeader>, restored: u32, skipped: Vec<String> }
    WaitTableRequest {
        table: String, table_revision: u64, feature: String, keys: Vec<String>, strict: bool,
        deadline_ms: Option<u32>
    }
    WaitTableResponse {
        header: Option<ResponseHeader>, barrier: Option<BarrierResponse>, failed: Vec<Unconfirmed>
    }
    TablePosition { table: String, cluster_id: String, revision: u64 }
    TableProblem { table: String, key: String, kind: i32, reason: String }
    ReportRequest {
        acknowledgement: Option<AcknowledgeRequest>, features: Vec<String>, tables: Vec<TablePosition>,
        problems: Vec<TableProblem>, listeners: Vec<String>, traffic: Option<TrafficBatch>
    }
    ReportResponse { header: Option<ResponseHeader>, result: i32 }
    ListReportsRequest { table: String, prefix: String }
    ListReportsResponse { header: Option<ResponseHeader>, reports: Vec<ParticipantReport> }
    ParticipantReport {
        participant: Option<Participant>, reported: bool, features: Vec<String>, tables: Vec<TablePosition>,
        problems: Vec<TableProblem>, more_problems: bool, listeners: Vec<String>
    }
}

enums! {
    DeployPhase { Unspecified = 0, Starting = 1, Trial = 2, Steps = 3, Finishing = 4, RollingBack = 5, Done = 6 }
}

open_enums! {
    deploy::Outcome { Unspecified = 0, Promoted = 1, RolledBack = 2 }
    deploy_host::State {
        Unspecified = 0, Waiting = 1, Starting = 2, Ready = 3, Failed = 4, Vanished = 5, Stopping = 6, Done = 7
    }
    follower_copy::State { Unspecified = 0, Starting = 1, Ready = 2, Failed = 3, Stopping = 4 }
    route_state::State { Unspecified = 0, Served = 1, Pending = 2, Failed = 3, Off = 4, Unreachable = 5 }
    table_problem::Kind { Unspecified = 0, Failed = 1, Pending = 2, Notice = 3 }
}

service! {
    hosts_server::Hosts, HostsServer;
    fn create_invitation(CreateInvitationRequest) -> CreateInvitationResponse;
    fn revoke_invitation(RevokeInvitationRequest) -> RevokeInvitationResponse;
    fn list_hosts(ListHostsRequest) -> ListHostsResponse;
    fn remove_host(RemoveHostRequest) -> RemoveHostResponse;
    fn add_service_token(AddServiceTokenRequest) -> AddServiceTokenResponse;
    fn revoke_service_tokens(RevokeServiceTokensRequest) -> RevokeServiceTokensResponse;
}

service! {
    admission_server::Admission, AdmissionServer;
    fn join_host(JoinHostRequest) -> JoinHostResponse;
}

service! {
    pauses_server::Pauses, PausesServer;
    fn set_pause(SetPauseRequest) -> SetPauseResponse;
}

service! {
    settings_server::Settings, SettingsServer;
    fn get_settings(GetSettingsRequest) -> SettingsResponse;
    fn update_settings(UpdateSettingsRequest) -> SettingsResponse;
    fn list_settings(ListSettingsRequest) -> ListSettingsResponse;
}

service! {
    rollouts_server::Rollouts, RolloutsServer;
    fn start_deploy(StartDeployRequest) -> DeployResponse;
    fn promote_deploy(PromoteDeployRequest) -> DeployResponse;
    fn roll_back_deploy(RollBackDeployRequest) -> DeployResponse;
    fn list_deploys(ListDeploysRequest) -> ListDeploysResponse;
    fn follow(FollowRequest) -> FollowResponse;
}

service! {
    routes_server::Routes, RoutesServer;
    fn set_routes(SetRoutesRequest) -> SetRoutesResponse;
    fn list_routes(ListRoutesRequest) -> ListRoutesResponse;
}

service! {
    traffic_server::Traffic, TrafficServer;
    fn list_traffic(ListTrafficRequest) -> ListTrafficResponse;
}

service! {
    tables_server::Tables, TablesServer;
    fn read_rows(ReadRowsRequest) -> ReadRowsResponse;
    fn write_rows(WriteRowsRequest) -> WriteRowsResponse;
    fn restore_rows(RestoreRowsRequest) -> RestoreRowsResponse;
    fn wait_table(WaitTableRequest) -> WaitTableResponse;
    fn report(ReportRequest) -> ReportResponse;
    fn list_reports(ListReportsRequest) -> ListReportsResponse;
}
