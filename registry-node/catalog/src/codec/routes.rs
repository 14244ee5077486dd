//! The frozen version 5 encoding of a change to routes.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::{
    Invalid, ServiceName,
    types::routes::{Route, RoutesChange},
};

#[derive(Serialize, Deserialize)]
pub struct RoutesChangeV5<'a> {
    service: &'a str,
    expected: Option<u64>,
    #[serde(borrow)]
    put: Vec<RouteV5<'a>>,
    remove: Cow<'a, [String]>,
}

#[derive(Serialize, Deserialize)]
struct RouteV5<'a> {
    id: &'a str,
    name: &'a str,
    json: &'a [u8],
    hosts: Cow<'a, [String]>,
    matches: Cow<'a, [String]>,
    shared_with: Cow<'a, [String]>,
}

impl<'a> From<&'a RoutesChange> for RoutesChangeV5<'a> {
    fn from(change: &'a RoutesChange) -> RoutesChangeV5<'a> {
        let RoutesChange { service, expected, put, remove } = change;
        let put = put.iter().map(|Route { id, name, json, hosts, matches, shared_with }| RouteV5 {
            id,
            name,
            json,
            hosts: hosts.into(),
            matches: matches.into(),
            shared_with: shared_with.into(),
        });
        RoutesChangeV5 {
            service: service.as_str(),
            expected: *expected,
            put: put.collect(),
            remove: remove.into(),
        }
    }
}

impl TryFrom<RoutesChangeV5<'_>> for RoutesChange {
    type Error = Invalid;
    fn try_from(change: RoutesChangeV5<'_>) -> Result<RoutesChange, Invalid> {
        let RoutesChangeV5 { service, expected, put, remove } = change;
        let put = put.into_iter().map(|RouteV5 { id, name, json, hosts, matches, shared_with }| Route {
            id: id.into(),
            name: name.into(),
            json: json.into(),
            hosts: hosts.into(),
            matches: matches.into(),
            shared_with: shared_with.into(),
        });
        Ok(RoutesChange {
            service: ServiceName::new(service)?,
            expected,
            put: put.collect(),
            remove: remove.into(),
        })
    }
}
