//! A node of the fake registry, with the instances that the balancer's tests register.

use serde_json::{Value, json};
use testkit::registry::{Catalog, Deploys, Node, Tables};
use tokio::net::TcpStream;

use crate::backend::unique_address;
use crate::balancer::eventually;

/// Dropping it stops the server and closes its connections.
pub struct Registry {
    catalog: Catalog,
    node: Node,
}

impl Registry {
    pub async fn start() -> Registry {
        let catalog = Catalog::new("fake");
        Registry { node: Node::at(unique_address(), &catalog, None), catalog }
    }

    /// Starts a registry that speaks only TLS, on 127.0.0.1.
    pub async fn with_tls(tls: flux_tls::Server) -> Registry {
        let catalog = Catalog::new("fake");
        Registry { node: Node::at(([127, 0, 0, 1], 0).into(), &catalog, Some(tls)), catalog }
    }

    /// Starts a second server for the same catalog, which can be stopped independently.
    pub async fn another_server(&self) -> Registry {
        Registry { node: Node::at(unique_address(), &self.catalog, None), catalog: self.catalog.clone() }
    }

    /// With `rest`, refuses HTTP/2, so that a balancer falls back to long polls. The default is `grpc`.
    pub fn over(self, transport: &str) -> Registry {
        self.node.set(|settings| settings.http1_only = transport == "rest");
        self
    }

    /// Rejects requests that do not have this token.
    pub fn require_token(&self, token: &str) {
        self.node.set(|settings| settings.token = Some(token.to_owned()));
    }

    pub fn deploys(&self) -> &Deploys {
        self.catalog.deploys()
    }

    pub fn tables(&self) -> &Tables {
        self.catalog.tables()
    }

    pub fn revision(&self) -> u64 {
        self.catalog.revision()
    }

    pub fn url(&self) -> String {
        self.node.url()
    }

    /// Stops the server. The returned value keeps the catalog.
    pub async fn stop(self) -> Stopped {
        self.node.stop();
        let is_closed = async || TcpStream::connect(self.node.address).await.is_err();
        eventually("the registry refuses connections", is_closed).await;
        Stopped(self)
    }

    pub fn register(&self, id: &str, url: &str) {
        self.put(id, url, "UP");
    }

    /// Registers the instance. Any status but `UP` is a status change, which keeps the existing registration.
    pub fn put(&self, id: &str, url: &str, status: &str) {
        self.catalog.put_json(instance(id, url, &json!({"status": status})), status != "UP");
    }

    /// Drains the instance, whose open requests have `deadline` to finish.
    pub fn drain(&self, id: &str, url: &str, deadline: &str) {
        self.register_as(id, url, &json!({"status": "DRAINING", "metadata": {"flux-deadline": deadline}}));
    }

    /// Like [`Registry::register`], with additional instance fields.
    pub fn register_as(&self, id: &str, url: &str, fields: &Value) {
        self.catalog.put_json(instance(id, url, fields), false);
    }

    pub fn expire(&self, id: &str) {
        self.catalog.expire(id);
    }

    pub fn deregister(&self, id: &str) {
        self.catalog.delete(id);
    }

    /// Makes the server answer like a JSON server that is not a registry, and waits for three such responses.
    pub async fn become_another_server(&self) {
        self.node.set(|settings| settings.foreign_responses = Some(0));
        eventually("the balancer has retried", async || self.node.settings().foreign_responses >= Some(3))
            .await;
    }

    pub fn lose_everything(&self) {
        self.catalog.lose_everything();
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        self.node.stop();
    }
}

/// A stopped registry.
pub struct Stopped(Registry);

impl Stopped {
    /// Restarts the registry with the same address and catalog.
    pub async fn restart(mut self) -> Registry {
        self.0.node = self.0.node.restart();
        self.0
    }
}

fn instance(id: &str, url: &str, fields: &Value) -> Value {
    let mut instance = json!({"id": id, "service": "web", "url": url, "healthPath": "/health", "ttlMs": 30000,
        "weight": 100, "status": "UP"});
    instance.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    instance
}
