// @generated from proto/calls.yaml by `UPDATE=1 cargo test -p proto`.

/// `Admin.AddLearner`.
pub static ADMIN_ADD_LEARNER: Call = Call {
    grpc: Some("/registry.v1.Admin/AddLearner"),
    rest: &[Route { method: "POST", path: "/v1/members" }],
    label: Some("change_members"),
    is_legacy: false,
    grant: Grant::Admin,
    limit: Limit::None,
    compresses: false,
};

/// `Admin.Backup`.
pub static ADMIN_BACKUP: Call = Call {
    grpc: Some("/registry.v1.Admin/Backup"),
    rest: &[Route { method: "GET", path: "/v1/snapshot" }],
    label: Some("backup"),
    is_legacy: false,
    grant: Grant::Admin,
    limit: Limit::Large,
    compresses: false,
};

/// `Admin.Members`.
pub static ADMIN_MEMBERS: Call = Call {
    grpc: Some("/registry.v1.Admin/Members"),
    rest: &[Route { method: "GET", path: "/v1/members" }],
    label: Some("members"),
    is_legacy: false,
    grant: Grant::Any,
    limit: Limit::None,
    compresses: false,
};

/// `Admin.Promote`.
pub static ADMIN_PROMOTE: Call = Call {
    grpc: Some("/registry.v1.Admin/Promote"),
    rest: &[Route { method: "POST", path: "/v1/members/{id}/promote" }],
    label: Some("change_members"),
    is_legacy: false,
    grant: Grant::Admin,
    limit: Limit::None,
    compresses: false,
};

/// `Admin.ReleaseLeases`.
pub static ADMIN_RELEASE_LEASES: Call = Call {
    grpc: Some("/registry.v1.Admin/ReleaseLeases"),
    rest: &[Route { method: "POST", path: "/v1/leases/release" }],
    label: Some("release_leases"),
    is_legacy: false,
    grant: Grant::Admin,
    limit: Limit::None,
    compresses: false,
};

/// `Admin.RemoveMember`.
pub static ADMIN_REMOVE_MEMBER: Call = Call {
    grpc: Some("/registry.v1.Admin/RemoveMember"),
    rest: &[Route { method: "DELETE", path: "/v1/members/{id}" }],
    label: Some("change_members"),
    is_legacy: false,
    grant: Grant::Admin,
    limit: Limit::None,
    compresses: false,
};

/// `Admin.Restore`.
pub static ADMIN_RESTORE: Call = Call {
    grpc: Some("/registry.v1.Admin/Restore"),
    rest: &[Route { method: "POST", path: "/v1/snapshot/restore" }],
    label: Some("restore"),
    is_legacy: false,
    grant: Grant::Admin,
    limit: Limit::None,
    compresses: false,
};

/// `Admin.Snapshot`.
pub static ADMIN_SNAPSHOT: Call = Call {
    grpc: Some("/registry.v1.Admin/Snapshot"),
    rest: &[Route { method: "POST", path: "/v1/snapshot" }],
    label: Some("snapshot"),
    is_legacy: false,
    grant: Grant::Admin,
    limit: Limit::None,
    compresses: false,
};

/// `Admin.Status`.
pub static ADMIN_STATUS: Call = Call {
    grpc: Some("/registry.v1.Admin/Status"),
    rest: &[Route { method: "GET", path: "/v1/status" }],
    label: Some("status"),
    is_legacy: false,
    grant: Grant::Monitor,
    limit: Limit::None,
    compresses: false,
};

/// `Admin.TransferLeadership`.
pub static ADMIN_TRANSFER_LEADERSHIP: Call = Call {
    grpc: Some("/registry.v1.Admin/TransferLeadership"),
    rest: &[Route { method: "POST", path: "/v1/leader/transfer" }],
    label: Some("change_members"),
    is_legacy: false,
    grant: Grant::Admin,
    limit: Limit::None,
    compresses: false,
};

/// `Admission.JoinHost`.
pub static ADMISSION_JOIN_HOST: Call = Call {
    grpc: Some("/registry.v1.Admission/JoinHost"),
    rest: &[Route { method: "POST", path: "/v1/join" }],
    label: Some("join_host"),
    is_legacy: false,
    grant: Grant::None,
    limit: Limit::None,
    compresses: false,
};

/// `Alarms.ClearAlarm`.
pub static ALARMS_CLEAR_ALARM: Call = Call {
    grpc: Some("/registry.v1.Alarms/ClearAlarm"),
    rest: &[Route { method: "POST", path: "/v1/alarm/clear" }],
    label: Some("clear_alarm"),
    is_legacy: false,
    grant: Grant::Admin,
    limit: Limit::None,
    compresses: false,
};

/// `Auth.CreateToken`.
pub static AUTH_CREATE_TOKEN: Call = Call {
    grpc: Some("/registry.v1.Auth/CreateToken"),
    rest: &[Route { method: "POST", path: "/v1/tokens" }],
    label: Some("create_token"),
    is_legacy: false,
    grant: Grant::Admin,
    limit: Limit::None,
    compresses: false,
};

/// `Auth.ListTokens`.
pub static AUTH_LIST_TOKENS: Call = Call {
    grpc: Some("/registry.v1.Auth/ListTokens"),
    rest: &[Route { method: "GET", path: "/v1/tokens" }],
    label: Some("list_tokens"),
    is_legacy: false,
    grant: Grant::Admin,
    limit: Limit::None,
    compresses: false,
};

/// `Auth.RestoreTokens`.
pub static AUTH_RESTORE_TOKENS: Call = Call {
    grpc: Some("/registry.v1.Auth/RestoreTokens"),
    rest: &[Route { method: "POST", path: "/v1/admin/restore-tokens" }],
    label: Some("restore_tokens"),
    is_legacy: false,
    grant: Grant::Admin,
    limit: Limit::None,
    compresses: false,
};

/// `Auth.RevokeToken`.
pub static AUTH_REVOKE_TOKEN: Call = Call {
    grpc: Some("/registry.v1.Auth/RevokeToken"),
    rest: &[Route { method: "DELETE", path: "/v1/tokens/{name}" }],
    label: Some("revoke_token"),
    is_legacy: false,
    grant: Grant::Admin,
    limit: Limit::None,
    compresses: false,
};

/// `Auth.WhoAmI`.
pub static AUTH_WHO_AM_I: Call = Call {
    grpc: Some("/registry.v1.Auth/WhoAmI"),
    rest: &[Route { method: "GET", path: "/v1/whoami" }],
    label: Some("who_am_i"),
    is_legacy: false,
    grant: Grant::Any,
    limit: Limit::None,
    compresses: false,
};

/// `Availability.ListAbsentBalancers`.
pub static AVAILABILITY_LIST_ABSENT_BALANCERS: Call = Call {
    grpc: Some("/registry.v1.Availability/ListAbsentBalancers"),
    rest: &[Route { method: "GET", path: "/v1/absent-balancers" }],
    label: Some("list_absent_balancers"),
    is_legacy: false,
    grant: Grant::Visible,
    limit: Limit::None,
    compresses: false,
};

/// `Availability.ListLosses`.
pub static AVAILABILITY_LIST_LOSSES: Call = Call {
    grpc: Some("/registry.v1.Availability/ListLosses"),
    rest: &[Route { method: "POST", path: "/v1/losses" }],
    label: Some("list_losses"),
    is_legacy: false,
    grant: Grant::Visible,
    limit: Limit::None,
    compresses: false,
};

/// `Availability.ListServiceStates`.
pub static AVAILABILITY_LIST_SERVICE_STATES: Call = Call {
    grpc: Some("/registry.v1.Availability/ListServiceStates"),
    rest: &[Route { method: "GET", path: "/v1/service-states" }],
    label: Some("list_service_states"),
    is_legacy: false,
    grant: Grant::Visible,
    limit: Limit::None,
    compresses: false,
};

/// `Backups.ReportBackup`.
pub static BACKUPS_REPORT_BACKUP: Call = Call {
    grpc: Some("/registry.v1.Backups/ReportBackup"),
    rest: &[Route { method: "POST", path: "/v1/host-backups" }],
    label: Some("report_backup"),
    is_legacy: false,
    grant: Grant::Any,
    limit: Limit::None,
    compresses: false,
};

/// `Catalog.InstanceHistory`.
pub static CATALOG_INSTANCE_HISTORY: Call = Call {
    grpc: Some("/registry.v1.Catalog/InstanceHistory"),
    rest: &[Route { method: "GET", path: "/v1/instances/{id}/history" }],
    label: Some("history"),
    is_legacy: false,
    grant: Grant::Read,
    limit: Limit::Large,
    compresses: true,
};

/// `Catalog.ListInstances`.
pub static CATALOG_LIST_INSTANCES: Call = Call {
    grpc: Some("/registry.v1.Catalog/ListInstances"),
    rest: &[Route { method: "GET", path: "/v1/instances" }, Route { method: "GET", path: "/v1/services/{service}" }],
    label: Some("list"),
    is_legacy: false,
    grant: Grant::Visible,
    limit: Limit::Large,
    compresses: true,
};

/// `DeployCommands.AbortCommand`.
pub static DEPLOY_COMMANDS_ABORT_COMMAND: Call = Call {
    grpc: Some("/registry.v1.DeployCommands/AbortCommand"),
    rest: &[Route { method: "POST", path: "/v1/services/{service}/abort-command" }],
    label: Some("abort_command"),
    is_legacy: false,
    grant: Grant::Deploy,
    limit: Limit::None,
    compresses: false,
};

/// `Deploys.Acknowledge`.
pub static DEPLOYS_ACKNOWLEDGE: Call = Call {
    grpc: Some("/registry.v1.Deploys/Acknowledge"),
    rest: &[Route { method: "POST", path: "/v1/balancers/{id}/acknowledge" }],
    label: Some("acknowledge"),
    is_legacy: false,
    grant: Grant::Balance,
    limit: Limit::None,
    compresses: false,
};

/// `Deploys.Drain`.
pub static DEPLOYS_DRAIN: Call = Call {
    grpc: Some("/registry.v1.Deploys/Drain"),
    rest: &[Route { method: "POST", path: "/v1/instances/{id}/drain" }],
    label: Some("drain"),
    is_legacy: false,
    grant: Grant::RegisterOrOperate,
    limit: Limit::Stream,
    compresses: false,
};

/// `Deploys.Join`.
pub static DEPLOYS_JOIN: Call = Call {
    grpc: Some("/registry.v1.Deploys/Join"),
    rest: &[Route { method: "PUT", path: "/v1/balancers/{id}" }],
    label: Some("join"),
    is_legacy: false,
    grant: Grant::Balance,
    limit: Limit::None,
    compresses: false,
};

/// `Deploys.Leave`.
pub static DEPLOYS_LEAVE: Call = Call {
    grpc: Some("/registry.v1.Deploys/Leave"),
    rest: &[Route { method: "DELETE", path: "/v1/balancers/{id}" }],
    label: Some("leave"),
    is_legacy: false,
    grant: Grant::BalanceOrOperate,
    limit: Limit::None,
    compresses: false,
};

/// `Deploys.ListParticipants`.
pub static DEPLOYS_LIST_PARTICIPANTS: Call = Call {
    grpc: Some("/registry.v1.Deploys/ListParticipants"),
    rest: &[Route { method: "GET", path: "/v1/balancers" }],
    label: Some("list_participants"),
    is_legacy: false,
    grant: Grant::Visible,
    limit: Limit::None,
    compresses: false,
};

/// `Deploys.WaitReady`.
pub static DEPLOYS_WAIT_READY: Call = Call {
    grpc: Some("/registry.v1.Deploys/WaitReady"),
    rest: &[Route { method: "POST", path: "/v1/instances/{id}/wait" }],
    label: Some("wait_ready"),
    is_legacy: false,
    grant: Grant::Read,
    limit: Limit::Stream,
    compresses: false,
};

/// `Deploys.WaitSettings`.
pub static DEPLOYS_WAIT_SETTINGS: Call = Call {
    grpc: Some("/registry.v1.Deploys/WaitSettings"),
    rest: &[Route { method: "POST", path: "/v1/settings/wait" }],
    label: Some("wait_settings"),
    is_legacy: false,
    grant: Grant::Visible,
    limit: Limit::Stream,
    compresses: false,
};

/// `Discovery.Prometheus`.
pub static DISCOVERY_PROMETHEUS: Call = Call {
    grpc: None,
    rest: &[Route { method: "GET", path: "/v1/discovery/prometheus" }],
    label: Some("discovery"),
    is_legacy: false,
    grant: Grant::Visible,
    limit: Limit::Large,
    compresses: false,
};

/// `Hosts.AddServiceToken`.
pub static HOSTS_ADD_SERVICE_TOKEN: Call = Call {
    grpc: Some("/registry.v1.Hosts/AddServiceToken"),
    rest: &[Route { method: "POST", path: "/v1/service-tokens/{service}" }],
    label: Some("add_service_token"),
    is_legacy: false,
    grant: Grant::Any,
    limit: Limit::None,
    compresses: false,
};

/// `Hosts.CreateInvitation`.
pub static HOSTS_CREATE_INVITATION: Call = Call {
    grpc: Some("/registry.v1.Hosts/CreateInvitation"),
    rest: &[Route { method: "POST", path: "/v1/invitations" }],
    label: Some("create_invitation"),
    is_legacy: false,
    grant: Grant::Admin,
    limit: Limit::None,
    compresses: false,
};

/// `Hosts.ListHosts`.
pub static HOSTS_LIST_HOSTS: Call = Call {
    grpc: Some("/registry.v1.Hosts/ListHosts"),
    rest: &[Route { method: "GET", path: "/v1/hosts" }],
    label: Some("list_hosts"),
    is_legacy: false,
    grant: Grant::Admin,
    limit: Limit::None,
    compresses: false,
};

/// `Hosts.RemoveHost`.
pub static HOSTS_REMOVE_HOST: Call = Call {
    grpc: Some("/registry.v1.Hosts/RemoveHost"),
    rest: &[Route { method: "DELETE", path: "/v1/hosts/{name}" }],
    label: Some("remove_host"),
    is_legacy: false,
    grant: Grant::Admin,
    limit: Limit::None,
    compresses: false,
};

/// `Hosts.RevokeInvitation`.
pub static HOSTS_REVOKE_INVITATION: Call = Call {
    grpc: Some("/registry.v1.Hosts/RevokeInvitation"),
    rest: &[Route { method: "DELETE", path: "/v1/invitations/{id}" }],
    label: Some("revoke_invitation"),
    is_legacy: false,
    grant: Grant::Admin,
    limit: Limit::None,
    compresses: false,
};

/// `Hosts.RevokeServiceTokens`.
pub static HOSTS_REVOKE_SERVICE_TOKENS: Call = Call {
    grpc: Some("/registry.v1.Hosts/RevokeServiceTokens"),
    rest: &[Route { method: "DELETE", path: "/v1/service-tokens/{service}" }],
    label: Some("revoke_service_tokens"),
    is_legacy: false,
    grant: Grant::Any,
    limit: Limit::None,
    compresses: false,
};

/// `Jobs.ClaimRun`.
pub static JOBS_CLAIM_RUN: Call = Call {
    grpc: Some("/registry.v1.Jobs/ClaimRun"),
    rest: &[Route { method: "PUT", path: "/v1/services/{service}/job/claims/{claim}" }],
    label: Some("claim_run"),
    is_legacy: false,
    grant: Grant::Register,
    limit: Limit::None,
    compresses: false,
};

/// `Jobs.GetJob`.
pub static JOBS_GET_JOB: Call = Call {
    grpc: Some("/registry.v1.Jobs/GetJob"),
    rest: &[Route { method: "GET", path: "/v1/services/{service}/job" }],
    label: Some("get_job"),
    is_legacy: false,
    grant: Grant::Read,
    limit: Limit::None,
    compresses: false,
};

/// `Jobs.RequestRun`.
pub static JOBS_REQUEST_RUN: Call = Call {
    grpc: Some("/registry.v1.Jobs/RequestRun"),
    rest: &[Route { method: "POST", path: "/v1/services/{service}/job/runs" }],
    label: Some("request_run"),
    is_legacy: false,
    grant: Grant::Deploy,
    limit: Limit::None,
    compresses: false,
};

/// `Keys.BatchKeys`.
pub static KEYS_BATCH_KEYS: Call = Call {
    grpc: Some("/registry.v1.Keys/BatchKeys"),
    rest: &[Route { method: "POST", path: "/v1/keys/batch" }],
    label: Some("batch_keys"),
    is_legacy: false,
    grant: Grant::KeyRead,
    limit: Limit::None,
    compresses: false,
};

/// `Keys.DeleteKey`.
pub static KEYS_DELETE_KEY: Call = Call {
    grpc: Some("/registry.v1.Keys/DeleteKey"),
    rest: &[Route { method: "DELETE", path: "/v1/key" }],
    label: Some("delete_key"),
    is_legacy: false,
    grant: Grant::KeyWrite,
    limit: Limit::None,
    compresses: false,
};

/// `Keys.GetKey`.
pub static KEYS_GET_KEY: Call = Call {
    grpc: Some("/registry.v1.Keys/GetKey"),
    rest: &[Route { method: "GET", path: "/v1/key" }],
    label: Some("get_key"),
    is_legacy: false,
    grant: Grant::KeyRead,
    limit: Limit::None,
    compresses: false,
};

/// `Keys.ListKeys`.
pub static KEYS_LIST_KEYS: Call = Call {
    grpc: Some("/registry.v1.Keys/ListKeys"),
    rest: &[Route { method: "GET", path: "/v1/keys" }],
    label: Some("list_keys"),
    is_legacy: false,
    grant: Grant::KeyRead,
    limit: Limit::None,
    compresses: false,
};

/// `Keys.PutKey`.
pub static KEYS_PUT_KEY: Call = Call {
    grpc: Some("/registry.v1.Keys/PutKey"),
    rest: &[Route { method: "PUT", path: "/v1/key" }],
    label: Some("put_key"),
    is_legacy: false,
    grant: Grant::KeyWrite,
    limit: Limit::None,
    compresses: false,
};

/// `Keys.Transact`.
pub static KEYS_TRANSACT: Call = Call {
    grpc: Some("/registry.v1.Keys/Transact"),
    rest: &[Route { method: "POST", path: "/v1/keys/transaction" }],
    label: Some("transact"),
    is_legacy: false,
    grant: Grant::KeyWrite,
    limit: Limit::None,
    compresses: false,
};

/// `Keys.WatchKeys`.
pub static KEYS_WATCH_KEYS: Call = Call {
    grpc: Some("/registry.v1.Keys/WatchKeys"),
    rest: &[Route { method: "GET", path: "/v1/keys/watch" }],
    label: Some("watch_keys"),
    is_legacy: false,
    grant: Grant::KeyRead,
    limit: Limit::Stream,
    compresses: false,
};

/// `Locks.AcquireLock`.
pub static LOCKS_ACQUIRE_LOCK: Call = Call {
    grpc: Some("/registry.v1.Locks/AcquireLock"),
    rest: &[Route { method: "POST", path: "/v1/locks/acquire" }],
    label: Some("acquire_lock"),
    is_legacy: false,
    grant: Grant::KeyWrite,
    limit: Limit::Stream,
    compresses: false,
};

/// `Locks.CreateSession`.
pub static LOCKS_CREATE_SESSION: Call = Call {
    grpc: Some("/registry.v1.Locks/CreateSession"),
    rest: &[Route { method: "POST", path: "/v1/sessions" }],
    label: Some("create_session"),
    is_legacy: false,
    grant: Grant::KeyWrite,
    limit: Limit::None,
    compresses: false,
};

/// `Locks.EndLockWait`.
pub static LOCKS_END_LOCK_WAIT: Call = Call {
    grpc: Some("/registry.v1.Locks/EndLockWait"),
    rest: &[Route { method: "POST", path: "/v1/locks/end-wait" }],
    label: Some("end_lock_wait"),
    is_legacy: false,
    grant: Grant::Admin,
    limit: Limit::None,
    compresses: false,
};

/// `Locks.EndSession`.
pub static LOCKS_END_SESSION: Call = Call {
    grpc: Some("/registry.v1.Locks/EndSession"),
    rest: &[Route { method: "DELETE", path: "/v1/sessions/{id}" }],
    label: Some("end_session"),
    is_legacy: false,
    grant: Grant::KeyWrite,
    limit: Limit::None,
    compresses: false,
};

/// `Locks.ListLocks`.
pub static LOCKS_LIST_LOCKS: Call = Call {
    grpc: Some("/registry.v1.Locks/ListLocks"),
    rest: &[Route { method: "GET", path: "/v1/locks" }],
    label: Some("list_locks"),
    is_legacy: false,
    grant: Grant::KeyRead,
    limit: Limit::None,
    compresses: false,
};

/// `Locks.ListSessions`.
pub static LOCKS_LIST_SESSIONS: Call = Call {
    grpc: Some("/registry.v1.Locks/ListSessions"),
    rest: &[Route { method: "GET", path: "/v1/sessions" }],
    label: Some("list_sessions"),
    is_legacy: false,
    grant: Grant::KeyRead,
    limit: Limit::None,
    compresses: false,
};

/// `Locks.ReleaseLock`.
pub static LOCKS_RELEASE_LOCK: Call = Call {
    grpc: Some("/registry.v1.Locks/ReleaseLock"),
    rest: &[Route { method: "POST", path: "/v1/locks/release" }],
    label: Some("release_lock"),
    is_legacy: false,
    grant: Grant::KeyWrite,
    limit: Limit::None,
    compresses: false,
};

/// `Locks.RenewSession`.
pub static LOCKS_RENEW_SESSION: Call = Call {
    grpc: Some("/registry.v1.Locks/RenewSession"),
    rest: &[Route { method: "POST", path: "/v1/sessions/{id}/renew" }],
    label: Some("renew_session"),
    is_legacy: false,
    grant: Grant::KeyWrite,
    limit: Limit::None,
    compresses: false,
};

/// `Logs.ListLogSources`.
pub static LOGS_LIST_LOG_SOURCES: Call = Call {
    grpc: Some("/registry.v1.Logs/ListLogSources"),
    rest: &[Route { method: "GET", path: "/v1/services/{service}/logs" }],
    label: Some("list_log_sources"),
    is_legacy: false,
    grant: Grant::Logs,
    limit: Limit::None,
    compresses: false,
};

/// `Logs.ReadLogs`.
pub static LOGS_READ_LOGS: Call = Call {
    grpc: Some("/registry.v1.Logs/ReadLogs"),
    rest: &[Route { method: "GET", path: "/v1/services/{service}/logs/{id}" }],
    label: Some("read_logs"),
    is_legacy: false,
    grant: Grant::Logs,
    limit: Limit::Stream,
    compresses: false,
};

/// `Logs.ServeLogs`.
pub static LOGS_SERVE_LOGS: Call = Call {
    grpc: Some("/registry.v1.Logs/ServeLogs"),
    rest: &[Route { method: "PUT", path: "/v1/services/{service}/logs/{id}" }],
    label: Some("serve_logs"),
    is_legacy: false,
    grant: Grant::Register,
    limit: Limit::Stream,
    compresses: false,
};

/// `Node.ActuatorHealth`.
pub static NODE_ACTUATOR_HEALTH: Call = Call {
    grpc: None,
    rest: &[Route { method: "GET", path: "/actuator/health" }],
    label: None,
    is_legacy: false,
    grant: Grant::None,
    limit: Limit::None,
    compresses: false,
};

/// `Node.ActuatorInfo`.
pub static NODE_ACTUATOR_INFO: Call = Call {
    grpc: None,
    rest: &[Route { method: "GET", path: "/actuator/info" }],
    label: None,
    is_legacy: false,
    grant: Grant::Any,
    limit: Limit::None,
    compresses: false,
};

/// `Node.Live`.
pub static NODE_LIVE: Call = Call {
    grpc: None,
    rest: &[Route { method: "GET", path: "/healthz" }, Route { method: "GET", path: "/livez" }],
    label: None,
    is_legacy: false,
    grant: Grant::None,
    limit: Limit::None,
    compresses: false,
};

/// `Node.Metrics`.
pub static NODE_METRICS: Call = Call {
    grpc: None,
    rest: &[Route { method: "GET", path: "/actuator/prometheus" }, Route { method: "GET", path: "/metrics" }],
    label: None,
    is_legacy: false,
    grant: Grant::Monitor,
    limit: Limit::None,
    compresses: false,
};

/// `Node.Openapi`.
pub static NODE_OPENAPI: Call = Call {
    grpc: None,
    rest: &[Route { method: "GET", path: "/openapi.json" }],
    label: None,
    is_legacy: false,
    grant: Grant::None,
    limit: Limit::None,
    compresses: false,
};

/// `Node.Ready`.
pub static NODE_READY: Call = Call {
    grpc: None,
    rest: &[Route { method: "GET", path: "/readyz" }],
    label: None,
    is_legacy: false,
    grant: Grant::None,
    limit: Limit::None,
    compresses: false,
};

/// `Overview.GetRotation`.
pub static OVERVIEW_GET_ROTATION: Call = Call {
    grpc: Some("/registry.v1.Overview/GetRotation"),
    rest: &[Route { method: "GET", path: "/v1/instances/{id}/rotation" }],
    label: Some("get_rotation"),
    is_legacy: false,
    grant: Grant::Read,
    limit: Limit::None,
    compresses: false,
};

/// `Overview.ListBarriers`.
pub static OVERVIEW_LIST_BARRIERS: Call = Call {
    grpc: Some("/registry.v1.Overview/ListBarriers"),
    rest: &[Route { method: "GET", path: "/v1/barriers" }],
    label: Some("list_barriers"),
    is_legacy: false,
    grant: Grant::Visible,
    limit: Limit::None,
    compresses: false,
};

/// `Overview.ListNodes`.
pub static OVERVIEW_LIST_NODES: Call = Call {
    grpc: Some("/registry.v1.Overview/ListNodes"),
    rest: &[Route { method: "GET", path: "/v1/cluster" }],
    label: Some("list_nodes"),
    is_legacy: false,
    grant: Grant::Monitor,
    limit: Limit::None,
    compresses: false,
};

/// `Overview.ListRotation`.
pub static OVERVIEW_LIST_ROTATION: Call = Call {
    grpc: Some("/registry.v1.Overview/ListRotation"),
    rest: &[Route { method: "GET", path: "/v1/rotation" }],
    label: Some("list_rotation"),
    is_legacy: false,
    grant: Grant::Visible,
    limit: Limit::None,
    compresses: false,
};

/// `Overview.MoveLeader`.
pub static OVERVIEW_MOVE_LEADER: Call = Call {
    grpc: Some("/registry.v1.Overview/MoveLeader"),
    rest: &[Route { method: "POST", path: "/v1/cluster/leader" }],
    label: Some("move_leader"),
    is_legacy: false,
    grant: Grant::Admin,
    limit: Limit::None,
    compresses: false,
};

/// `Owners.Retire`.
pub static OWNERS_RETIRE: Call = Call {
    grpc: Some("/registry.v1.Owners/Retire"),
    rest: &[Route { method: "POST", path: "/v1/instances/{id}/retire" }],
    label: Some("retire"),
    is_legacy: false,
    grant: Grant::Register,
    limit: Limit::Stream,
    compresses: false,
};

/// `Pauses.SetPause`.
pub static PAUSES_SET_PAUSE: Call = Call {
    grpc: Some("/registry.v1.Pauses/SetPause"),
    rest: &[Route { method: "PUT", path: "/v1/services/{service}/pause" }],
    label: Some("set_pause"),
    is_legacy: false,
    grant: Grant::Operate,
    limit: Limit::None,
    compresses: false,
};

/// `Placements.ListPlacements`.
pub static PLACEMENTS_LIST_PLACEMENTS: Call = Call {
    grpc: Some("/registry.v1.Placements/ListPlacements"),
    rest: &[Route { method: "GET", path: "/v1/placements" }],
    label: Some("list_placements"),
    is_legacy: false,
    grant: Grant::Visible,
    limit: Limit::None,
    compresses: false,
};

/// `Placements.ListUnservedRoutes`.
pub static PLACEMENTS_LIST_UNSERVED_ROUTES: Call = Call {
    grpc: Some("/registry.v1.Placements/ListUnservedRoutes"),
    rest: &[Route { method: "GET", path: "/v1/unserved-routes" }],
    label: Some("list_unserved_routes"),
    is_legacy: false,
    grant: Grant::Visible,
    limit: Limit::None,
    compresses: false,
};

/// `Placements.RemovePlacement`.
pub static PLACEMENTS_REMOVE_PLACEMENT: Call = Call {
    grpc: Some("/registry.v1.Placements/RemovePlacement"),
    rest: &[Route { method: "DELETE", path: "/v1/services/{service}/placements/{host}" }],
    label: Some("remove_placement"),
    is_legacy: false,
    grant: Grant::RegisterOrOperate,
    limit: Limit::None,
    compresses: false,
};

/// `Placements.RestartService`.
pub static PLACEMENTS_RESTART_SERVICE: Call = Call {
    grpc: Some("/registry.v1.Placements/RestartService"),
    rest: &[Route { method: "POST", path: "/v1/services/{service}/restart" }],
    label: Some("restart"),
    is_legacy: false,
    grant: Grant::Deploy,
    limit: Limit::None,
    compresses: false,
};

/// `Registry.Deregister`.
pub static REGISTRY_DEREGISTER: Call = Call {
    grpc: Some("/registry.v1.Registry/Deregister"),
    rest: &[Route { method: "DELETE", path: "/v1/instances/{id}" }],
    label: Some("deregister"),
    is_legacy: false,
    grant: Grant::Register,
    limit: Limit::None,
    compresses: false,
};

/// `Registry.Get`.
pub static REGISTRY_GET: Call = Call {
    grpc: Some("/registry.v1.Registry/Get"),
    rest: &[Route { method: "GET", path: "/v1/instances/{id}" }],
    label: Some("get"),
    is_legacy: false,
    grant: Grant::Read,
    limit: Limit::None,
    compresses: false,
};

/// `Registry.Heartbeat`.
pub static REGISTRY_HEARTBEAT: Call = Call {
    grpc: Some("/registry.v1.Registry/Heartbeat"),
    rest: &[Route { method: "POST", path: "/v1/instances/{id}/heartbeat" }],
    label: Some("heartbeat"),
    is_legacy: false,
    grant: Grant::Register,
    limit: Limit::None,
    compresses: false,
};

/// `Registry.History`.
pub static REGISTRY_HISTORY: Call = Call {
    grpc: Some("/registry.v1.Registry/History"),
    rest: &[],
    label: Some("history"),
    is_legacy: false,
    grant: Grant::Read,
    limit: Limit::Large,
    compresses: true,
};

/// `Registry.List`.
pub static REGISTRY_LIST: Call = Call {
    grpc: Some("/registry.v1.Registry/List"),
    rest: &[],
    label: Some("list"),
    is_legacy: false,
    grant: Grant::Visible,
    limit: Limit::Large,
    compresses: true,
};

/// `Registry.ListServices`.
pub static REGISTRY_LIST_SERVICES: Call = Call {
    grpc: Some("/registry.v1.Registry/ListServices"),
    rest: &[Route { method: "GET", path: "/v1/services" }],
    label: Some("list_services"),
    is_legacy: false,
    grant: Grant::Visible,
    limit: Limit::Large,
    compresses: true,
};

/// `Registry.Pipeline`.
pub static REGISTRY_PIPELINE: Call = Call {
    grpc: Some("/registry.v1.Registry/Pipeline"),
    rest: &[],
    label: Some("pipeline"),
    is_legacy: false,
    grant: Grant::Register,
    limit: Limit::Stream,
    compresses: false,
};

/// `Registry.Register`.
pub static REGISTRY_REGISTER: Call = Call {
    grpc: Some("/registry.v1.Registry/Register"),
    rest: &[Route { method: "PUT", path: "/v1/instances/{id}" }],
    label: Some("register"),
    is_legacy: false,
    grant: Grant::Register,
    limit: Limit::None,
    compresses: false,
};

/// `Registry.SetStatus`.
pub static REGISTRY_SET_STATUS: Call = Call {
    grpc: Some("/registry.v1.Registry/SetStatus"),
    rest: &[Route { method: "PUT", path: "/v1/instances/{id}/status" }],
    label: Some("set_status"),
    is_legacy: false,
    grant: Grant::RegisterOrOperate,
    limit: Limit::None,
    compresses: false,
};

/// `Registry.Watch`.
pub static REGISTRY_WATCH: Call = Call {
    grpc: Some("/registry.v1.Registry/Watch"),
    rest: &[Route { method: "GET", path: "/v1/watch" }],
    label: Some("watch"),
    is_legacy: false,
    grant: Grant::Visible,
    limit: Limit::Stream,
    compresses: false,
};

/// `Rollouts.Follow`.
pub static ROLLOUTS_FOLLOW: Call = Call {
    grpc: Some("/registry.v1.Rollouts/Follow"),
    rest: &[Route { method: "PUT", path: "/v1/services/{service}/followers/{id}" }],
    label: Some("follow"),
    is_legacy: false,
    grant: Grant::Register,
    limit: Limit::Stream,
    compresses: false,
};

/// `Rollouts.ListDeploys`.
pub static ROLLOUTS_LIST_DEPLOYS: Call = Call {
    grpc: Some("/registry.v1.Rollouts/ListDeploys"),
    rest: &[Route { method: "GET", path: "/v1/deploys" }],
    label: Some("list_deploys"),
    is_legacy: false,
    grant: Grant::Visible,
    limit: Limit::None,
    compresses: false,
};

/// `Rollouts.PromoteDeploy`.
pub static ROLLOUTS_PROMOTE_DEPLOY: Call = Call {
    grpc: Some("/registry.v1.Rollouts/PromoteDeploy"),
    rest: &[Route { method: "POST", path: "/v1/services/{service}/promote" }],
    label: Some("promote"),
    is_legacy: false,
    grant: Grant::Deploy,
    limit: Limit::None,
    compresses: false,
};

/// `Rollouts.RollBackDeploy`.
pub static ROLLOUTS_ROLL_BACK_DEPLOY: Call = Call {
    grpc: Some("/registry.v1.Rollouts/RollBackDeploy"),
    rest: &[Route { method: "POST", path: "/v1/services/{service}/rollback" }],
    label: Some("rollback"),
    is_legacy: false,
    grant: Grant::Deploy,
    limit: Limit::None,
    compresses: false,
};

/// `Rollouts.StartDeploy`.
pub static ROLLOUTS_START_DEPLOY: Call = Call {
    grpc: Some("/registry.v1.Rollouts/StartDeploy"),
    rest: &[Route { method: "POST", path: "/v1/services/{service}/deploys" }],
    label: Some("deploy"),
    is_legacy: false,
    grant: Grant::Deploy,
    limit: Limit::None,
    compresses: false,
};

/// `Routes.ListRoutes`.
pub static ROUTES_LIST_ROUTES: Call = Call {
    grpc: Some("/registry.v1.Routes/ListRoutes"),
    rest: &[Route { method: "GET", path: "/v1/routes" }],
    label: Some("list_routes"),
    is_legacy: false,
    grant: Grant::Visible,
    limit: Limit::None,
    compresses: false,
};

/// `Routes.SetRoutes`.
pub static ROUTES_SET_ROUTES: Call = Call {
    grpc: Some("/registry.v1.Routes/SetRoutes"),
    rest: &[Route { method: "PUT", path: "/v1/services/{service}/routes" }],
    label: Some("set_routes"),
    is_legacy: false,
    grant: Grant::RegisterOrOperate,
    limit: Limit::None,
    compresses: false,
};

/// `ServiceRegistry.DeregisterService`.
pub static SERVICE_REGISTRY_DEREGISTER_SERVICE: Call = Call {
    grpc: Some("/serviceregistry.ServiceRegistry/DeregisterService"),
    rest: &[Route { method: "DELETE", path: "/api/v1/services/deregister/{id}" }],
    label: Some("deregister"),
    is_legacy: true,
    grant: Grant::Register,
    limit: Limit::None,
    compresses: false,
};

/// `ServiceRegistry.GetHealthyServices`.
pub static SERVICE_REGISTRY_GET_HEALTHY_SERVICES: Call = Call {
    grpc: Some("/serviceregistry.ServiceRegistry/GetHealthyServices"),
    rest: &[Route { method: "GET", path: "/api/v1/services" }, Route { method: "GET", path: "/api/v1/services/" }, Route { method: "GET", path: "/api/v1/services/{service}/healthy" }],
    label: Some("list"),
    is_legacy: true,
    grant: Grant::Visible,
    limit: Limit::Large,
    compresses: true,
};

/// `ServiceRegistry.RegisterService`.
pub static SERVICE_REGISTRY_REGISTER_SERVICE: Call = Call {
    grpc: Some("/serviceregistry.ServiceRegistry/RegisterService"),
    rest: &[Route { method: "POST", path: "/api/v1/services/register" }],
    label: Some("register"),
    is_legacy: true,
    grant: Grant::Register,
    limit: Limit::None,
    compresses: false,
};

/// `ServiceRegistry.SendHeartbeat`.
pub static SERVICE_REGISTRY_SEND_HEARTBEAT: Call = Call {
    grpc: Some("/serviceregistry.ServiceRegistry/SendHeartbeat"),
    rest: &[Route { method: "POST", path: "/api/v1/services/heartbeat/{id}" }],
    label: Some("heartbeat"),
    is_legacy: true,
    grant: Grant::Register,
    limit: Limit::None,
    compresses: false,
};

/// `Settings.GetSettings`.
pub static SETTINGS_GET_SETTINGS: Call = Call {
    grpc: Some("/registry.v1.Settings/GetSettings"),
    rest: &[Route { method: "GET", path: "/v1/services/{service}/settings" }],
    label: Some("get_settings"),
    is_legacy: false,
    grant: Grant::Read,
    limit: Limit::None,
    compresses: false,
};

/// `Settings.ListSettings`.
pub static SETTINGS_LIST_SETTINGS: Call = Call {
    grpc: Some("/registry.v1.Settings/ListSettings"),
    rest: &[Route { method: "GET", path: "/v1/settings" }],
    label: Some("list_settings"),
    is_legacy: false,
    grant: Grant::Visible,
    limit: Limit::Stream,
    compresses: false,
};

/// `Settings.UpdateSettings`.
pub static SETTINGS_UPDATE_SETTINGS: Call = Call {
    grpc: Some("/registry.v1.Settings/UpdateSettings"),
    rest: &[Route { method: "PATCH", path: "/v1/services/{service}/settings" }],
    label: Some("set_settings"),
    is_legacy: false,
    grant: Grant::Operate,
    limit: Limit::None,
    compresses: false,
};

/// `Tables.ListReports`.
pub static TABLES_LIST_REPORTS: Call = Call {
    grpc: Some("/registry.v1.Tables/ListReports"),
    rest: &[Route { method: "GET", path: "/v1/reports" }],
    label: Some("list_reports"),
    is_legacy: false,
    grant: Grant::Visible,
    limit: Limit::None,
    compresses: false,
};

/// `Tables.ReadRows`.
pub static TABLES_READ_ROWS: Call = Call {
    grpc: Some("/registry.v1.Tables/ReadRows"),
    rest: &[Route { method: "GET", path: "/v1/tables/{table}/rows" }],
    label: Some("read_rows"),
    is_legacy: false,
    grant: Grant::Visible,
    limit: Limit::Stream,
    compresses: false,
};

/// `Tables.Report`.
pub static TABLES_REPORT: Call = Call {
    grpc: Some("/registry.v1.Tables/Report"),
    rest: &[Route { method: "POST", path: "/v1/reports" }],
    label: Some("acknowledge"),
    is_legacy: false,
    grant: Grant::Balance,
    limit: Limit::None,
    compresses: false,
};

/// `Tables.RestoreRows`.
pub static TABLES_RESTORE_ROWS: Call = Call {
    grpc: Some("/registry.v1.Tables/RestoreRows"),
    rest: &[Route { method: "POST", path: "/v1/tables/{table}/restore" }],
    label: Some("restore_rows"),
    is_legacy: false,
    grant: Grant::Admin,
    limit: Limit::None,
    compresses: false,
};

/// `Tables.Sync`.
pub static TABLES_SYNC: Call = Call {
    grpc: Some("/registry.v1.Tables/Sync"),
    rest: &[Route { method: "GET", path: "/v1/sync" }],
    label: Some("watch"),
    is_legacy: false,
    grant: Grant::Visible,
    limit: Limit::Stream,
    compresses: false,
};

/// `Tables.WaitTable`.
pub static TABLES_WAIT_TABLE: Call = Call {
    grpc: Some("/registry.v1.Tables/WaitTable"),
    rest: &[Route { method: "POST", path: "/v1/tables/{table}/wait" }],
    label: Some("wait_table"),
    is_legacy: false,
    grant: Grant::Visible,
    limit: Limit::Stream,
    compresses: false,
};

/// `Tables.WriteRows`.
pub static TABLES_WRITE_ROWS: Call = Call {
    grpc: Some("/registry.v1.Tables/WriteRows"),
    rest: &[Route { method: "POST", path: "/v1/tables/{table}/rows" }],
    label: Some("write_rows"),
    is_legacy: false,
    grant: Grant::Certificates,
    limit: Limit::None,
    compresses: false,
};

/// `Traffic.ListTraffic`.
pub static TRAFFIC_LIST_TRAFFIC: Call = Call {
    grpc: Some("/registry.v1.Traffic/ListTraffic"),
    rest: &[Route { method: "GET", path: "/v1/traffic" }],
    label: Some("list_traffic"),
    is_legacy: false,
    grant: Grant::Visible,
    limit: Limit::None,
    compresses: false,
};

/// Every call.
pub static ALL: &[&Call] = &[
    &ADMIN_ADD_LEARNER,
    &ADMIN_BACKUP,
    &ADMIN_MEMBERS,
    &ADMIN_PROMOTE,
    &ADMIN_RELEASE_LEASES,
    &ADMIN_REMOVE_MEMBER,
    &ADMIN_RESTORE,
    &ADMIN_SNAPSHOT,
    &ADMIN_STATUS,
    &ADMIN_TRANSFER_LEADERSHIP,
    &ADMISSION_JOIN_HOST,
    &ALARMS_CLEAR_ALARM,
    &AUTH_CREATE_TOKEN,
    &AUTH_LIST_TOKENS,
    &AUTH_RESTORE_TOKENS,
    &AUTH_REVOKE_TOKEN,
    &AUTH_WHO_AM_I,
    &AVAILABILITY_LIST_ABSENT_BALANCERS,
    &AVAILABILITY_LIST_LOSSES,
    &AVAILABILITY_LIST_SERVICE_STATES,
    &BACKUPS_REPORT_BACKUP,
    &CATALOG_INSTANCE_HISTORY,
    &CATALOG_LIST_INSTANCES,
    &DEPLOY_COMMANDS_ABORT_COMMAND,
    &DEPLOYS_ACKNOWLEDGE,
    &DEPLOYS_DRAIN,
    &DEPLOYS_JOIN,
    &DEPLOYS_LEAVE,
    &DEPLOYS_LIST_PARTICIPANTS,
    &DEPLOYS_WAIT_READY,
    &DEPLOYS_WAIT_SETTINGS,
    &DISCOVERY_PROMETHEUS,
    &HOSTS_ADD_SERVICE_TOKEN,
    &HOSTS_CREATE_INVITATION,
    &HOSTS_LIST_HOSTS,
    &HOSTS_REMOVE_HOST,
    &HOSTS_REVOKE_INVITATION,
    &HOSTS_REVOKE_SERVICE_TOKENS,
    &JOBS_CLAIM_RUN,
    &JOBS_GET_JOB,
    &JOBS_REQUEST_RUN,
    &KEYS_BATCH_KEYS,
    &KEYS_DELETE_KEY,
    &KEYS_GET_KEY,
    &KEYS_LIST_KEYS,
    &KEYS_PUT_KEY,
    &KEYS_TRANSACT,
    &KEYS_WATCH_KEYS,
    &LOCKS_ACQUIRE_LOCK,
    &LOCKS_CREATE_SESSION,
    &LOCKS_END_LOCK_WAIT,
    &LOCKS_END_SESSION,
    &LOCKS_LIST_LOCKS,
    &LOCKS_LIST_SESSIONS,
    &LOCKS_RELEASE_LOCK,
    &LOCKS_RENEW_SESSION,
    &LOGS_LIST_LOG_SOURCES,
    &LOGS_READ_LOGS,
    &LOGS_SERVE_LOGS,
    &NODE_ACTUATOR_HEALTH,
    &NODE_ACTUATOR_INFO,
    &NODE_LIVE,
    &NODE_METRICS,
    &NODE_OPENAPI,
    &NODE_READY,
    &OVERVIEW_GET_ROTATION,
    &OVERVIEW_LIST_BARRIERS,
    &OVERVIEW_LIST_NODES,
    &OVERVIEW_LIST_ROTATION,
    &OVERVIEW_MOVE_LEADER,
    &OWNERS_RETIRE,
    &PAUSES_SET_PAUSE,
    &PLACEMENTS_LIST_PLACEMENTS,
    &PLACEMENTS_LIST_UNSERVED_ROUTES,
    &PLACEMENTS_REMOVE_PLACEMENT,
    &PLACEMENTS_RESTART_SERVICE,
    &REGISTRY_DEREGISTER,
    &REGISTRY_GET,
    &REGISTRY_HEARTBEAT,
    &REGISTRY_HISTORY,
    &REGISTRY_LIST,
    &REGISTRY_LIST_SERVICES,
    &REGISTRY_PIPELINE,
    &REGISTRY_REGISTER,
    &REGISTRY_SET_STATUS,
    &REGISTRY_WATCH,
    &ROLLOUTS_FOLLOW,
    &ROLLOUTS_LIST_DEPLOYS,
    &ROLLOUTS_PROMOTE_DEPLOY,
    &ROLLOUTS_ROLL_BACK_DEPLOY,
    &ROLLOUTS_START_DEPLOY,
    &ROUTES_LIST_ROUTES,
    &ROUTES_SET_ROUTES,
    &SERVICE_REGISTRY_DEREGISTER_SERVICE,
    &SERVICE_REGISTRY_GET_HEALTHY_SERVICES,
    &SERVICE_REGISTRY_REGISTER_SERVICE,
    &SERVICE_REGISTRY_SEND_HEARTBEAT,
    &SETTINGS_GET_SETTINGS,
    &SETTINGS_LIST_SETTINGS,
    &SETTINGS_UPDATE_SETTINGS,
    &TABLES_LIST_REPORTS,
    &TABLES_READ_ROWS,
    &TABLES_REPORT,
    &TABLES_RESTORE_ROWS,
    &TABLES_SYNC,
    &TABLES_WAIT_TABLE,
    &TABLES_WRITE_ROWS,
    &TRAFFIC_LIST_TRAFFIC,
];

/// The gRPC services of the calls.
pub static SERVICES: &[&str] = &[
    "registry.v1.Admin",
    "registry.v1.Admission",
    "registry.v1.Alarms",
    "registry.v1.Auth",
    "registry.v1.Availability",
    "registry.v1.Backups",
    "registry.v1.Catalog",
    "registry.v1.DeployCommands",
    "registry.v1.Deploys",
    "registry.v1.Hosts",
    "registry.v1.Jobs",
    "registry.v1.Keys",
    "registry.v1.Locks",
    "registry.v1.Logs",
    "registry.v1.Overview",
    "registry.v1.Owners",
    "registry.v1.Pauses",
    "registry.v1.Placements",
    "registry.v1.Registry",
    "registry.v1.Rollouts",
    "registry.v1.Routes",
    "registry.v1.Settings",
    "registry.v1.Tables",
    "registry.v1.Traffic",
    "serviceregistry.ServiceRegistry",
];
