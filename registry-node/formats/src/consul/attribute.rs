//! The keys of `Foreign::attributes` of a Consul instance. They are stored, so they must not change.

/// The node's address. Always present.
pub const NODE_ADDRESS: &str = "node_address";
/// The service's own address. If it is absent, the service is at the node's address.
pub const ADDRESS: &str = "address";
/// `Weights.Passing`. If it is absent, the weight is 1.
pub const WEIGHT_PASSING: &str = registry_catalog::WEIGHT_ATTRIBUTE;
/// `Weights.Warning`. If it is absent, the weight is 1.
pub const WEIGHT_WARNING: &str = "weight_warning";
/// `true` if `EnableTagOverride` was set.
pub const TAG_OVERRIDE: &str = "enable_tag_override";
/// `true` if the instance was registered through `catalog/register`.
pub const EXTERNAL: &str = registry_catalog::EXTERNAL_ATTRIBUTE;
/// The prefix of each key of `NodeMeta`.
pub const NODE_META: &str = "node_meta.";
/// The prefix of each key of an external node's `TaggedAddresses`.
pub const NODE_TAGGED_ADDRESS: &str = "node_tagged_address.";
/// The prefix of each key of the service's `TaggedAddresses`. The value is the port, a space and the address.
pub const TAGGED_ADDRESS: &str = "tagged_address.";
/// Precedes the id of a check. The value is its [`Thresholds`](super::Thresholds), separated by spaces.
pub const THRESHOLDS: &str = "thresholds.";
