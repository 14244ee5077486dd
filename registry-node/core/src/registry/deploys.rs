//! The calls that deploys and balancers use: barriers, the roster, deploys, placements, pauses, traffic and output.

pub(super) mod availability;
pub(super) mod barriers;
pub(super) mod engine;
pub(super) mod logs;
pub(super) mod overview;
pub(super) mod participants;
pub(super) mod pauses;
pub(super) mod placements;
pub(super) mod traffic;
