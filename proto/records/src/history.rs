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

/// Where a cluster's data comes from, after `init --restore` or `recover`. It is stored as JSON in
/// [`Table::Hosts`](crate::Table), and is in no backup.
#[derive(Clone, Debug, serde::Deserialize, serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub struct DataSource {
    /// The cluster that had the data.
    pub cluster_id: String,
    /// That cluster's backups from below this position in its log have nothing that the data has not had.
    pub index: u64,
}

impl DataSource {
    /// The key of the row.
    pub const KEY: &str = "rebuilt-from";

    /// Returns the stored form.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("the fields are plain data")
    }
}
