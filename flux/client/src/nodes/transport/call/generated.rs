// @generated from proto/calls.yaml by `UPDATE=1 cargo test -p proto`.

use prost::Message as _;
use proto::calls;

use super::custom::*;
use super::*;

impl Call for wire::AddLearnerRequest {
    type Reply = wire::MembersResponse;
}

impl Request for wire::AddLearnerRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::ADMIN_ADD_LEARNER,
            label: "change_members",
            is_read_only: false,
            is_idempotent: false,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        add_learner_over_rest(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::MembersResponse| &reply.header)
    }
}

impl Call for wire::MembersRequest {
    type Reply = wire::MembersResponse;
}

impl Request for wire::MembersRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::ADMIN_MEMBERS,
            label: "members",
            is_read_only: true,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::ADMIN_MEMBERS, &[])
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::MembersResponse| &reply.header)
    }
}

impl Call for wire::PromoteRequest {
    type Reply = wire::MembersResponse;
}

impl Request for wire::PromoteRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::ADMIN_PROMOTE,
            label: "change_members",
            is_read_only: false,
            is_idempotent: false,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::ADMIN_PROMOTE, &[&self.id])
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::MembersResponse| &reply.header)
    }
}

impl Call for wire::ReleaseLeasesRequest {
    type Reply = wire::ReleaseLeasesResponse;
}

impl Request for wire::ReleaseLeasesRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::ADMIN_RELEASE_LEASES,
            label: "release_leases",
            is_read_only: false,
            is_idempotent: false,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::ADMIN_RELEASE_LEASES, &[])
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::ReleaseLeasesResponse| &reply.header)
    }
}

impl Call for wire::RemoveMemberRequest {
    type Reply = wire::MembersResponse;
}

impl Request for wire::RemoveMemberRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::ADMIN_REMOVE_MEMBER,
            label: "change_members",
            is_read_only: false,
            is_idempotent: false,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::ADMIN_REMOVE_MEMBER, &[&self.id])
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::MembersResponse| &reply.header)
    }
}

impl Call for wire::RestoreRequest {
    type Reply = wire::RestoreResponse;
}

impl Request for wire::RestoreRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::ADMIN_RESTORE,
            label: "restore",
            is_read_only: false,
            is_idempotent: false,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::ADMIN_RESTORE, &[]).json(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::RestoreResponse| &reply.header)
    }
}

impl Call for wire::SnapshotRequest {
    type Reply = wire::SnapshotResponse;
}

impl Request for wire::SnapshotRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::ADMIN_SNAPSHOT,
            label: "snapshot",
            is_read_only: false,
            is_idempotent: false,
            configured_only: true,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::ADMIN_SNAPSHOT, &[])
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::SnapshotResponse| &reply.header)
    }
}

impl Call for wire::StatusRequest {
    type Reply = wire::StatusResponse;
}

impl Request for wire::StatusRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::ADMIN_STATUS,
            label: "status",
            is_read_only: true,
            is_idempotent: true,
            configured_only: true,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::ADMIN_STATUS, &[])
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::StatusResponse| &reply.header)
    }
}

impl Call for wire::TransferLeadershipRequest {
    type Reply = wire::TransferLeadershipResponse;
}

impl Request for wire::TransferLeadershipRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::ADMIN_TRANSFER_LEADERSHIP,
            label: "change_members",
            is_read_only: false,
            is_idempotent: false,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::ADMIN_TRANSFER_LEADERSHIP, &[])
            .query("to", &self.to)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::TransferLeadershipResponse| &reply.header)
    }
}

impl Call for wire::JoinHostRequest {
    type Reply = wire::JoinHostResponse;
}

impl Request for wire::JoinHostRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::ADMISSION_JOIN_HOST,
            label: "change_members",
            is_read_only: false,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::ADMISSION_JOIN_HOST, &[]).json(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::JoinHostResponse| &reply.header)
    }
}

impl Call for wire::ClearAlarmRequest {
    type Reply = wire::ClearAlarmResponse;
}

impl Request for wire::ClearAlarmRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::ALARMS_CLEAR_ALARM,
            label: "clear_alarm",
            is_read_only: false,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::ALARMS_CLEAR_ALARM, &[]).json(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::ClearAlarmResponse| &reply.header)
    }
}

impl Call for wire::CreateTokenRequest {
    type Reply = wire::CreateTokenResponse;
}

impl Request for wire::CreateTokenRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::AUTH_CREATE_TOKEN,
            label: "tokens",
            is_read_only: false,
            is_idempotent: false,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::AUTH_CREATE_TOKEN, &[]).json(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::CreateTokenResponse| &reply.header)
    }
}

impl Call for wire::ListTokensRequest {
    type Reply = wire::ListTokensResponse;
}

impl Request for wire::ListTokensRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::AUTH_LIST_TOKENS,
            label: "tokens",
            is_read_only: true,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::AUTH_LIST_TOKENS, &[])
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::ListTokensResponse| &reply.header)
    }
}

impl Call for wire::RestoreTokensRequest {
    type Reply = wire::RestoreTokensResponse;
}

impl Request for wire::RestoreTokensRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::AUTH_RESTORE_TOKENS,
            label: "tokens",
            is_read_only: false,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::AUTH_RESTORE_TOKENS, &[]).json(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::RestoreTokensResponse| &reply.header)
    }
}

impl Call for wire::RevokeTokenRequest {
    type Reply = wire::RevokeTokenResponse;
}

impl Request for wire::RevokeTokenRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::AUTH_REVOKE_TOKEN,
            label: "tokens",
            is_read_only: false,
            is_idempotent: false,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::AUTH_REVOKE_TOKEN, &[&self.name])
            .query("by", &self.by)
            .query("why", &self.why)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::RevokeTokenResponse| &reply.header)
    }
}

impl Call for wire::WhoAmIRequest {
    type Reply = wire::WhoAmIResponse;
}

impl Request for wire::WhoAmIRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::AUTH_WHO_AM_I,
            label: "tokens",
            is_read_only: true,
            is_idempotent: true,
            configured_only: true,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::AUTH_WHO_AM_I, &[])
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::WhoAmIResponse| &reply.header)
    }
}

impl Call for wire::ListAbsentBalancersRequest {
    type Reply = wire::ListAbsentBalancersResponse;
}

impl Request for wire::ListAbsentBalancersRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::AVAILABILITY_LIST_ABSENT_BALANCERS,
            label: "deploys",
            is_read_only: true,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::AVAILABILITY_LIST_ABSENT_BALANCERS, &[])
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::ListAbsentBalancersResponse| &reply.header)
    }
}

impl Call for wire::ListLossesRequest {
    type Reply = wire::ListLossesResponse;
}

impl Request for wire::ListLossesRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::AVAILABILITY_LIST_LOSSES,
            label: "routes",
            is_read_only: true,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::AVAILABILITY_LIST_LOSSES, &[]).json(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::ListLossesResponse| &reply.header)
    }
}

impl Call for wire::ListServiceStatesRequest {
    type Reply = wire::ListServiceStatesResponse;
}

impl Request for wire::ListServiceStatesRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::AVAILABILITY_LIST_SERVICE_STATES,
            label: "routes",
            is_read_only: true,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::AVAILABILITY_LIST_SERVICE_STATES, &[])
            .query("service", &self.service)
            .query("after", &self.after)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::ListServiceStatesResponse| &reply.header)
    }
}

impl Call for wire::ReportBackupRequest {
    type Reply = wire::ReportBackupResponse;
}

impl Request for wire::ReportBackupRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::BACKUPS_REPORT_BACKUP,
            label: "tables",
            is_read_only: false,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::BACKUPS_REPORT_BACKUP, &[]).json(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::ReportBackupResponse| &reply.header)
    }
}

impl Call for wire::HistoryRequest {
    type Reply = wire::InstanceHistoryResponse;
}

impl Request for wire::HistoryRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::CATALOG_INSTANCE_HISTORY,
            label: "history",
            is_read_only: true,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::CATALOG_INSTANCE_HISTORY, &[&self.id])
            .query("limit", &self.limit)
            .query("consistency", &self.consistency())
            .query("min_revision", &self.min_revision)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::InstanceHistoryResponse| &reply.header)
    }
}

impl Call for wire::ListInstancesRequest {
    type Reply = wire::ListInstancesResponse;
}

impl Request for wire::ListInstancesRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::CATALOG_LIST_INSTANCES,
            label: "get_healthy_services",
            is_read_only: true,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        list_instances_over_rest(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::ListInstancesResponse| &reply.header)
    }
}

impl Call for wire::AbortCommandRequest {
    type Reply = wire::AbortCommandResponse;
}

impl Request for wire::AbortCommandRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::DEPLOY_COMMANDS_ABORT_COMMAND,
            label: "deploys",
            is_read_only: false,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::DEPLOY_COMMANDS_ABORT_COMMAND, &[&self.service]).json(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::AbortCommandResponse| &reply.header)
    }
}

impl Call for wire::AcknowledgeRequest {
    type Reply = wire::AcknowledgeResponse;
}

impl Request for wire::AcknowledgeRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::DEPLOYS_ACKNOWLEDGE,
            label: "acknowledge",
            is_read_only: false,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::DEPLOYS_ACKNOWLEDGE, &[&self.id]).json(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::AcknowledgeResponse| &reply.header)
    }
}

impl Call for wire::DrainRequest {
    type Reply = wire::BarrierResponse;
}

impl Request for wire::DrainRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::DEPLOYS_DRAIN,
            label: "barrier",
            is_read_only: false,
            is_idempotent: true,
            configured_only: false,
            wait_ms: drain_ms(self.deadline_ms()),
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::DEPLOYS_DRAIN, &[&self.id]).json(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::BarrierResponse| &reply.header)
    }
}

impl Call for wire::JoinRequest {
    type Reply = wire::JoinResponse;
}

impl Request for wire::JoinRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::DEPLOYS_JOIN,
            label: "roster",
            is_read_only: false,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::DEPLOYS_JOIN, &[&self.id]).json(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::JoinResponse| &reply.header)
    }
}

impl Call for wire::LeaveRequest {
    type Reply = wire::LeaveResponse;
}

impl Request for wire::LeaveRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::DEPLOYS_LEAVE,
            label: "roster",
            is_read_only: false,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::DEPLOYS_LEAVE, &[&self.id])
            .query("by", &self.by)
            .query("why", &self.why)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::LeaveResponse| &reply.header)
    }
}

impl Call for wire::ListParticipantsRequest {
    type Reply = wire::ListParticipantsResponse;
}

impl Request for wire::ListParticipantsRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::DEPLOYS_LIST_PARTICIPANTS,
            label: "roster",
            is_read_only: true,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::DEPLOYS_LIST_PARTICIPANTS, &[])
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::ListParticipantsResponse| &reply.header)
    }
}

impl Call for wire::WaitReadyRequest {
    type Reply = wire::BarrierResponse;
}

impl Request for wire::WaitReadyRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::DEPLOYS_WAIT_READY,
            label: "barrier",
            is_read_only: true,
            is_idempotent: true,
            configured_only: false,
            wait_ms: self.deadline_ms(),
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::DEPLOYS_WAIT_READY, &[&self.id]).json(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::BarrierResponse| &reply.header)
    }
}

impl Call for wire::WaitSettingsRequest {
    type Reply = wire::BarrierResponse;
}

impl Request for wire::WaitSettingsRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::DEPLOYS_WAIT_SETTINGS,
            label: "barrier",
            is_read_only: true,
            is_idempotent: true,
            configured_only: false,
            wait_ms: self.deadline_ms(),
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::DEPLOYS_WAIT_SETTINGS, &[]).json(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::BarrierResponse| &reply.header)
    }
}

impl Call for wire::AddServiceTokenRequest {
    type Reply = wire::AddServiceTokenResponse;
}

impl Request for wire::AddServiceTokenRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::HOSTS_ADD_SERVICE_TOKEN,
            label: "tokens",
            is_read_only: false,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::HOSTS_ADD_SERVICE_TOKEN, &[&self.service]).json(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::AddServiceTokenResponse| &reply.header)
    }
}

impl Call for wire::CreateInvitationRequest {
    type Reply = wire::CreateInvitationResponse;
}

impl Request for wire::CreateInvitationRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::HOSTS_CREATE_INVITATION,
            label: "tokens",
            is_read_only: false,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::HOSTS_CREATE_INVITATION, &[]).json(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::CreateInvitationResponse| &reply.header)
    }
}

impl Call for wire::ListHostsRequest {
    type Reply = wire::ListHostsResponse;
}

impl Request for wire::ListHostsRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::HOSTS_LIST_HOSTS,
            label: "members",
            is_read_only: true,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::HOSTS_LIST_HOSTS, &[])
            .query("brief", &self.brief)
            .query("states", &self.states)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::ListHostsResponse| &reply.header)
    }
}

impl Call for wire::RemoveHostRequest {
    type Reply = wire::RemoveHostResponse;
}

impl Request for wire::RemoveHostRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::HOSTS_REMOVE_HOST,
            label: "change_members",
            is_read_only: false,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::HOSTS_REMOVE_HOST, &[&self.name])
            .query("by", &self.by)
            .query("why", &self.why)
            .query("keep_invitations", &self.keep_invitations)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::RemoveHostResponse| &reply.header)
    }
}

impl Call for wire::RevokeInvitationRequest {
    type Reply = wire::RevokeInvitationResponse;
}

impl Request for wire::RevokeInvitationRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::HOSTS_REVOKE_INVITATION,
            label: "tokens",
            is_read_only: false,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::HOSTS_REVOKE_INVITATION, &[&self.id])
            .query("by", &self.by)
            .query("why", &self.why)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::RevokeInvitationResponse| &reply.header)
    }
}

impl Call for wire::RevokeServiceTokensRequest {
    type Reply = wire::RevokeServiceTokensResponse;
}

impl Request for wire::RevokeServiceTokensRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::HOSTS_REVOKE_SERVICE_TOKENS,
            label: "tokens",
            is_read_only: false,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::HOSTS_REVOKE_SERVICE_TOKENS, &[&self.service])
            .query("keep_sha256", &self.keep_sha256)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::RevokeServiceTokensResponse| &reply.header)
    }
}

impl Call for wire::ClaimRunRequest {
    type Reply = wire::ClaimRunResponse;
}

impl Request for wire::ClaimRunRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::JOBS_CLAIM_RUN,
            label: "deploys",
            is_read_only: false,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::JOBS_CLAIM_RUN, &[&self.service, &self.claim]).json(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::ClaimRunResponse| &reply.header)
    }
}

impl Call for wire::GetJobRequest {
    type Reply = wire::GetJobResponse;
}

impl Request for wire::GetJobRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::JOBS_GET_JOB,
            label: "deploys",
            is_read_only: true,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::JOBS_GET_JOB, &[&self.service])
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::GetJobResponse| &reply.header)
    }
}

impl Call for wire::RequestRunRequest {
    type Reply = wire::RequestRunResponse;
}

impl Request for wire::RequestRunRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::JOBS_REQUEST_RUN,
            label: "deploys",
            is_read_only: false,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::JOBS_REQUEST_RUN, &[&self.service]).json(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::RequestRunResponse| &reply.header)
    }
}

impl Call for wire::BatchKeysRequest {
    type Reply = wire::BatchKeysResponse;
}

impl Request for wire::BatchKeysRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::KEYS_BATCH_KEYS,
            label: "keys",
            is_read_only: false,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::KEYS_BATCH_KEYS, &[]).json(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::BatchKeysResponse| &reply.header)
    }
}

impl Call for wire::DeleteKeyRequest {
    type Reply = wire::DeleteKeyResponse;
}

impl Request for wire::DeleteKeyRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::KEYS_DELETE_KEY,
            label: "keys",
            is_read_only: false,
            is_idempotent: !self.client.is_empty(),
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::KEYS_DELETE_KEY, &[])
            .query("key", &self.key)
            .query("prefix", &self.prefix)
            .query("all", &self.all)
            .query("expected_revision", &self.expected_revision)
            .query("by", &self.by)
            .query("why", &self.why)
            .query("client", &self.client)
            .query("seq", &self.seq)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::DeleteKeyResponse| &reply.header)
    }
}

impl Call for wire::GetKeyRequest {
    type Reply = wire::GetKeyResponse;
}

impl Request for wire::GetKeyRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::KEYS_GET_KEY,
            label: "keys",
            is_read_only: true,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::KEYS_GET_KEY, &[])
            .query("key", &self.key)
            .query("consistency", &self.consistency())
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::GetKeyResponse| &reply.header)
    }
}

impl Call for wire::ListKeysRequest {
    type Reply = wire::ListKeysResponse;
}

impl Request for wire::ListKeysRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::KEYS_LIST_KEYS,
            label: "keys",
            is_read_only: true,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::KEYS_LIST_KEYS, &[])
            .query("prefix", &self.prefix)
            .query("consistency", &self.consistency())
            .query("keys_only", &self.keys_only)
            .query("page_size", &self.page_size)
            .query("page_token", &self.page_token)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::ListKeysResponse| &reply.header)
    }
}

impl Call for wire::PutKeyRequest {
    type Reply = wire::PutKeyResponse;
}

impl Request for wire::PutKeyRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::KEYS_PUT_KEY,
            label: "keys",
            is_read_only: false,
            is_idempotent: !self.client.is_empty(),
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::KEYS_PUT_KEY, &[]).json(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::PutKeyResponse| &reply.header)
    }
}

impl Call for wire::TransactRequest {
    type Reply = wire::TransactResponse;
}

impl Request for wire::TransactRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::KEYS_TRANSACT,
            label: "keys",
            is_read_only: false,
            is_idempotent: !self.client.is_empty(),
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::KEYS_TRANSACT, &[]).json(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::TransactResponse| &reply.header)
    }
}

impl Call for wire::WatchKeysRequest {
    type Reply = wire::WatchKeysResponse;
}

impl Request for wire::WatchKeysRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::KEYS_WATCH_KEYS,
            label: "keys",
            is_read_only: true,
            is_idempotent: true,
            configured_only: false,
            wait_ms: self.wait_ms,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::KEYS_WATCH_KEYS, &[])
            .query("key", &self.key)
            .query("prefix", &self.prefix)
            .query("after_revision", &self.after_revision)
            .query("cluster_id", &self.cluster_id)
            .query("wait_ms", &self.wait_ms)
            .query("history", &self.history)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::WatchKeysResponse| &reply.header)
    }
}

impl Call for wire::AcquireLockRequest {
    type Reply = wire::AcquireLockResponse;
}

impl Request for wire::AcquireLockRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::LOCKS_ACQUIRE_LOCK,
            label: "locks",
            is_read_only: false,
            is_idempotent: true,
            configured_only: false,
            wait_ms: self.wait_ms,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::LOCKS_ACQUIRE_LOCK, &[]).json(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::AcquireLockResponse| &reply.header)
    }
}

impl Call for wire::CreateSessionRequest {
    type Reply = wire::CreateSessionResponse;
}

impl Request for wire::CreateSessionRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::LOCKS_CREATE_SESSION,
            label: "locks",
            is_read_only: false,
            is_idempotent: !self.client.is_empty(),
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::LOCKS_CREATE_SESSION, &[]).json(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::CreateSessionResponse| &reply.header)
    }
}

impl Call for wire::EndLockWaitRequest {
    type Reply = wire::EndLockWaitResponse;
}

impl Request for wire::EndLockWaitRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::LOCKS_END_LOCK_WAIT,
            label: "locks",
            is_read_only: false,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::LOCKS_END_LOCK_WAIT, &[]).json(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::EndLockWaitResponse| &reply.header)
    }
}

impl Call for wire::EndSessionRequest {
    type Reply = wire::EndSessionResponse;
}

impl Request for wire::EndSessionRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::LOCKS_END_SESSION,
            label: "locks",
            is_read_only: false,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::LOCKS_END_SESSION, &[&self.id])
            .query("stopped", &self.stopped)
            .query("by", &self.by)
            .query("why", &self.why)
            .query("delay_ms", &self.delay_ms)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::EndSessionResponse| &reply.header)
    }
}

impl Call for wire::ListLocksRequest {
    type Reply = wire::ListLocksResponse;
}

impl Request for wire::ListLocksRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::LOCKS_LIST_LOCKS,
            label: "locks",
            is_read_only: true,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::LOCKS_LIST_LOCKS, &[])
            .query("prefix", &self.prefix)
            .query("page_token", &self.page_token)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::ListLocksResponse| &reply.header)
    }
}

impl Call for wire::ListSessionsRequest {
    type Reply = wire::ListSessionsResponse;
}

impl Request for wire::ListSessionsRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::LOCKS_LIST_SESSIONS,
            label: "locks",
            is_read_only: true,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::LOCKS_LIST_SESSIONS, &[])
            .query("page_token", &self.page_token)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::ListSessionsResponse| &reply.header)
    }
}

impl Call for wire::ReleaseLockRequest {
    type Reply = wire::ReleaseLockResponse;
}

impl Request for wire::ReleaseLockRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::LOCKS_RELEASE_LOCK,
            label: "locks",
            is_read_only: false,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::LOCKS_RELEASE_LOCK, &[]).json(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::ReleaseLockResponse| &reply.header)
    }
}

impl Call for wire::RenewSessionRequest {
    type Reply = wire::RenewSessionResponse;
}

impl Request for wire::RenewSessionRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::LOCKS_RENEW_SESSION,
            label: "locks",
            is_read_only: false,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::LOCKS_RENEW_SESSION, &[&self.id]).json(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::RenewSessionResponse| &reply.header)
    }
}

impl Call for wire::ListLogSourcesRequest {
    type Reply = wire::ListLogSourcesResponse;
}

impl Request for wire::ListLogSourcesRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::LOGS_LIST_LOG_SOURCES,
            label: "deploys",
            is_read_only: true,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::LOGS_LIST_LOG_SOURCES, &[&self.service])
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::ListLogSourcesResponse| &reply.header)
    }
}

impl Call for wire::ReadLogsRequest {
    type Reply = wire::ReadLogsResponse;
}

impl Request for wire::ReadLogsRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::LOGS_READ_LOGS,
            label: "deploys",
            is_read_only: true,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 4_500,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::LOGS_READ_LOGS, &[&self.service, &self.id])
            .query("position", &self.position)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::ReadLogsResponse| &reply.header)
    }
}

impl Call for wire::ServeLogsRequest {
    type Reply = wire::ServeLogsResponse;
}

impl Request for wire::ServeLogsRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::LOGS_SERVE_LOGS,
            label: "deploys",
            is_read_only: true,
            is_idempotent: true,
            configured_only: false,
            wait_ms: self.wait_ms,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::LOGS_SERVE_LOGS, &[&self.service, &self.id]).json(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::ServeLogsResponse| &reply.header)
    }
}

impl Call for wire::ListRotationRequest {
    type Reply = wire::ListRotationResponse;
}

impl Request for wire::ListRotationRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::OVERVIEW_LIST_ROTATION,
            label: "tables",
            is_read_only: false,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::OVERVIEW_LIST_ROTATION, &[])
            .query("service", &self.service)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::ListRotationResponse| &reply.header)
    }
}

impl Call for wire::RetireRequest {
    type Reply = wire::BarrierResponse;
}

impl Request for wire::RetireRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::OWNERS_RETIRE,
            label: "barrier",
            is_read_only: false,
            is_idempotent: true,
            configured_only: false,
            wait_ms: drain_ms(self.deadline_ms()),
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::OWNERS_RETIRE, &[&self.id]).json(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::BarrierResponse| &reply.header)
    }
}

impl Call for wire::SetPauseRequest {
    type Reply = wire::SetPauseResponse;
}

impl Request for wire::SetPauseRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::PAUSES_SET_PAUSE,
            label: "tables",
            is_read_only: false,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::PAUSES_SET_PAUSE, &[&self.service]).json(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::SetPauseResponse| &reply.header)
    }
}

impl Call for wire::ListPlacementsRequest {
    type Reply = wire::ListPlacementsResponse;
}

impl Request for wire::ListPlacementsRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::PLACEMENTS_LIST_PLACEMENTS,
            label: "deploys",
            is_read_only: true,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::PLACEMENTS_LIST_PLACEMENTS, &[])
            .query("service", &self.service)
            .query("after", &self.after)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::ListPlacementsResponse| &reply.header)
    }
}

impl Call for wire::ListUnservedRoutesRequest {
    type Reply = wire::ListUnservedRoutesResponse;
}

impl Request for wire::ListUnservedRoutesRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::PLACEMENTS_LIST_UNSERVED_ROUTES,
            label: "routes",
            is_read_only: true,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::PLACEMENTS_LIST_UNSERVED_ROUTES, &[])
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::ListUnservedRoutesResponse| &reply.header)
    }
}

impl Call for wire::RemovePlacementRequest {
    type Reply = wire::RemovePlacementResponse;
}

impl Request for wire::RemovePlacementRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::PLACEMENTS_REMOVE_PLACEMENT,
            label: "deploys",
            is_read_only: false,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::PLACEMENTS_REMOVE_PLACEMENT, &[&self.service, &self.host])
            .query("by", &self.by)
            .query("why", &self.why)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::RemovePlacementResponse| &reply.header)
    }
}

impl Call for wire::RestartServiceRequest {
    type Reply = wire::DeployResponse;
}

impl Request for wire::RestartServiceRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::PLACEMENTS_RESTART_SERVICE,
            label: "deploys",
            is_read_only: false,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::PLACEMENTS_RESTART_SERVICE, &[&self.service]).json(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::DeployResponse| &reply.header)
    }
}

impl Call for wire::DeregisterRequest {
    type Reply = wire::DeregisterResponse;
}

impl Request for wire::DeregisterRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::REGISTRY_DEREGISTER,
            label: "deregister",
            is_read_only: false,
            is_idempotent: !self.client.is_empty(),
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::REGISTRY_DEREGISTER, &[&self.id])
            .query("reg_rev", &self.reg_rev)
            .query("by", &self.by)
            .query("why", &self.why)
            .query("client", &self.client)
            .query("seq", &self.seq)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::DeregisterResponse| &reply.header)
    }
}

impl Call for wire::GetRequest {
    type Reply = wire::GetResponse;
}

impl Request for wire::GetRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::REGISTRY_GET,
            label: "get",
            is_read_only: true,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::REGISTRY_GET, &[&self.id])
            .query("consistency", &self.consistency())
            .query("min_revision", &self.min_revision)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::GetResponse| &reply.header)
    }
}

impl Call for wire::HeartbeatRequest {
    type Reply = wire::HeartbeatResponse;
}

impl Request for wire::HeartbeatRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::REGISTRY_HEARTBEAT,
            label: "heartbeat",
            is_read_only: false,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        heartbeat_over_rest(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::HeartbeatResponse| &reply.header)
    }
}

impl Call for wire::ListRequest {
    type Reply = wire::ListResponse;
}

impl Request for wire::ListRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::REGISTRY_LIST,
            label: "get_healthy_services",
            is_read_only: true,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        list_over_rest(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::ListResponse| &reply.header)
    }
}

impl Call for wire::ListServicesRequest {
    type Reply = wire::ListServicesResponse;
}

impl Request for wire::ListServicesRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::REGISTRY_LIST_SERVICES,
            label: "list_services",
            is_read_only: true,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::REGISTRY_LIST_SERVICES, &[])
            .query("consistency", &self.consistency())
            .query("min_revision", &self.min_revision)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::ListServicesResponse| &reply.header)
    }
}

impl Call for wire::RegisterRequest {
    type Reply = wire::RegisterResponse;
}

impl Request for wire::RegisterRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::REGISTRY_REGISTER,
            label: "register",
            is_read_only: false,
            is_idempotent: !self.client.is_empty(),
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        register_over_rest(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::RegisterResponse| &reply.header)
    }
}

impl Call for wire::SetStatusRequest {
    type Reply = wire::SetStatusResponse;
}

impl Request for wire::SetStatusRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::REGISTRY_SET_STATUS,
            label: "set_status",
            is_read_only: false,
            is_idempotent: !self.client.is_empty(),
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::REGISTRY_SET_STATUS, &[&self.id]).json(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::SetStatusResponse| &reply.header)
    }
}

impl Call for wire::FollowRequest {
    type Reply = wire::FollowResponse;
}

impl Request for wire::FollowRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::ROLLOUTS_FOLLOW,
            label: "deploys",
            is_read_only: true,
            is_idempotent: true,
            configured_only: false,
            wait_ms: follow_ms(self),
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::ROLLOUTS_FOLLOW, &[&self.service, &self.id]).json(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::FollowResponse| &reply.header)
    }
}

impl Call for wire::ListDeploysRequest {
    type Reply = wire::ListDeploysResponse;
}

impl Request for wire::ListDeploysRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::ROLLOUTS_LIST_DEPLOYS,
            label: "deploys",
            is_read_only: true,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::ROLLOUTS_LIST_DEPLOYS, &[])
            .query("service", &self.service)
            .query("limit", &self.limit)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::ListDeploysResponse| &reply.header)
    }
}

impl Call for wire::PromoteDeployRequest {
    type Reply = wire::DeployResponse;
}

impl Request for wire::PromoteDeployRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::ROLLOUTS_PROMOTE_DEPLOY,
            label: "deploys",
            is_read_only: false,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::ROLLOUTS_PROMOTE_DEPLOY, &[&self.service]).json(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::DeployResponse| &reply.header)
    }
}

impl Call for wire::RollBackDeployRequest {
    type Reply = wire::DeployResponse;
}

impl Request for wire::RollBackDeployRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::ROLLOUTS_ROLL_BACK_DEPLOY,
            label: "deploys",
            is_read_only: false,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::ROLLOUTS_ROLL_BACK_DEPLOY, &[&self.service]).json(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::DeployResponse| &reply.header)
    }
}

impl Call for wire::StartDeployRequest {
    type Reply = wire::DeployResponse;
}

impl Request for wire::StartDeployRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::ROLLOUTS_START_DEPLOY,
            label: "deploys",
            is_read_only: false,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::ROLLOUTS_START_DEPLOY, &[&self.service]).json(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::DeployResponse| &reply.header)
    }
}

impl Call for wire::ListRoutesRequest {
    type Reply = wire::ListRoutesResponse;
}

impl Request for wire::ListRoutesRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::ROUTES_LIST_ROUTES,
            label: "routes",
            is_read_only: true,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::ROUTES_LIST_ROUTES, &[])
            .query("service", &self.service)
            .query("search", &self.search)
            .query("page_size", &self.page_size)
            .query("page_token", &self.page_token)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::ListRoutesResponse| &reply.header)
    }
}

impl Call for wire::SetRoutesRequest {
    type Reply = wire::SetRoutesResponse;
}

impl Request for wire::SetRoutesRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::ROUTES_SET_ROUTES,
            label: "routes",
            is_read_only: false,
            is_idempotent: true,
            configured_only: false,
            wait_ms: set_routes_ms(self),
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::ROUTES_SET_ROUTES, &[&self.service]).json(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::SetRoutesResponse| &reply.header)
    }
}

impl Call for wire::GetSettingsRequest {
    type Reply = wire::SettingsResponse;
}

impl Request for wire::GetSettingsRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::SETTINGS_GET_SETTINGS,
            label: "settings",
            is_read_only: true,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::SETTINGS_GET_SETTINGS, &[&self.service])
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::SettingsResponse| &reply.header)
    }
}

impl Call for wire::ListSettingsRequest {
    type Reply = wire::ListSettingsResponse;
}

impl Request for wire::ListSettingsRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::SETTINGS_LIST_SETTINGS,
            label: "settings",
            is_read_only: true,
            is_idempotent: true,
            configured_only: false,
            wait_ms: self.wait_ms,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::SETTINGS_LIST_SETTINGS, &[])
            .query("after_revision", &self.after_revision)
            .query("wait_ms", &self.wait_ms)
            .query("history", &self.history)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::ListSettingsResponse| &reply.header)
    }
}

impl Call for wire::UpdateSettingsRequest {
    type Reply = wire::SettingsResponse;
}

impl Request for wire::UpdateSettingsRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::SETTINGS_UPDATE_SETTINGS,
            label: "settings",
            is_read_only: false,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::SETTINGS_UPDATE_SETTINGS, &[&self.service]).json(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::SettingsResponse| &reply.header)
    }
}

impl Call for wire::ListReportsRequest {
    type Reply = wire::ListReportsResponse;
}

impl Request for wire::ListReportsRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::TABLES_LIST_REPORTS,
            label: "roster",
            is_read_only: true,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::TABLES_LIST_REPORTS, &[])
            .query("table", &self.table)
            .query("prefix", &self.prefix)
            .query("topic", &self.topic)
            .query("service", &self.service)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::ListReportsResponse| &reply.header)
    }
}

impl Call for wire::ReadRowsRequest {
    type Reply = wire::ReadRowsResponse;
}

impl Request for wire::ReadRowsRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::TABLES_READ_ROWS,
            label: "tables",
            is_read_only: true,
            is_idempotent: true,
            configured_only: false,
            wait_ms: self.wait_ms,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::TABLES_READ_ROWS, &[&self.table])
            .query("prefix", &self.prefix)
            .query("cursor", &self.cursor)
            .query("wait_ms", &self.wait_ms)
            .query("with_deleted", &self.with_deleted)
            .query("history", &self.history)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::ReadRowsResponse| &reply.header)
    }
}

impl Call for wire::ReportRequest {
    type Reply = wire::ReportResponse;
}

impl Request for wire::ReportRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::TABLES_REPORT,
            label: "acknowledge",
            is_read_only: false,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::TABLES_REPORT, &[]).json(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::ReportResponse| &reply.header)
    }
}

impl Call for wire::RestoreRowsRequest {
    type Reply = wire::RestoreRowsResponse;
}

impl Request for wire::RestoreRowsRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::TABLES_RESTORE_ROWS,
            label: "restore",
            is_read_only: false,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::TABLES_RESTORE_ROWS, &[&self.table]).json(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::RestoreRowsResponse| &reply.header)
    }
}

impl Call for wire::WaitTableRequest {
    type Reply = wire::WaitTableResponse;
}

impl Request for wire::WaitTableRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::TABLES_WAIT_TABLE,
            label: "barrier",
            is_read_only: true,
            is_idempotent: true,
            configured_only: false,
            wait_ms: self.deadline_ms(),
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::TABLES_WAIT_TABLE, &[&self.table]).json(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::WaitTableResponse| &reply.header)
    }
}

impl Call for wire::WriteRowsRequest {
    type Reply = wire::WriteRowsResponse;
}

impl Request for wire::WriteRowsRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::TABLES_WRITE_ROWS,
            label: "tables",
            is_read_only: false,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::TABLES_WRITE_ROWS, &[&self.table]).json(self)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::WriteRowsResponse| &reply.header)
    }
}

impl Call for wire::ListTrafficRequest {
    type Reply = wire::ListTrafficResponse;
}

impl Request for wire::ListTrafficRequest {
    fn policy(&self) -> Policy {
        Policy {
            call: &calls::TRAFFIC_LIST_TRAFFIC,
            label: "traffic",
            is_read_only: true,
            is_idempotent: true,
            configured_only: false,
            wait_ms: 0,
        }
    }
    fn protobuf(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
    fn rest(&self) -> RestRequest {
        RestRequest::new(&calls::TRAFFIC_LIST_TRAFFIC, &[])
            .query("service", &self.service)
            .query("instances", &self.instances)
            .query("history", &self.history)
    }
    fn decode(&self, body: Encoded<'_>) -> Result<Reply, String> {
        body.decode(|reply: &wire::ListTrafficResponse| &reply.header)
    }
}
