//! Applies a changed configuration on SIGHUP, reopens the audit log on SIGUSR1, and keeps the certificates' metric current.

use std::{io, sync::Arc, time::Duration};

use flux_config::input_file::Streams;
use flux_runtime::{reload_result, systemd};
use registry_core::{
    access::{Access, AccessConfig},
    config::Tls,
    metrics::Metrics,
};
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    task::block_in_place,
};
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use crate::{
    cli::Args,
    config::{Setup, changed_keys},
};

/// Interval between updates of the certificates' metric.
const EXPIRY_REPORT_INTERVAL: Duration = Duration::from_secs(1);

const TLS_KEYS: [&str; 4] = ["tlsCert", "tlsKey", "tlsCa", "tlsClientCa"];
const ACCESS_KEYS: [&str; 3] = ["rootTokenFile", "anonymous", "auditLog"];

/// The signals that a [`Reloader`] acts on. One that arrives before it runs stays pending.
pub struct Signals {
    reload: Signal,
    reopen: Signal,
}

impl Signals {
    /// Installs the handlers, and keeps other signals from ending the node.
    pub fn install() -> io::Result<Signals> {
        let signals =
            Signals { reload: signal(SignalKind::hangup())?, reopen: signal(SignalKind::user_defined1())? };
        flux_runtime::survive_signals().map(|()| signals)
    }
}

/// The parts of a running node that a reload can change.
pub struct Reloader {
    /// The command line and the environment.
    pub given: Args,
    /// What the node was started with.
    pub started: Setup,
    pub access: Access,
}

impl Reloader {
    /// Acts on each signal until `stop` is cancelled.
    pub async fn run(self, mut signals: Signals, stop: CancellationToken) {
        let mut access = self.started.args.security.access();
        let questions = reload_result::Listener::open();
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                Some(()) = signals.reload.recv() => {
                    systemd::reloading();
                    match block_in_place(|| self.reload()) {
                        Ok((applied, _)) => access = applied,
                        Err(error) => error!(%error, "cannot reload the configuration; nothing was changed"),
                    }
                    systemd::ready();
                }
                question = questions.next() => {
                    let result = block_in_place(|| self.reload()).map(|(applied, pending)| {
                        access = applied;
                        // `registryctl hosts refresh` changes this key, which only a node without data uses.
                        pending.into_iter().filter(|key| key != "join").collect()
                    });
                    question.answer(result.map_err(|error| error.to_string()), "restart one node at a time").await;
                }
                Some(()) = signals.reopen.recv() => match block_in_place(|| self.access.reopen_audit_log(&access)) {
                    Ok(()) => info!("reopened the log files"),
                    Err(error) => error!(%error, "cannot reopen the audit log; continuing with the old file"),
                },
            }
        }
    }

    /// Returns the access settings that now apply, and the changed keys that need a restart.
    fn reload(&self) -> anyhow::Result<(AccessConfig, Vec<String>)> {
        let Setup { args, config } = Setup::load(&self.given, Streams::Refuse)?;
        let old = &self.started;
        // A half-written file must not open the node.
        if self.access.is_enabled() && args.security.root_token_file.is_none() {
            anyhow::bail!(
                "rootTokenFile is no longer set: set it again, or restart the node to turn authentication off"
            );
        }
        if old.args.security.tls_client_ca.is_some() && args.security.tls_client_ca.is_none() {
            anyhow::bail!(
                "tlsClientCa is no longer set: set it again, or restart the node to accept clients without a certificate"
            );
        }
        // A reload replaces the certificates only if these settings are unchanged: turning TLS on or off changes the
        // advertised URLs, and certificates are checked against the node id.
        let shape = |args: &Args| {
            let tls = &args.security;
            (args.id, tls.tls_cert.is_some(), tls.tls_ca.is_some(), tls.tls_client_ca.is_some())
        };
        let can_replace_tls = shape(&old.args) == shape(&args);
        // The peer port and the listeners' addresses stay as they are until a restart, so their networks do too.
        let access = AccessConfig { open_to: old.args.security.open_networks(), ..args.security.access() };
        self.access.reload(&access)?;
        if let (Some(running), Some(new)) = (&old.config.tls, config.tls.and_then(Arc::into_inner))
            && can_replace_tls
        {
            running.certificates.replace(new.certificates);
        }
        let mut pending = changed_keys(&old.args, &args);
        pending.retain(|key| {
            !(ACCESS_KEYS.contains(&&**key) || (can_replace_tls && TLS_KEYS.contains(&&**key)))
        });
        if !pending.is_empty() {
            warn!(keys = pending.join(", "), "these changed keys take effect only after a restart");
        }
        for warning in (Setup { args, config: old.config.clone() }).warnings() {
            warn!("{warning}");
        }
        info!("reloaded the configuration");
        Ok((access, pending))
    }
}

/// Reports the expiry of the certificates in use, until `stop` is cancelled.
pub async fn watch_certificates(tls: Arc<Tls>, metrics: Arc<Metrics>, stop: CancellationToken) {
    while !stop.is_cancelled() {
        for (name, seconds) in ["node", "ca", "client_ca"].into_iter().zip(tls.certificates.config().expiries)
        {
            metrics.certificate_expiry(name, seconds);
        }
        let _ = tokio::time::timeout(EXPIRY_REPORT_INTERVAL, stop.cancelled()).await;
    }
}
