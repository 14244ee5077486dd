//! How a balancer reports the requests that it has refused, as notices on [`Table::INSTANCE_NOTES`](crate::Table::INSTANCE_NOTES).

/// Follows the service in the key of the notice that its requests are refused again and again at their limit.
pub const OVERLOAD_NOTICE_SUFFIX: &str = "\t\toverloaded";

/// Follows the service in the key of the notice that counts its refused requests. The text is the count in decimal. It only
/// grows while the notice exists.
pub const REFUSED_NOTICE_SUFFIX: &str = "\t\trefused";
