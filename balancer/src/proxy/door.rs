//! What a connection goes through before it may speak HTTP: a PROXY protocol header, a TLS handshake, or nothing.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::Arc;

use tokio_rustls::TlsAcceptor;
use tokio_util::either::Either;

use super::deadline;
use super::proxy_protocol;
use super::socket::Socket;
use super::stream::Stream;
use super::tls::{Certificates, Unusable};
use super::worker::Worker;
use crate::config::listeners::Listener;

/// The way in of one listener.
pub struct Door {
    settings: Listener,
    tls: Option<(Arc<Certificates>, TlsAcceptor)>,
}

impl Door {
    /// As `listener` is configured; reads its certificates.
    pub fn new(listener: &Listener) -> Result<Door, Unusable> {
        let tls = listener.tls.as_ref().map(Certificates::load).transpose()?;
        let tls = tls.map(|certificates| {
            let acceptor = certificates.acceptor();
            (Arc::new(certificates), acceptor)
        });
        Ok(Door { settings: listener.clone(), tls })
    }

    /// What it was made from.
    pub fn settings(&self) -> &Listener {
        &self.settings
    }

    /// Its certificates, if it speaks TLS.
    pub fn certificates(&self) -> Option<&Arc<Certificates>> {
        self.tls.as_ref().map(|(certificates, _)| certificates)
    }

    /// Whether a connection has to do anything at all.
    pub fn is_open(&self) -> bool {
        self.tls.is_none() && self.settings.proxy_protocol.is_none()
    }

    /// Lets a connection from `peer` in, which has as long for all of it as for a request's head. Returns it with the client's
    /// address, or what it did wrong.
    pub async fn enter(
        &self,
        worker: &Worker,
        stream: Socket,
        peer: SocketAddr,
    ) -> Result<(Stream, SocketAddr), String> {
        if self.is_open() {
            return Ok((Either::Left(stream), peer));
        }
        // Boxed, as what else is rare: the task of a connection is as large as its largest moment, for all of its life.
        Box::pin(async {
            let (deadline, since) = (worker.deadlines.add(), deadline::now());
            let patience = worker.limits.header_timeout;
            tokio::select! {
                passed = self.pass(stream, peer) => passed,
                () = poll_fn(|cx| worker.poll_patience(cx, &deadline, since, patience)) => Err("took too long to begin".into()),
            }
        })
        .await
    }

    async fn pass(&self, mut stream: Socket, peer: SocketAddr) -> Result<(Stream, SocketAddr), String> {
        let mut client = peer;
        if let Some(trust) = &self.settings.proxy_protocol {
            if !proxy_protocol::is_trusted(trust, peer.ip()) {
                return Err("not trusted with a PROXY protocol header".into());
            }
            let told = proxy_protocol::read(&mut stream).await.map_err(|e| e.to_string())?;
            client = told.unwrap_or(peer);
        }
        let Some((_, acceptor)) = &self.tls else { return Ok((Either::Left(stream), client)) };
        let stream = acceptor.accept(stream).await.map_err(|e| e.to_string())?;
        Ok((Either::Right(Box::new(stream)), client))
    }
}
