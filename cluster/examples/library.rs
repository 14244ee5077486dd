//! Starts a cluster from a program, and restarts its leader.

use cluster::{Cluster, Options, Ports};

fn main() -> anyhow::Result<std::process::ExitCode> {
    if let Some(code) = cluster::role_main() {
        return Ok(code);
    }
    tokio::runtime::Runtime::new()?.block_on(async {
        let cluster = Cluster::launch(Options { ports: Ports::Free, ..Options::default() }).await?;
        let leader = cluster.leader().await?.expect("a ready cluster has a leader");
        cluster.kill(&leader).await?;
        cluster.start(&leader).await?;
        cluster.shutdown().await?;
        Ok(std::process::ExitCode::SUCCESS)
    })
}
