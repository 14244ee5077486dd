//! The released messages, enums and services of `proto`. A new field, variant or method in any of them breaks programs
//! that build the message, match the enum or implement the service.

/// Builds each message as a literal, with values of the released field types.
macro_rules! messages {
    ($($($name:ident)::+ { $($field:ident: $type:ty),* })+) => {
        const _: () = {
            $(let _ = |$($field: $type),*| $($name)::+ { $($field),* };)+
        };
    };
}

/// Matches each enum exhaustively, and checks the numbers of its variants.
macro_rules! enums {
    ($($name:ty { $($variant:ident = $number:literal),+ })+) => {
        $(const _: () = {
            type Enum = $name;
            let _ = |value: Enum| match value { $(Enum::$variant => ()),+ };
            $(assert!(Enum::$variant as i32 == $number);)+
        };)+
    };
}

/// Checks the numbers of enums that may gain variants.
macro_rules! open_enums {
    ($($name:ty { $($variant:ident = $number:literal),+ })+) => {
        $($(const _: () = assert!(<$name>::$variant as i32 == $number);)+)+
    };
}

/// Matches each oneof exhaustively, and checks the types of its variants.
macro_rules! oneofs {
    ($($name:ty { $($variant:ident($type:ty)),+ })+) => {
        $(const _: fn($name) = |value| {
            type Oneof = $name;
            match value { $(Oneof::$variant(inner) => { let _: $type = inner; }),+ }
        };)+
    };
}

/// Implements a service with its released methods only.
macro_rules! service {
    (
        $service:path, $server:ident;
        $(type $stream:ident = $item:ty;)*
        $(fn $method:ident($request:ty) -> $response:ty;)+
    ) => {
        const _: () = {
            struct Unimplemented;

            #[tonic::async_trait]
            impl $service for Unimplemented {
                $(type $stream = futures_util::stream::Empty<Result<$item, tonic::Status>>;)*

                $(async fn $method(&self, _: tonic::Request<$request>) -> Result<tonic::Response<$response>, tonic::Status> {
                    Err(tonic::Status::unimplemented(stringify!($method)))
                })+
            }

            let _ = || $server::new(Unimplemented);
        };
    };
}

mod registry {
    use std::collections::BTreeMap;

    use proto::registry::v1::{admin_server::AdminServer, registry_server::RegistryServer, *};

    messages! {
        Instance {
            id: String, service: String, host: String, port: u32, url: String, health_path: String, ttl_ms: u32,
            weight: u32, zone: String, version: String, tags: Vec<String>, metadata: BTreeMap<String, String>,
            status: i32, reg_rev: u64, mod_rev: u64, changed: Option<Provenance>
        }
        Provenance { by: String, why: String, at_ms: u64 }
        Member { id: u64, name: String, peer: String, grpc: String, rest: String, role: i32 }
        ResponseHeader {
            cluster_id: String, node_id: u64, term: u64, revision: u64, compact_revision: u64, leader: Option<Member>,
            age_ms: u64
        }
        RegisterRequest {
            instance: Option<Instance>, expected_revision: Option<u64>, by: String, why: String, client: String,
            seq: u64
        }
        RegisterResponse { header: Option<ResponseHeader>, instance: Option<Instance> }
        HeartbeatRequest { beats: Vec<Beat> }
        Beat { id: String, reg_rev: u64 }
        HeartbeatResponse { header: Option<ResponseHeader>, results: Vec<i32> }
        DeregisterRequest { id: String, reg_rev: u64, by: String, why: String, client: String, seq: u64 }
        DeregisterResponse { header: Option<ResponseHeader>, found: bool }
        SetStatusRequest { id: String, status: i32, reg_rev: u64, by: String, why: String, client: String, seq: u64 }
        SetStatusResponse { header: Option<ResponseHeader>, instance: Option<Instance> }
        ListRequest { service: String, consistency: i32, min_revision: u64, at_revision: u64 }
        ListResponse { header: Option<ResponseHeader>, instances: Vec<Instance> }
        GetRequest { id: String, consistency: i32, min_revision: u64 }
        GetResponse { header: Option<ResponseHeader>, instance: Option<Instance> }
        HistoryRequest { id: String, limit: u32, consistency: i32, min_revision: u64 }
        HistoryResponse { header: Option<ResponseHeader>, instance: Option<Instance>, changes: Vec<Change>, more: bool }
        Change { event: Option<Event>, previous: Option<Instance> }
        ListServicesRequest { consistency: i32, min_revision: u64 }
        ListServicesResponse { header: Option<ResponseHeader>, services: Vec<ServiceSummary> }
        ServiceSummary { name: String, instances: u32, up: u32 }
        PipelineRequest { seq: u64, call: Option<pipeline_request::Call> }
        PipelineResponse { seq: u64, result: Option<pipeline_response::Result> }
        CallError { code: String, message: String, retryable: bool, had_no_effect: bool }
        WatchRequest { kind: Option<watch_request::Kind> }
        WatchOpen { service: String, cluster_id: String, after_revision: u64, watcher: String, min_revision: u64 }
        WatchAck { revision: u64, in_flight: BTreeMap<String, u64> }
        WatchResponse { header: Option<ResponseHeader>, kind: Option<watch_response::Kind> }
        WatchReset { instances: Vec<Instance>, more: bool, first: bool }
        WatchEvents { events: Vec<Event> }
        WatchProgress {}
        Event { revision: u64, kind: i32, instance: Option<Instance>, cause: Option<Provenance> }
        StatusRequest {}
        StatusResponse {
            header: Option<ResponseHeader>, name: String, version: String, role: i32, applied_index: u64,
            committed_index: u64, last_log_index: u64, snapshot_index: u64, purged_index: u64, instances: u64,
            watchers: u64, ready: bool, not_ready_reason: String, catalog_hash: String, node: Option<Member>,
            alarm: String, disk_slow: String
        }
        MembersRequest {}
        MembersResponse { header: Option<ResponseHeader>, members: Vec<Member> }
        AddLearnerRequest { member: Option<Member> }
        PromoteRequest { id: u64 }
        RemoveMemberRequest { id: u64 }
        TransferLeadershipRequest { to: u64 }
        TransferLeadershipResponse { header: Option<ResponseHeader> }
        ReleaseLeasesRequest {}
        ReleaseLeasesResponse { header: Option<ResponseHeader>, released: u64 }
        SnapshotRequest {}
        SnapshotResponse { header: Option<ResponseHeader>, snapshot_index: u64 }
        BackupRequest {}
        BackupResponse { data: Vec<u8> }
        BackupHead {
            cluster_id: String, revision: u64, index: u64, term: u64, taken_at_ms: u64, node_id: u64, version: String
        }
        BackupRecords { instances: Vec<Instance> }
        BackupEnd { records: u64, crc32c: u32 }
        RestoreRequest { instances: Vec<Instance>, mode: i32 }
        RestoreResponse { header: Option<ResponseHeader>, restored: u32, kept: u32 }
    }

    enums! {
        instance::Status { Unspecified = 0, Up = 1, Draining = 2, Maintenance = 3 }
        member::Role { Unspecified = 0, Leader = 1, Follower = 2, Learner = 3, Candidate = 4 }
        event::Kind { Unspecified = 0, Put = 1, Delete = 2, Expire = 3 }
        restore_request::Mode { Unspecified = 0, Keep = 1, Replace = 2 }
        BeatResult { Unspecified = 0, Renewed = 1, LeaseLost = 2 }
        Consistency { Unspecified = 0, Linearizable = 1, Stale = 2 }
    }

    oneofs! {
        pipeline_request::Call {
            Register(RegisterRequest), Heartbeat(HeartbeatRequest), Deregister(DeregisterRequest),
            SetStatus(SetStatusRequest)
        }
        pipeline_response::Result {
            Register(RegisterResponse), Heartbeat(HeartbeatResponse), Deregister(DeregisterResponse),
            SetStatus(SetStatusResponse), Error(CallError)
        }
        watch_request::Kind { Open(WatchOpen), Ack(WatchAck) }
        watch_response::Kind { Reset(WatchReset), Events(WatchEvents), Progress(WatchProgress) }
    }

    service! {
        registry_server::Registry, RegistryServer;
        type PipelineStream = PipelineResponse;
        type WatchStream = WatchResponse;
        fn register(RegisterRequest) -> RegisterResponse;
        fn heartbeat(HeartbeatRequest) -> HeartbeatResponse;
        fn deregister(DeregisterRequest) -> DeregisterResponse;
        fn set_status(SetStatusRequest) -> SetStatusResponse;
        fn list(ListRequest) -> ListResponse;
        fn get(GetRequest) -> GetResponse;
        fn list_services(ListServicesRequest) -> ListServicesResponse;
        fn history(HistoryRequest) -> HistoryResponse;
        fn pipeline(tonic::Streaming<PipelineRequest>) -> Self::PipelineStream;
        fn watch(tonic::Streaming<WatchRequest>) -> Self::WatchStream;
    }

    service! {
        admin_server::Admin, AdminServer;
        type BackupStream = BackupResponse;
        fn status(StatusRequest) -> StatusResponse;
        fn members(MembersRequest) -> MembersResponse;
        fn add_learner(AddLearnerRequest) -> MembersResponse;
        fn promote(PromoteRequest) -> MembersResponse;
        fn remove_member(RemoveMemberRequest) -> MembersResponse;
        fn transfer_leadership(TransferLeadershipRequest) -> TransferLeadershipResponse;
        fn snapshot(SnapshotRequest) -> SnapshotResponse;
        fn backup(BackupRequest) -> Self::BackupStream;
        fn restore(RestoreRequest) -> RestoreResponse;
        fn release_leases(ReleaseLeasesRequest) -> ReleaseLeasesResponse;
    }
}

mod raft {
    use hyper::body::Bytes;
    use proto::raft::v1::{raft_server::RaftServer, *};

    messages! {
        PeerHeader { cluster_id: String, from: u64, to: u64 }
        LeaderId { term: u64, node_id: u64 }
        LogId { leader: Option<LeaderId>, index: u64 }
        Vote { leader: Option<LeaderId>, committed: bool }
        AppendRequest {
            header: Option<PeerHeader>, vote: Option<Vote>, prev: Option<LogId>, entries: Vec<Bytes>,
            leader_commit: Option<LogId>
        }
        AppendResponse { result: Option<append_response::Result> }
        append_response::Success {}
        append_response::Conflict { log_lost: bool }
        VoteRequest {
            header: Option<PeerHeader>, vote: Option<Vote>, last_log: Option<LogId>, leadership_transfer: bool
        }
        VoteResponse { vote: Option<Vote>, granted: bool, last_log: Option<LogId> }
        TransferLeaderRequest {
            header: Option<PeerHeader>, from_leader: Option<Vote>, to_node: u64, last_log: Option<LogId>
        }
        TransferLeaderResponse {}
        SnapshotChunk { meta: Option<SnapshotMeta>, data: Bytes, last: bool }
        SnapshotMeta {
            header: Option<PeerHeader>, vote: Option<Vote>, last_log: Option<LogId>, membership: Bytes, total_bytes: u64
        }
        SnapshotAck { vote: Option<Vote> }
        ProposeRequest { header: Option<PeerHeader>, commands: Vec<Bytes> }
        ProposeResponse { outcomes: Vec<ProposeOutcome> }
        ProposeOutcome { result: Option<propose_outcome::Result> }
        propose_outcome::Effect { revision: u64, outcome: Bytes }
        PeerError { code: String, message: String }
        ReadIndexRequest { header: Option<PeerHeader> }
        ReadIndexResponse { index: u64 }
        PeerHeartbeatRequest { header: Option<PeerHeader>, beats: Vec<PeerBeat> }
        PeerBeat { id: String, reg_rev: u64 }
        PeerHeartbeatResponse { renewed: Vec<bool> }
        CatalogMarksRequest { header: Option<PeerHeader> }
        CatalogMarksResponse { hash_version: u32, marks: Vec<CatalogMark> }
        CatalogMark { index: u64, hash: u64 }
        IdentifyRequest { from: u64, joining: bool }
        IdentifyResponse {
            node_id: u64, cluster_id: String, initialised: bool, knows_you: bool, removed_at_revision: Option<u64>,
            name: String, peer: String, grpc: String, rest: String
        }
        AdoptRequest { from: u64, to: u64, cluster_id: String }
        AdoptResponse {}
    }

    oneofs! {
        append_response::Result {
            Success(append_response::Success), Partial(LogId), Conflict(append_response::Conflict), HigherVote(Vote)
        }
        propose_outcome::Result { Outcome(propose_outcome::Effect), Error(PeerError) }
    }

    service! {
        raft_server::Raft, RaftServer;
        type AppendStream = AppendResponse;
        fn append(tonic::Streaming<AppendRequest>) -> Self::AppendStream;
        fn vote(VoteRequest) -> VoteResponse;
        fn pre_vote(VoteRequest) -> VoteResponse;
        fn transfer_leader(TransferLeaderRequest) -> TransferLeaderResponse;
        fn install_snapshot(tonic::Streaming<SnapshotChunk>) -> SnapshotAck;
        fn propose(ProposeRequest) -> ProposeResponse;
        fn read_index(ReadIndexRequest) -> ReadIndexResponse;
        fn heartbeat(PeerHeartbeatRequest) -> PeerHeartbeatResponse;
        fn catalog_marks(CatalogMarksRequest) -> CatalogMarksResponse;
        fn identify(IdentifyRequest) -> IdentifyResponse;
        fn adopt(AdoptRequest) -> AdoptResponse;
    }
}

mod legacy {
    use proto::legacy::{service_registry_server::ServiceRegistryServer, *};

    messages! {
        GrpcServiceInstance {
            id: String, service_name: String, host: String, port: i32, url: String, health_path: String
        }
        GetHealthyServicesRequest { instance_name: String }
        GetHealthyServicesResponse { services: Vec<GrpcServiceInstance> }
        RegisterServiceRequest { instance: Option<GrpcServiceInstance> }
        DeregisterServiceRequest { instance_id: String }
        SendHeartbeatRequest { instance_id: String }
        ServiceRegistryResponse { success: bool, message: String }
    }

    service! {
        service_registry_server::ServiceRegistry, ServiceRegistryServer;
        fn get_healthy_services(GetHealthyServicesRequest) -> GetHealthyServicesResponse;
        fn register_service(RegisterServiceRequest) -> ServiceRegistryResponse;
        fn deregister_service(DeregisterServiceRequest) -> ServiceRegistryResponse;
        fn send_heartbeat(SendHeartbeatRequest) -> ServiceRegistryResponse;
    }
}
