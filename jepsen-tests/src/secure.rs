//! The security migration test: secures a running cluster node by node, and then rotates its CA and tokens, under load.
//! No request may fail and no acknowledged write may be lost. The steps are those of `docs/reference/manual-operation.md`.

mod files;
#[cfg(test)]
mod tests;

use std::{path::Path, time::Instant};

use anyhow::{Context as _, Result, ensure};
use cluster::{
    Cluster, Kind, Options, Ports, ProcessSpec,
    internal::{Access, http::get_with},
};
use nix::sys::signal::Signal;

use self::files::{CONFIG, Files, new_root_token};
use crate::steady_load::{Load, POLL_INTERVAL, TIMEOUT, Totals, check_nodes_agree, own_address};

/// The keys that the migration adds to a node's configuration file, and keeps.
const CREDENTIALS: &str =
    "tlsCert: node.pem\ntlsKey: node-key.pem\ntlsCa: ca.pem\nrootTokenFile: root.token\n";
/// The keys that keep old clients working meanwhile.
const ALLOW: &str = "tlsMode: allow\n";
const PREFER: &str = "tlsMode: prefer\n";
const ANONYMOUS: &str = "anonymous: {10.0.0.0/24: [admin], 127.0.0.0/8: [admin]}\n";

/// The timeouts allow for an unoptimised build on a busy machine, so that leadership moves only at restarts.
const NODE_ARGS: [&str; 2] = ["--election-min-ms=1000", "--election-max-ms=2000"];
const NODES: [&str; 3] = ["node-1", "node-2", "node-3"];
/// The clients' tokens and their grants.
const TOKENS: [(&str, &str); 3] =
    [("balancer", "balance"), ("backend", "register:hello"), ("writer", "register:steady-*")];
/// The requests through each balancer, and the writes, that must succeed after each step.
const PROGRESS: u64 = 15;

/// Runs the test in `dir`. Prints each step.
pub async fn run(dir: &Path) -> Result<Totals> {
    let options = Options {
        dir: Some(dir.to_owned()),
        backends: 2,
        host: own_address(),
        ports: Ports::Free,
        node_args: NODE_ARGS.map(String::from).to_vec(),
        exe: Some(cluster::internal::executable::path()),
        ..Options::default()
    };
    let files = Files { host: options.host, dir: std::path::absolute(dir)? };
    let cluster = Cluster::launch(options).await.context("cannot start the open cluster")?;
    let mut load = Load::start(&cluster)?;
    load.add_reconnecting_writer();
    let migration = Migration { cluster, load, files };
    Box::pin(migration.secure()).await.context("while securing the cluster")?;
    Box::pin(migration.rotate_ca()).await.context("while rotating the CA")?;
    Box::pin(migration.rotate_tokens()).await.context("while rotating the tokens")?;
    let Migration { cluster, load, .. } = migration;
    let totals = load.finish().await?;
    check_nodes_agree(&cluster).await?;
    cluster.shutdown().await?;
    Ok(totals)
}

struct Migration {
    cluster: Cluster,
    load: Load,
    files: Files,
}

impl Migration {
    async fn secure(&self) -> Result<()> {
        let Self { cluster, load, files } = self;
        load.await_progress(PROGRESS).await?;
        println!("creating the CA, the certificates and the root token");
        files.registryctl(&["tls", "init", "--dir", "security"]).await?;
        let root = new_root_token();
        for (id, node) in (1..).zip(NODES) {
            files.issue("security", node, id).await?;
            files.write(&format!("{node}/ca.pem"), &files.read("security/ca.pem")?)?;
            files.write(&format!("{node}/root.token"), &root)?;
        }
        files.write("security/root.token", &root)?;
        self.restart_nodes("tlsMode allow and anonymous access", &[CREDENTIALS, ALLOW, ANONYMOUS]).await?;

        println!("creating tokens, and moving the clients to TLS and tokens");
        for (name, grant) in TOKENS {
            self.create_token(name, name, grant).await?;
        }
        let security = cluster.security();
        load.use_credentials(self.node_urls()?, security.ca_file(), security.token_file("writer"));
        for spec in cluster.specs()?.into_iter().filter(|spec| !matches!(spec.kind, Kind::Node { .. })) {
            self.restart(&spec.name, |spec| {
                let token = if matches!(spec.kind, Kind::Balancer { .. }) { "balancer" } else { "backend" };
                spec.set_flag("--registry", &self.node_urls()?.join(","));
                for (name, file) in [
                    ("REGISTRY_CA_FILE", security.ca_file()),
                    ("REGISTRY_TOKEN_FILE", security.token_file(token)),
                ] {
                    spec.env.insert(name.into(), file.display().to_string());
                }
                Ok(())
            })
            .await?;
        }

        println!("removing anonymous access");
        let anonymous = security.root()?.anonymous();
        for node in NODES {
            self.expect_status(node, &anonymous, Some(200)).await?;
            files.write(&format!("{node}/{CONFIG}"), &[CREDENTIALS, ALLOW].concat())?;
            self.reload(node)?;
            self.expect_status(node, &anonymous, Some(401)).await?;
        }
        self.restart_nodes("tlsMode prefer", &[CREDENTIALS, PREFER]).await?;
        self.restart_nodes("tlsMode require", &[CREDENTIALS]).await?;
        for url in self.node_urls()? {
            let plain = format!("{}/v1/instances", url.replace("https://", "http://"));
            let status = get_with(&security.root()?, &plain, TIMEOUT).await?.status;
            ensure!(status == 400, "{plain} returned {status} although TLS is required");
        }
        self.check_balancers_follow().await
    }

    /// Open connections survive a rotation, so each stage also restarts processes to make them shake hands again.
    async fn rotate_ca(&self) -> Result<()> {
        let files = &self.files;
        files.registryctl(&["tls", "init", "--dir", "new/security"]).await?;
        let (old, new) = (files.read("security/ca.pem")?, files.read("new/security/ca.pem")?);
        files.write("old/security/ca.pem", &old)?;
        let (trusts_old, trusts_new) = (files.trusting("old")?, files.trusting("new")?);

        println!("trusting both CAs");
        self.distribute_ca(&[old, new.clone()].concat()).await?;
        for (id, node) in (1..).zip(NODES) {
            println!("giving {node} a certificate from the new CA");
            self.expect_status(node, &trusts_old, Some(401)).await?;
            files.issue("new/security", node, id).await?;
            self.expect_status(node, &trusts_new, Some(401)).await?;
            self.expect_status(node, &trusts_old, None).await?;
            if id == 1 {
                self.restart("node-2", |_| Ok(())).await?;
            }
        }
        println!("trusting only the new CA");
        self.distribute_ca(&new).await?;
        self.restart("node-1", |_| Ok(())).await?;
        self.restart("node-3", |_| Ok(())).await?;
        self.check_balancers_follow().await
    }

    async fn rotate_tokens(&self) -> Result<()> {
        let (files, security) = (&self.files, self.cluster.security());
        println!("rotating the clients' tokens");
        for (name, grant) in TOKENS {
            let old = security.access(name)?;
            self.create_token(&format!("{name}-2"), name, grant).await?;
            self.load.await_progress(PROGRESS).await?;
            self.registryctl(&["token", "revoke", name]).await?;
            self.expect_status("node-1", &old, Some(401)).await?;
        }
        self.check_balancers_follow().await?;

        println!("rotating the root token");
        let (old, old_access, new) = (files.read("security/root.token")?, security.root()?, new_root_token());
        files.write("security/root.token", &new)?;
        let new_access = security.root()?;
        for (lines, old_status) in [([old, new.clone()].concat(), 200), (new, 401)] {
            for node in NODES {
                files.write(&format!("{node}/root.token"), &lines)?;
                self.reload(node)?;
                self.expect_status(node, &new_access, Some(200)).await?;
                self.expect_status(node, &old_access, Some(old_status)).await?;
            }
        }
        Ok(())
    }

    /// Restarts one node at a time with a configuration file that has these keys.
    async fn restart_nodes(&self, what: &str, keys: &[&str]) -> Result<()> {
        for node in NODES {
            println!("restarting {node} with {what}");
            self.files.write(&format!("{node}/{CONFIG}"), &keys.concat())?;
            self.restart(node, |spec| {
                spec.set_flag("--config", CONFIG);
                if let Kind::Node { rest, .. } = &mut spec.kind {
                    *rest = rest.replace("http://", "https://");
                }
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    async fn restart(&self, name: &str, edit: impl FnOnce(&mut ProcessSpec) -> Result<()>) -> Result<()> {
        let mut spec = self.cluster.spec(name)?;
        edit(&mut spec)?;
        let withheld = self.load.withhold_requests(name).await;
        self.cluster.stop(name).await?;
        self.cluster.respecify(spec)?;
        self.cluster.start(name).await?;
        self.cluster.wait_ready().await?;
        drop(withheld);
        self.load.await_progress(PROGRESS).await.with_context(|| format!("at the restart of {name}"))
    }

    fn reload(&self, node: &str) -> Result<()> {
        let pid = self.cluster.running()?.into_iter().find(|(name, _)| name == node).and_then(|(_, pid)| pid);
        ensure!(pid.is_some_and(|pid| pid.signal(Signal::SIGHUP)), "{node} is not running");
        Ok(())
    }

    /// Replaces the CA file of the clients, and then that of each node.
    async fn distribute_ca(&self, certificates: &str) -> Result<()> {
        for dir in ["security"].into_iter().chain(NODES) {
            self.files.write(&format!("{dir}/ca.pem"), certificates)?;
            self.load.await_progress(PROGRESS).await?;
        }
        Ok(())
    }

    /// Creates the token `name`, and puts it into the token file of `client`.
    async fn create_token(&self, name: &str, client: &str, grant: &str) -> Result<()> {
        let secret = self.registryctl(&["token", "create", name, "--grant", grant]).await?;
        self.files.write(&format!("security/{client}.token"), &secret)
    }

    /// Runs `registryctl` with the root token.
    async fn registryctl(&self, args: &[&str]) -> Result<String> {
        let endpoints = self.node_urls()?.join(",");
        let flags = [
            "--endpoints",
            &endpoints,
            "--ca-file",
            "security/ca.pem",
            "--token-file",
            "security/root.token",
        ];
        self.files.registryctl(&[&flags[..], &["--timeout-s", "30"], args].concat()).await
    }

    /// Checks that both balancers still follow the catalog and confirm barriers. Their requests would also succeed
    /// from a stale catalog.
    async fn check_balancers_follow(&self) -> Result<()> {
        let Kind::Backend { id, .. } = self.cluster.spec("backend-1")?.kind else {
            unreachable!("it is a backend")
        };
        let client = self.cluster.client_builder()?.call_timeout(TIMEOUT).build()?;
        let report = client.drain(&id).wait().await?;
        ensure!(report.is_confirmed(), "the drain of {id} timed out {report}");
        self.restart("backend-1", |_| Ok(())).await
    }

    /// Waits until a read from `node` over a new connection returns `expected`. `None` expects a failed handshake.
    async fn expect_status(&self, node: &str, access: &Access, expected: Option<u16>) -> Result<()> {
        let Kind::Node { rest, .. } = self.cluster.spec(node)?.kind else { unreachable!("it is a node") };
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let status = get_with(access, &format!("{rest}/v1/instances"), TIMEOUT).await.map(|it| it.status);
            let is_expected = match &status {
                Ok(status) => Some(*status) == expected,
                Err(error) => expected.is_none() && error.to_string().contains("certificate"),
            };
            if is_expected {
                return self.load.await_progress(1).await;
            }
            ensure!(Instant::now() < deadline, "{node} returned {status:?} instead of {expected:?}");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn node_urls(&self) -> Result<Vec<String>> {
        Ok(crate::steady_load::node_urls(&self.cluster)?)
    }
}
