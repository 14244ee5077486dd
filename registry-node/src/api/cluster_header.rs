//! Refuses the requests that a client meant for another cluster, before they have any effect.

use axum::{
    http::{HeaderMap, HeaderValue},
    response::Response,
};
use flux_records::history::{ANY_CLUSTER, CLUSTER_HEADER, OTHER_CLUSTER_HEADER};
use registry_core::{consensus, registry::Gate};

use crate::http::reply;

/// This node's cluster id as a header value.
pub struct ClusterHeader(HeaderValue);

impl ClusterHeader {
    pub fn new(gate: &Gate) -> ClusterHeader {
        let value = HeaderValue::from_str(&gate.header().cluster_id);
        ClusterHeader(value.unwrap_or(HeaderValue::from_static("invalid")))
    }

    /// Returns the response to a request that names neither this cluster nor one that it was recovered from.
    pub fn refusal(&self, gate: &Gate, headers: &HeaderMap, grpc: bool) -> Option<Response> {
        let meant = headers.get(CLUSTER_HEADER).filter(|meant| **meant != self.0 && *meant != ANY_CLUSTER)?;
        if meant.to_str().is_ok_and(|meant| gate.descends_from(meant)) {
            return None;
        }
        let own = gate.header().cluster_id;
        let why = format!("this node belongs to another cluster, {own}, than the client follows");
        let mut response = reply::reject(grpc, &consensus::Error::NotReady { why }.into());
        response.headers_mut().insert(OTHER_CLUSTER_HEADER, self.0.clone());
        Some(response)
    }

    /// Tells a client that has named its cluster which one has served the request.
    pub fn confirm(&self, response: &mut Response) {
        response.headers_mut().insert(CLUSTER_HEADER, self.0.clone());
    }
}
