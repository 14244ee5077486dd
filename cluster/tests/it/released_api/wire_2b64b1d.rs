//! The messages, enums and services that `proto` gained in commit 2b64b1d.

mod registry {
    use std::collections::BTreeMap;

    use proto::registry::v1::{
        auth_server::AuthServer, catalog_server::CatalogServer, deploys_server::DeploysServer,
        overview_server::OverviewServer, *,
    };

    messages! {
        ListInstancesRequest {
            service: String, consistency: i32, min_revision: u64, at_revision: u64, page_size: u32, page_token: String
        }
        ListInstancesResponse { header: Option<ResponseHeader>, instances: Vec<Instance>, next_page_token: String }
        InstanceHistoryResponse {
            header: Option<ResponseHeader>, instance: Option<Instance>, changes: Vec<HistoryChange>, more: bool
        }
        HistoryChange { event: Option<HistoryEvent>, previous: Option<Instance> }
        HistoryEvent { revision: u64, kind: i32, instance: Option<Instance>, cause: Option<HistoryCause> }
        HistoryCause { by: String, why: String, at_ms: u64, identity: String }
        JoinRequest { id: String, name: String, service: String }
        JoinResponse { header: Option<ResponseHeader> }
        LeaveRequest { id: String, by: String, why: String }
        LeaveResponse { header: Option<ResponseHeader>, found: bool }
        AcknowledgeRequest {
            id: String, cluster_id: String, revision: u64, settings_revision: u64, seq: u64, base_seq: u64,
            obstacles: Vec<Obstacle>, cleared: Vec<String>, selectors: Option<Selectors>
        }
        Selectors { selectors: Vec<Selector> }
        Selector { service: String, version: String }
        Obstacle { instance_id: String, kind: i32, reason: String }
        AcknowledgeResponse { header: Option<ResponseHeader>, result: i32 }
        ListParticipantsRequest {}
        ListParticipantsResponse { header: Option<ResponseHeader>, participants: Vec<Participant> }
        Participant { id: String, name: String, service: String, state: i32, revision: u64, lag: u64, silent_ms: u64 }
        WaitReadyRequest { id: String, reg_rev: u64, deadline_ms: Option<u32>, reachable_only: bool, by: String }
        DrainRequest { id: String, reg_rev: u64, deadline_ms: Option<u32>, force: bool, by: String, why: String }
        WaitSettingsRequest { settings_revision: u64, deadline_ms: Option<u32>, by: String }
        BarrierResponse {
            header: Option<ResponseHeader>, outcome: i32, confirmed: u32, unconfirmed: Vec<Unconfirmed>,
            lost: Vec<Unconfirmed>, warnings: Vec<String>, budget: Option<Budget>
        }
        Unconfirmed { id: String, name: String, reason: String }
        Budget { min_ready: u32, ready: Vec<String> }
        ServiceSettings { service: String, min_ready: u32, traffic: BTreeMap<String, u32> }
        SetServiceSettingsRequest {
            service: String, min_ready: Option<u32>, traffic: BTreeMap<String, u32>, clear_traffic: bool, by: String,
            why: String
        }
        GetServiceSettingsRequest { service: String }
        ServiceSettingsResponse {
            header: Option<ResponseHeader>, settings: Option<ServiceSettings>, settings_revision: u64
        }
        ListServiceSettingsRequest { after_revision: u64, wait_ms: u32 }
        ListServiceSettingsResponse {
            header: Option<ResponseHeader>, settings: Vec<ServiceSettings>, settings_revision: u64
        }
        BackupSettings { settings: Vec<ServiceSettings> }
        TokenInfo { name: String, grants: Vec<String>, created_at_ms: u64, expires_at_ms: u64, created_by: String }
        CreateTokenRequest { name: String, grants: Vec<String>, ttl_ms: u64, by: String, why: String }
        CreateTokenResponse { header: Option<ResponseHeader>, token: String, info: Option<TokenInfo> }
        ListTokensRequest {}
        ListTokensResponse { header: Option<ResponseHeader>, tokens: Vec<TokenInfo> }
        RevokeTokenRequest { name: String, by: String, why: String }
        RevokeTokenResponse { header: Option<ResponseHeader>, found: bool }
        StoredToken { info: Option<TokenInfo>, sha256: String }
        BackupTokens { tokens: Vec<StoredToken> }
        RestoreTokensRequest { tokens: Vec<StoredToken> }
        RestoreTokensResponse { header: Option<ResponseHeader>, restored: u32, kept: Vec<String>, revoked: Vec<String> }
        WhoAmIRequest {}
        WhoAmIResponse {
            header: Option<ResponseHeader>, authentication_enabled: bool, name: String, grants: Vec<String>,
            expires_at_ms: u64
        }
        Rotation { id: String, name: String, state: i32, reason: String }
        GetRotationRequest { id: String }
        GetRotationResponse { header: Option<ResponseHeader>, participants: Vec<Rotation> }
        ListRotationRequest { service: String }
        ListRotationResponse {
            header: Option<ResponseHeader>, versions: Vec<RotationSummary>, instances: Vec<RotationSummary>,
            more: bool
        }
        RotationSummary {
            service: String, version: String, instance_id: String, in_rotation: u32, total: u32,
            exception: Option<Rotation>
        }
        ListBarriersRequest { service: String, instance_id: String, limit: u32 }
        ListBarriersResponse { header: Option<ResponseHeader>, barriers: Vec<BarrierRecord>, more: bool, since_ms: u64 }
        BarrierRecord {
            id: u64, kind: i32, service: String, instance_id: String, revision: u64, by: String, why: String,
            started_at_ms: u64, duration_ms: u64, state: i32, detail: String, budget_wait_ms: u64, confirmed: u32,
            waiting: u32, lost: u32, participants: Vec<Confirmation>
        }
        Confirmation { id: String, name: String, state: i32, after_ms: u64, reason: String }
        ListNodesRequest {}
        ListNodesResponse { header: Option<ResponseHeader>, nodes: Vec<NodeOverview> }
        NodeOverview { member: Option<Member>, status: Option<NodeReport>, error: String }
        NodeReport {
            role: i32, version: String, term: u64, revision: u64, applied_index: u64, lag: u64, instances: u64,
            watchers: u64, ready: bool, not_ready_reason: String, alarm: String, disk_free_bytes: Option<u64>,
            disk_full: String, disk_slow: String
        }
        MoveLeaderRequest { to: u64, by: String, why: String }
        MoveLeaderResponse { header: Option<ResponseHeader> }
    }

    enums! {
        obstacle::Kind { Unspecified = 0, NotReady = 1, InUse = 2 }
        acknowledge_response::Result { Unspecified = 0, Accepted = 1, SendAll = 2, NotJoined = 3 }
        participant::State { Unspecified = 0, Connected = 1, Unreachable = 2, Lost = 3 }
        barrier_response::Outcome { Unspecified = 0, Confirmed = 1, TimedOut = 2, BudgetNotMet = 3 }
        rotation::State {
            Unspecified = 0, InRotation = 1, Standby = 2, NotReady = 3, NotRouted = 4, InUse = 5, Drained = 6,
            Behind = 7, Unknown = 8
        }
        barrier_record::Kind { Unspecified = 0, Ready = 1, Drained = 2, Settings = 3 }
        barrier_record::State {
            Unspecified = 0, WaitingForBudget = 1, Waiting = 2, Confirmed = 3, TimedOut = 4, BudgetNotMet = 5,
            Failed = 6
        }
        confirmation::State { Unspecified = 0, Confirmed = 1, Waiting = 2, Lost = 3 }
    }

    service! {
        catalog_server::Catalog, CatalogServer;
        fn list_instances(ListInstancesRequest) -> ListInstancesResponse;
        fn instance_history(HistoryRequest) -> InstanceHistoryResponse;
    }

    service! {
        deploys_server::Deploys, DeploysServer;
        fn join(JoinRequest) -> JoinResponse;
        fn leave(LeaveRequest) -> LeaveResponse;
        fn acknowledge(AcknowledgeRequest) -> AcknowledgeResponse;
        fn list_participants(ListParticipantsRequest) -> ListParticipantsResponse;
        fn wait_ready(WaitReadyRequest) -> BarrierResponse;
        fn drain(DrainRequest) -> BarrierResponse;
        fn set_service_settings(SetServiceSettingsRequest) -> ServiceSettingsResponse;
        fn get_service_settings(GetServiceSettingsRequest) -> ServiceSettingsResponse;
        fn list_service_settings(ListServiceSettingsRequest) -> ListServiceSettingsResponse;
        fn wait_settings(WaitSettingsRequest) -> BarrierResponse;
    }

    service! {
        auth_server::Auth, AuthServer;
        fn create_token(CreateTokenRequest) -> CreateTokenResponse;
        fn list_tokens(ListTokensRequest) -> ListTokensResponse;
        fn revoke_token(RevokeTokenRequest) -> RevokeTokenResponse;
        fn restore_tokens(RestoreTokensRequest) -> RestoreTokensResponse;
        fn who_am_i(WhoAmIRequest) -> WhoAmIResponse;
    }

    service! {
        overview_server::Overview, OverviewServer;
        fn get_rotation(GetRotationRequest) -> GetRotationResponse;
        fn list_rotation(ListRotationRequest) -> ListRotationResponse;
        fn list_barriers(ListBarriersRequest) -> ListBarriersResponse;
        fn list_nodes(ListNodesRequest) -> ListNodesResponse;
        fn move_leader(MoveLeaderRequest) -> MoveLeaderResponse;
    }
}

mod raft {
    use hyper::body::Bytes;
    use proto::raft::v1::{leader_server::LeaderServer, *};

    messages! {
        DeployRequest { header: Option<PeerHeader>, call: Bytes }
        DeployResponse { result: Option<deploy_response::Result> }
    }

    oneofs! {
        deploy_response::Result { Reply(Bytes), Error(PeerError) }
    }

    service! {
        leader_server::Leader, LeaderServer;
        fn deploy(DeployRequest) -> DeployResponse;
    }
}
