//! Conversions between the messages of barriers and the roster, and the domain types.

use std::time::Duration;

use flux_records::Cause;
use proto::registry::v1::{self as pb, barrier_response::Outcome};
use registry_catalog::{InstanceId, Invalid, NAME_BYTES_MAX, check_name};
use registry_core::registry::{Answer, Drained, Error, WAIT_MAX};
use registry_deploys::barriers::{
    Acknowledgement, Budget, Obstacle, ObstacleKind, ParticipantStatus, Receipt, SELECTOR_BYTES_MAX,
    Selectors, State, Unconfirmed, Verdict,
};

use crate::api::convert::{header, invalid};

/// The deadline of a barrier whose request sets none.
const DEADLINE_DEFAULT: Duration = Duration::from_secs(30);

/// Converts and validates `deadline_ms`.
pub fn deadline(ms: Option<u32>) -> Result<Duration, Error> {
    match ms.map_or(DEADLINE_DEFAULT, |ms| Duration::from_millis(ms.into())) {
        deadline if deadline <= WAIT_MAX => Ok(deadline),
        deadline => {
            let why = format!("is {}; the maximum is {}", deadline.as_millis(), WAIT_MAX.as_millis());
            Err(invalid("deadline_ms", why))
        }
    }
}

/// Converts and validates an acknowledgement, except for its cluster id.
pub fn acknowledgement(request: pb::AcknowledgeRequest) -> Result<Acknowledgement, Error> {
    let pb::AcknowledgeRequest {
        id,
        revision,
        settings_revision,
        seq,
        base_seq,
        obstacles,
        cleared,
        selectors,
        ..
    } = request;
    check_name("id", &id)?;
    if seq <= base_seq {
        return Err(invalid("seq", format!("is {seq}; it must start at 1 and be greater than base_seq")));
    }
    let cleared = cleared.into_iter().map(|id| instance_id("cleared", id));
    Ok(Acknowledgement {
        id,
        revision,
        settings_revision,
        seq,
        base_seq,
        obstacles: obstacles.into_iter().map(obstacle).collect::<Result<_, _>>()?,
        cleared: cleared.collect::<Result<_, _>>()?,
        selectors: selectors.map(self::selectors).transpose()?,
    })
}

fn selectors(list: pb::Selectors) -> Result<Selectors, Error> {
    let selectors: Selectors = list.selectors.into_iter().map(|one| (one.service, one.version)).collect();
    match selectors.bytes() {
        ..=SELECTOR_BYTES_MAX => Ok(selectors),
        bytes => {
            let why =
                format!("has {bytes} bytes; the maximum is {SELECTOR_BYTES_MAX}, so leave the field out");
            Err(invalid("selectors", why))
        }
    }
}

fn obstacle(obstacle: pb::Obstacle) -> Result<(InstanceId, Obstacle), Error> {
    let pb::Obstacle { instance_id: id, kind, reason, cause } = obstacle;
    let id = instance_id("obstacles.instance_id", id)?;
    let kind = match pb::obstacle::Kind::try_from(kind) {
        Ok(pb::obstacle::Kind::NotReady) => ObstacleKind::NotReady,
        Ok(pb::obstacle::Kind::InUse) => ObstacleKind::InUse,
        _ => return Err(invalid("obstacles.kind", format!("of {id:?} must be NOT_READY or IN_USE"))),
    };
    if reason.len() > NAME_BYTES_MAX {
        let why = format!("of {id:?} has {} bytes; at most {NAME_BYTES_MAX} are allowed", reason.len());
        return Err(invalid("obstacles.reason", why));
    }
    Ok((id, Obstacle { kind, reason, cause: Cause::named(&cause) }))
}

fn instance_id(field: &'static str, id: String) -> Result<InstanceId, Invalid> {
    InstanceId::new(id).map_err(|invalid| Invalid { field, ..invalid })
}

/// Builds the response to an acknowledgement.
pub fn receipt(answer: Answer<Receipt>) -> pb::AcknowledgeResponse {
    let result = match answer.value {
        Receipt::Accepted => pb::acknowledge_response::Result::Accepted,
        Receipt::SendAll => pb::acknowledge_response::Result::SendAll,
        Receipt::NotJoined => pb::acknowledge_response::Result::NotJoined,
    };
    pb::AcknowledgeResponse { header: Some(header(&answer.header)), result: result.into() }
}

/// Builds the list of participants.
pub fn participants(answer: Answer<Vec<ParticipantStatus>>) -> pb::ListParticipantsResponse {
    let participants = answer.value.into_iter().map(|it| participant(it, answer.header.revision)).collect();
    pb::ListParticipantsResponse { header: Some(header(&answer.header)), participants }
}

/// Converts a participant. `leader_revision` is the leader's catalog revision.
pub fn participant(status: ParticipantStatus, leader_revision: u64) -> pb::Participant {
    let ParticipantStatus { id, name, service, state, revision, silent } = status;
    let state = match state {
        State::Connected => pb::participant::State::Connected,
        State::Unreachable => pb::participant::State::Unreachable,
        State::Lost => pb::participant::State::Lost,
    };
    pb::Participant {
        id,
        name,
        service: service.map(String::from).unwrap_or_default(),
        state: state.into(),
        revision,
        lag: leader_revision.saturating_sub(revision),
        silent_ms: silent.as_millis() as u64,
    }
}

/// Builds the response to a barrier.
pub fn verdict(answer: Answer<Verdict>) -> pb::BarrierResponse {
    let Verdict { holds, confirmed, unconfirmed, lost, warnings, min_drain_left_s, unaware, cache_time } =
        answer.value;
    pb::BarrierResponse {
        header: Some(header(&answer.header)),
        outcome: if holds { Outcome::Confirmed } else { Outcome::TimedOut }.into(),
        confirmed,
        unconfirmed: self::unconfirmed(unconfirmed),
        lost: self::unconfirmed(lost),
        warnings,
        budget: None,
        min_drain_left_s,
        cache_time_s: cache_time.as_secs() as u32,
        unaware,
    }
}

/// Converts the participants that have not confirmed a barrier.
pub fn unconfirmed(list: Vec<Unconfirmed>) -> Vec<pb::Unconfirmed> {
    let convert = |Unconfirmed { id, name, reason, cause }| pb::Unconfirmed {
        id,
        name,
        reason,
        cause: cause.name().to_owned(),
    };
    list.into_iter().map(convert).collect()
}

/// Builds the response to a drain.
pub fn drained(answer: Answer<Drained>) -> pb::BarrierResponse {
    let Budget { min_ready, ready, unreported, .. } = match answer.value {
        Drained::Barrier(value) => return verdict(Answer { header: answer.header, value }),
        Drained::BudgetNotMet(budget) => budget,
    };
    let warning = |name: &String| format!("no instance counts as ready until balancer {name} has reported");
    pb::BarrierResponse {
        header: Some(header(&answer.header)),
        outcome: Outcome::BudgetNotMet.into(),
        warnings: unreported.iter().map(warning).collect(),
        budget: Some(pb::Budget { min_ready, ready: ready.iter().map(InstanceId::to_string).collect() }),
        ..Default::default()
    }
}
