//! The `Traffic` service, and the conversion of the counts in participants' reports.

use std::time::Duration;

use flux_records::observations::{Observations, Responses};
use proto::registry::v1 as pb;
use registry_catalog::{InstanceId, Invalid, NAME_BYTES_MAX, ServiceName};
use registry_core::registry::{Answer, Error};
use registry_deploys::traffic::{
    Batch, Counts, Point, SAMPLES_MAX, STEP, Sample, ServiceTraffic, Summary, Tally, TrafficFilter,
};

use super::client::Client;
use crate::api::convert::{header, invalid, service_filter};

pub async fn list_traffic(
    request: pb::ListTrafficRequest,
    client: Client,
) -> Result<pb::ListTrafficResponse, Error> {
    let pb::ListTrafficRequest { service, instances, history, .. } = request;
    if history && service.is_empty() {
        return Err(invalid(
            "history",
            "is set without service; ask for the history of one service at a time",
        ));
    }
    let filter = TrafficFilter { service: service_filter(service)?, instances, history };
    let Answer { header: head, value: list } = client.registry.traffic(filter).await?;
    Ok(pb::ListTrafficResponse {
        header: Some(header(&head)),
        services: list.services.into_iter().map(|traffic| service_traffic(traffic, list.since_ms)).collect(),
        since_ms: list.since_ms,
        now_ms: list.now_ms,
        step_ms: STEP.as_millis() as u32,
        more: list.more,
    })
}

fn service_traffic(traffic: ServiceTraffic, since_ms: u64) -> pb::ServiceTraffic {
    let point = |Point { step, tally, p95 }| pb::TrafficPoint {
        at_ms: since_ms + (STEP * step).as_millis() as u64,
        attempts: tally.attempts,
        failures: tally.failures,
        p95_ms: p95.map(millis),
    };
    let mut out = pb::ServiceTraffic::default();
    (out.service, out.summary) = (traffic.service.to_string(), Some(summary(&traffic.summary)));
    for traffic in traffic.versions {
        let mut version = pb::VersionTraffic::default();
        (version.version, version.summary) = (traffic.version, Some(summary(&traffic.summary)));
        version.history = traffic.history.into_iter().map(point).collect();
        out.versions.push(version);
    }
    for traffic in traffic.instances {
        let mut instance = pb::InstanceTraffic::default();
        (instance.id, instance.version) = (traffic.id.to_string(), traffic.version);
        instance.summary = Some(summary(&traffic.summary));
        out.instances.push(instance);
    }
    out
}

fn summary(summary: &Summary) -> pb::TrafficSummary {
    let tally = |Tally { attempts, failures }| {
        let mut tally = pb::AttemptTally::default();
        (tally.attempts, tally.failures) = (attempts, failures);
        (attempts > 0).then_some(tally)
    };
    let (total, mut out) = (summary.total(), pb::TrafficSummary::default());
    (out.attempts, out.failures, out.failure_share) = (total.attempts, total.failures, total.failure_share());
    (out.rate, out.failing) = (summary.rate, summary.failing);
    [out.p50_ms, out.p95_ms, out.p99_ms] = summary.percentiles.map(|latency| latency.map(millis));
    [out.safe, out.other, out.repeats] = [summary.safe, summary.other, summary.repeated].map(tally);
    out
}

fn millis(latency: Duration) -> f64 {
    latency.as_micros() as f64 / 1_000.0
}

/// Validates the counts in a report.
pub fn batch(batch: pb::TrafficBatch) -> Result<Batch, Error> {
    if batch.samples.len() > SAMPLES_MAX {
        let why = format!("has {} samples; the maximum is {SAMPLES_MAX}", batch.samples.len());
        return Err(invalid("traffic", why));
    }
    let samples = batch.samples.into_iter().map(sample).collect::<Result<_, _>>();
    let samples = samples.map_err(|problem| invalid("traffic", format!("has a sample whose {problem}")))?;
    Ok(Batch { number: batch.number, age: Duration::from_millis(batch.age_ms.into()), samples })
}

fn sample(mut sample: pb::TrafficSample) -> Result<Sample, Invalid> {
    let tally = |tally: Option<pb::AttemptTally>| match tally.unwrap_or_default() {
        pb::AttemptTally { attempts, failures, .. } if failures <= attempts => {
            Ok(Tally { attempts, failures })
        }
        _ => Err(Invalid::new("failures", "exceed its attempts")),
    };
    // An instance's version can be longer than a name, and must not cost a report its other contents.
    sample.version.truncate(sample.version.floor_char_boundary(NAME_BYTES_MAX));
    let (safe, other, repeated) = (tally(sample.safe)?, tally(sample.other)?, tally(sample.repeats)?);
    let mut counts = Counts { safe, other, repeated, exempt: tally(sample.exempt)?, ..Counts::default() };
    counts.observations = sample.observations.map(observations).map(Box::new);
    for bucket in sample.latency {
        counts.latency.record(Duration::from_micros(bucket.micros.into()), bucket.count.into());
    }
    let (service, instance) = (ServiceName::new(sample.service)?, InstanceId::new(sample.instance_id)?);
    Ok(Sample { service, version: sample.version, instance, counts })
}

fn observations(all: pb::TrafficObservations) -> Observations {
    let responses = [all.safe, all.other].map(Option::unwrap_or_default).map(|it| Responses {
        succeeded: it.succeeded.into(),
        redirected: it.redirected.into(),
        refused: it.refused.into(),
        silent: it.silent.into(),
        timed_out: it.timed_out.into(),
    });
    let [served, lost, unserved, missing_images, cut] =
        [all.served, all.lost, all.unserved, all.missing_images, all.cut].map(u64::from);
    Observations { responses, served, lost, unserved, missing_images, cut }
}
