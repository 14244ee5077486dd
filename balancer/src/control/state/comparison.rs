//! Compares the endpoints that the strategy `adaptive` uses, to eject outliers and to say which get less traffic.

use std::collections::BTreeMap;
use std::time::Instant;

use super::State;
use crate::adaptive::{Baseline, Vitals};
use crate::control::endpoint_state::EndpointState;
use crate::control::notes::Findings;
use crate::pool::clock_micros;

impl State {
    /// Returns the results of the last comparison, once.
    pub(in crate::control) fn take_findings(&mut self) -> Option<Findings> {
        self.findings.take()
    }

    pub(super) fn compare_endpoints(&mut self, now: Instant) {
        let mut services: BTreeMap<&str, Vec<&EndpointState>> = BTreeMap::new();
        for member in self.endpoints.iter().filter(|it| it.endpoint.vitals.started_at() > 0) {
            match member.is_up() {
                true => services.entry(&member.record.service).or_default().push(member),
                false => member.endpoint.set_note(None),
            }
        }
        let mut findings = Findings { refused: self.take_refusals(), ..Findings::default() };
        let (mut outliers, time) = (Vec::new(), clock_micros(now));
        for mut members in services.into_values() {
            // Similar ids often share a host, and so its faults.
            members.sort_unstable_by_key(|member| member.endpoint.id_hash);
            for (members, group) in groups(&members) {
                let baseline = Baseline::of(&group, time);
                for member in members {
                    let note = baseline.describe(&member.endpoint.vitals, time);
                    findings.avoided.extend(note.clone().map(|why| (member.endpoint.clone(), why)));
                    member.endpoint.set_note(note);
                }
            }
            members.sort_by(|a, b| a.record.version.cmp(&b.record.version));
            for (members, group) in
                members.chunk_by(|a, b| a.record.version == b.record.version).flat_map(groups)
            {
                for member in members {
                    let why =
                        Baseline::ejection(&member.endpoint.vitals, &group, clock_micros(member.since), time);
                    outliers.extend(why.map(|why| (member.record.id.clone(), why)));
                }
            }
        }
        self.findings = Some(findings);
        if self.policy.outlier.compares {
            outliers.into_iter().for_each(|(id, why)| self.try_eject(&id, &why, now));
        }
    }
}

/// Divides `members` into parts, each with the group that it is compared with. The last group overlaps the one before.
fn groups<'a>(
    members: &'a [&'a EndpointState],
) -> impl Iterator<Item = (&'a [&'a EndpointState], Vec<&'a Vitals>)> {
    members.chunks(Baseline::GROUP_MAX).enumerate().map(move |(index, part)| {
        let group =
            members[..index * Baseline::GROUP_MAX + part.len()].iter().rev().take(Baseline::GROUP_MAX);
        (part, group.map(|member| &member.endpoint.vitals).collect())
    })
}
