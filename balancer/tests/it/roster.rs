//! The fake registry's roster and service settings. It records what one balancer acknowledges.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use http::{Method, Request};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde_json::{Value, json};

#[derive(Default)]
pub struct Deploys(Mutex<Roster>);

#[derive(Clone, Debug, Default)]
pub struct Roster {
    is_enabled: bool,
    /// The name of the balancer, while it is on the roster.
    pub name: Option<String>,
    /// The acknowledged catalog revision.
    pub revision: u64,
    /// The acknowledged settings revision.
    pub settings_revision: u64,
    /// `KIND: reason` by instance id.
    pub obstacles: BTreeMap<String, String>,
    /// Each `traffic` setting that the service `web` has had. Their number is the settings revision.
    traffic: Vec<Value>,
}

impl Deploys {
    pub fn enable(&self) {
        self.roster().is_enabled = true;
    }

    pub fn roster(&self) -> MutexGuard<'_, Roster> {
        self.0.lock().unwrap()
    }

    /// Sets the shares of the service `web`, and returns the settings revision.
    pub fn set_traffic(&self, shares: Value) -> u64 {
        let mut roster = self.roster();
        roster.traffic.push(shares);
        roster.traffic.len() as u64
    }

    pub fn serves(&self, path: &str) -> bool {
        self.roster().is_enabled && (path.starts_with("/v1/balancers/") || path == "/v1/settings")
    }

    /// Returns the response body, without its header.
    pub async fn answer(&self, request: Request<Incoming>) -> Value {
        let (head, body) = request.into_parts();
        let body = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
        let body: Value = serde_json::from_slice(&body).unwrap_or_default();
        let mut roster = self.roster();
        match head.method {
            Method::PUT => roster.name = body["name"].as_str().map(str::to_owned),
            Method::DELETE => roster.name = None,
            Method::POST => {
                roster.acknowledge(&body);
                return json!({"result": "ACCEPTED"});
            }
            _ => {
                let web = roster.traffic.last().map(|traffic| json!({"service": "web", "traffic": traffic}));
                return json!({"settings": Vec::from_iter(web), "settingsRevision": roster.traffic.len()});
            }
        }
        json!({})
    }
}

impl Roster {
    fn acknowledge(&mut self, body: &Value) {
        let number = |field: &str| body[field].as_str().map_or(0, |text| text.parse().unwrap());
        let list = |field: &str| body[field].as_array().cloned().unwrap_or_default();
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        (self.revision, self.settings_revision) = (number("revision"), number("settingsRevision"));
        if number("baseSeq") == 0 {
            self.obstacles.clear();
        }
        for id in list("cleared") {
            self.obstacles.remove(&text(&id));
        }
        for obstacle in list("obstacles") {
            let description = format!("{}: {}", text(&obstacle["kind"]), text(&obstacle["reason"]));
            self.obstacles.insert(text(&obstacle["instanceId"]), description);
        }
    }
}
