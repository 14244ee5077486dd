//! The calls that deploys and balancers use: barriers, the roster, deploys, placements, jobs, pauses, traffic and output.

pub(super) mod availability;
pub(super) mod barriers;
pub(super) mod engine;
pub(super) mod jobs;
pub(super) mod logs;
pub(super) mod overview;
pub(super) mod participants;
pub(super) mod pauses;
pub(super) mod placements;
pub(super) mod traffic;
