//! The client's calls for deploys: barriers, the roster and service settings.

use std::sync::Arc;
use std::time::Duration;

use proto::registry::v1 as wire;
use serde::Serialize;

use super::Client;
use crate::deploys::barrier::Subject;
use crate::{Answer, Barrier, Error, Participant, Settings, SettingsChange, SettingsWatch};

/// An entry of the roster, as returned by [`Client::participants`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ParticipantInfo {
    /// The id, which is unique to one process.
    pub id: String,
    /// The name, which for a balancer is its `--name`.
    pub name: String,
    /// The only service that the participant sends requests to. Empty means any service.
    pub service: String,
    /// Whether the participant is in contact with the leader.
    pub state: ParticipantState,
    /// The last catalog revision that it acknowledged.
    pub revision: u64,
    /// The number of revisions that it is behind the leader.
    pub lag: u64,
    /// The time since its last acknowledgement, or since the leader took office.
    #[serde(rename = "silent_ms", serialize_with = "crate::values::instance::as_millis")]
    pub silent: Duration,
}

/// Whether a participant is in contact with the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum ParticipantState {
    /// It sends acknowledgements.
    Connected,
    /// It is silent, but barriers still wait for it.
    Unreachable,
    /// It has been silent for so long that barriers no longer wait for it.
    Lost,
    /// It is a host's balancer, and has stopped gracefully. [`Client::participants`] omits those.
    Stopped,
}

impl ParticipantState {
    /// Returns the lowercase name used in `registryctl` tables and JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            ParticipantState::Connected => "connected",
            ParticipantState::Unreachable => "unreachable",
            ParticipantState::Lost => "lost",
            ParticipantState::Stopped => "stopped",
        }
    }
}

/// Barriers, the roster and the settings of services.
impl Client {
    /// Returns a barrier that holds once the instance `id` is in rotation at every balancer that routes to it.
    pub fn ready_barrier(&self, id: &str) -> Barrier {
        Barrier::new(Arc::clone(&self.dispatcher), Subject::Ready { id: id.to_owned() })
    }

    /// Returns a barrier that sets the instance `id` to draining once its service's `min_ready` allows it. It holds once
    /// no balancer has or will have a request for the instance, and the service's `min_drain` has passed.
    pub fn drain(&self, id: &str) -> Barrier {
        let subject = Subject::Drained { id: id.to_owned(), why: self.why.to_string() };
        Barrier::new(Arc::clone(&self.dispatcher), subject)
    }

    /// Returns a barrier that holds once every balancer has applied a [`Settings::revision`].
    pub fn settings_barrier(&self, revision: u64) -> Barrier {
        Barrier::new(Arc::clone(&self.dispatcher), Subject::Settings { revision, why: self.why.to_string() })
    }

    /// Joins the roster of deploy barriers under `name`, for a program that picks instances by itself. `service` is the
    /// only service that it sends requests to, or `None` for any.
    ///
    /// # Panics
    ///
    /// If called outside a Tokio runtime.
    pub fn participate(&self, name: &str, service: Option<&str>) -> Participant {
        Participant::begin(Arc::clone(&self.dispatcher), name, service.unwrap_or(""), None)
    }

    /// Lists the balancers and other participants that barriers wait for.
    pub async fn participants(&self) -> Result<Answer<Vec<ParticipantInfo>>, Error> {
        let answer = self.dispatcher.call(wire::ListParticipantsRequest {}).await?;
        Ok(answer.map(|reply| reply.participants.into_iter().map(Into::into).collect()))
    }

    /// Removes a participant from the roster. The value is `false` if it was not on it. One that is still running joins
    /// again.
    pub async fn remove_participant(&self, id: &str) -> Result<Answer<bool>, Error> {
        let (id, by, why) = (id.to_owned(), self.dispatcher.name.clone(), self.why.to_string());
        Ok(self.dispatcher.call(wire::LeaveRequest { id, by, why }).await?.map(|reply| reply.found))
    }

    /// Returns the settings of `service`, as the only entry of [`Settings::services`]. The read is linearizable.
    pub async fn service_settings(&self, service: &str) -> Result<Answer<Settings>, Error> {
        let request = wire::GetSettingsRequest { service: service.to_owned() };
        Ok(self.dispatcher.call(request).await?.map(settings))
    }

    /// Returns the settings of all services that have any. The read is linearizable.
    pub async fn settings(&self) -> Result<Answer<Settings>, Error> {
        let answer = self.dispatcher.call(wire::ListSettingsRequest::default()).await?;
        Ok(answer.map(|reply| Settings::new(reply.settings_revision, reply.settings)))
    }

    /// Changes the settings of `service`, which need not have instances. Returns its new settings.
    pub async fn set_service_settings(
        &self,
        service: &str,
        change: SettingsChange,
    ) -> Result<Answer<Settings>, Error> {
        let mut request = wire::UpdateSettingsRequest { service: service.to_owned(), ..Default::default() };
        request.by.clone_from(&self.dispatcher.name);
        request.why = self.why.to_string();
        request.min_ready = change.min_ready;
        request.min_drain_ms =
            change.min_drain.map(|time| u32::try_from(time.as_millis()).unwrap_or(u32::MAX));
        request.internal = change.internal;
        request.max_requests = change.max_requests;
        request.alerts_off = change.alerts_off;
        request.clear_traffic = change.traffic.as_ref().is_some_and(|traffic| traffic.is_empty());
        request.traffic = change.traffic.unwrap_or_default();
        request.clear_previous_traffic = change.previous_traffic.as_ref().is_some_and(Vec::is_empty);
        request.previous_traffic = change.previous_traffic.into_iter().flatten().map(Into::into).collect();
        let calls = change.calls;
        request.response_timeout_ms = calls.response_timeout_ms;
        request.retry = calls.retry.map(|retry| retry.to_string());
        request.add_prefix = calls.add_prefix;
        request.tcp_port = calls.tcp_port.map(u32::from);
        request.tcp_tag = calls.tcp_tag;
        Ok(self.dispatcher.call(request).await?.map(settings))
    }

    /// Follows the settings of all services.
    ///
    /// # Panics
    ///
    /// If called outside a Tokio runtime.
    pub fn watch_settings(&self) -> SettingsWatch {
        SettingsWatch::begin(Arc::clone(&self.dispatcher))
    }
}

fn settings(reply: wire::SettingsResponse) -> Settings {
    Settings::new(reply.settings_revision, reply.settings)
}

#[doc(hidden)]
impl From<wire::Participant> for ParticipantInfo {
    fn from(participant: wire::Participant) -> ParticipantInfo {
        use wire::participant::State;
        let state = match participant.state() {
            State::Connected => ParticipantState::Connected,
            State::Unreachable | State::Unspecified => ParticipantState::Unreachable,
            State::Lost => ParticipantState::Lost,
        };
        let wire::Participant { id, name, service, revision, lag, silent_ms, .. } = participant;
        ParticipantInfo { id, name, service, state, revision, lag, silent: Duration::from_millis(silent_ms) }
    }
}
