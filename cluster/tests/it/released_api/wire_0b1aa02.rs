//! The messages, fields, enums and services that `proto` gained in commit 0b1aa02. These messages may gain fields.

use std::fmt::Debug;

use proto::registry::v1::{availability_server::AvailabilityServer, *};

fields! {
    ListLossesRequest { service: String, hosts: Vec<String> }
    ListLossesResponse { header: Option<ResponseHeader>, losses: Vec<Loss> }
    Loss { service: String, need: i32, uncertain: bool, problem: String }
    ListAbsentBalancersResponse { header: Option<ResponseHeader>, balancers: Vec<AbsentBalancer> }
    AbsentBalancer { id: String, name: String, stopped: bool, revision: u64, absent_ms: u64, keeps_copies: bool }
    Placement { runs_command: bool }
    ReportRequest { closing: bool, selective_routes: Vec<SelectiveRoute> }
    SelectiveRoute { name: String, service: String, targets: Vec<SelectiveTarget> }
    SelectiveTarget { version: String, tag: String }
}

implement!([Default]: ListAbsentBalancersRequest, ListLossesRequest, SelectiveRoute, SelectiveTarget);

open_enums! {
    loss::Need { Unspecified = 0, Service = 1, Route = 2, MinReady = 3, HeldRequests = 4 }
}

service! {
    availability_server::Availability, AvailabilityServer;
    fn list_losses(ListLossesRequest) -> ListLossesResponse;
    fn list_absent_balancers(ListAbsentBalancersRequest) -> ListAbsentBalancersResponse;
}
