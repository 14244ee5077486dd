//! What nodes, clients and `doctor` share about the cluster and the history that a client follows.

/// In a request, the cluster that the client follows, or [`ANY_CLUSTER`]. In the response, the cluster that served it.
pub const CLUSTER_HEADER: &str = "flux-cluster";

/// The value of that request header until the client has a cluster.
pub const ANY_CLUSTER: &str = "any";

/// In a response, the cluster that refused the request because it was meant for another.
pub const OTHER_CLUSTER_HEADER: &str = "flux-other-cluster";

/// The header with which a watch of instances sends its history position, and asks for later ones.
pub const HISTORY_HEADER: &str = "flux-history";

/// The value of that header until the watch has a position.
pub const NO_HISTORY: &str = "none";

/// The most earlier positions in one report.
pub const EARLIER_HISTORIES_MAX: usize = 8;
