//! Calls to particular members: each one's status, and the transfer of leadership through a follower.

use std::time::Duration;

use futures_util::future::join_all;
use registry_envelope as envelope;
use tokio::time::{sleep, timeout};

use super::{Call, Coordinator, NodeReport, Reply, Response, decode_reply};
use crate::consensus::{Error, Member};

/// How long a member may take to report its status. The web interface asks once a second.
const STATUS_TIMEOUT: Duration = Duration::from_millis(750);
/// How long the leader may take to hand over. It exceeds the leader's own timeout.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(4);

impl Coordinator {
    /// Returns each member with its report, or with the reason why there is none. A node that is not a member lists
    /// itself too.
    pub async fn nodes(&self) -> Vec<(Member, Result<NodeReport, String>)> {
        let (own, mut members) = (self.0.consensus.status(), self.0.consensus.members());
        if let Err(at) = members.binary_search_by_key(&own.node.id, |member| member.id) {
            members.insert(at, own.node.clone());
        }
        let own = &own;
        let reports = members.into_iter().map(|member| async move {
            let report =
                if member.id == own.node.id { Ok(own.clone().into()) } else { self.report_of(&member).await };
            (member, report)
        });
        join_all(reports.collect::<Vec<_>>()).await
    }

    async fn report_of(&self, member: &Member) -> Result<NodeReport, String> {
        match self.call(member, Call::Status, STATUS_TIMEOUT).await.map(|reply| reply.result) {
            Ok(Ok(Response::Status(report))) => Ok(*report),
            Ok(_) => Err(format!("the response of node {} does not match the call", member.id)),
            Err(Error::Unknown { why } | Error::Refused { why } | Error::NotReady { why }) => Err(why),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Makes the leader hand over to `to`, or to the most up-to-date voter. The call is never repeated, because a second
    /// one would move the leadership again.
    pub async fn move_leader(&self, to: Option<u64>) -> Result<(), Error> {
        let header = self.0.consensus.header(0, 0);
        let leader = header.leader.ok_or(Error::NoLeader)?;
        let hand_over = async {
            match leader.id == header.node_id {
                true => self.0.consensus.transfer(to).await?,
                false => drop(self.call(&leader, Call::MoveLeader { to }, TRANSFER_TIMEOUT).await?),
            }
            sleep(TRANSFER_TIMEOUT).await;
            Err(Error::Unknown { why: format!("node {} has stepped down, but no node leads yet", leader.id) })
        };
        // The leader also steps down if its successor has just died, so only the next leader shows the result.
        let successor = tokio::select! {
            biased;
            successor = self.0.consensus.await_replacement(leader.id) => successor,
            failure = hand_over => return failure,
        };
        match to {
            Some(to) if to != successor => Err(Error::Unknown {
                why: format!("node {to} has not taken over, and node {successor} leads instead"),
            }),
            _ => Ok(()),
        }
    }

    pub(super) async fn call(&self, member: &Member, call: Call, limit: Duration) -> Result<Reply, Error> {
        let Member { id, peer, .. } = member;
        let late =
            |_| Error::Unknown { why: format!("node {id} did not respond within {limit:?} at {peer}") };
        let reply = self.0.consensus.call_member(member, envelope::encode(&call).into());
        decode_reply(&timeout(limit, reply).await.map_err(late)??)
    }
}
