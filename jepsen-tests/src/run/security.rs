//! Security in a fault run: the clients' token, and the check that the nodes really enforce it.

use anyhow::ensure;
use cluster::{
    Cluster,
    internal::{Access, http::get_with},
};

use super::READY_WITHIN;
use crate::plan::nemesis::Profile;

/// The name of the clients' token. It is replicated, unlike the root token, which the nemesis uses.
const TOKEN: &str = "clients";

/// Fails if `profile` has a fault that cannot be combined with TLS.
pub(super) fn check_profile(profile: Profile) -> anyhow::Result<()> {
    let why = match profile {
        Profile::Clocks | Profile::Everything => "sets clocks to a time before the certificates are valid",
        Profile::Operations => "sends plain text to exhaust a node's memory",
        _ => return Ok(()),
    };
    anyhow::bail!("--secure cannot be used with the profile {profile}, which {why}; choose another profile")
}

/// Creates the clients' token, and checks that every node refuses plain text and requests without a token.
pub(super) async fn client_access(cluster: &Cluster, nodes: &[(String, String)]) -> anyhow::Result<Access> {
    let urls: Vec<String> = nodes.iter().map(|(_, rest)| rest.clone()).collect();
    // Clients also read every node's status, which `register` alone does not allow.
    cluster.security().create_token(&urls, TOKEN, &["register", "read", "kv-write"]).await?;
    let access = cluster.security().access(TOKEN)?;
    for url in urls.iter().map(|url| format!("{url}/v1/instances")) {
        let anonymous = get_with(&access.anonymous(), &url, READY_WITHIN).await?.status;
        let plain = get_with(&access, &url.replace("https://", "http://"), READY_WITHIN).await?.status;
        ensure!(
            (anonymous, plain) == (401, 400),
            "{url} is not secure: it returned {anonymous} without a token and {plain} without TLS"
        );
    }
    Ok(access)
}
