//! The forms in which balancers will send traffic to a copy, as far as its flags, its tags and the registry tell.

use std::time::Duration;

use flux_client::internal::within;
use flux_client::{Client, Instance, RouteInfo};
use flux_probe::{Definition, Form};
use flux_routes::rewrite::Rewrite;
use flux_routes::rules::PathRule;
use flux_routes::sample::{self, SAMPLES_MAX};
use flux_routes::spec::Action;
use flux_routes::tags::{Format, Tags};
use flux_routes::{Host, Spec, StoredRoute};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

/// The pause between two readings of the routes. They may be added while the copy starts.
const READ_INTERVAL: Duration = Duration::from_secs(2);

/// How long the first check waits for the routes. A start must not depend on the registry.
const FIRST_READ_WAIT: Duration = Duration::from_millis(250);

/// How long the checks of a deploy wait for the routes. They then use the last ones.
const LAST_READ_WAIT: Duration = Duration::from_secs(2);

/// One way in which a visitor's GET reaches a copy.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Route {
    pub form: Form,
    /// The path that the route matches. It is empty for all.
    pub prefix: String,
    pub rewrite: Rewrite,
}

pub struct Forms {
    pub instance: Instance,
    /// The routes of the command line, which may not be stored yet.
    given: Vec<StoredRoute>,
    listed: watch::Receiver<Vec<RouteInfo>>,
    reader: AbortOnDropHandle<()>,
    /// `None` before the first check.
    pub current: Option<Vec<Form>>,
}

impl Forms {
    /// Starts to read the routes of the instance's service.
    pub fn follow(client: &Client, instance: &Instance, given: Vec<StoredRoute>) -> Forms {
        let (client, service) = (client.clone(), instance.service.clone());
        let (sender, listed) = watch::channel(Vec::new());
        let reader = AbortOnDropHandle::new(tokio::spawn(async move {
            loop {
                match client.routes(Some(&service)).await {
                    Ok(answer) => _ = sender.send_replace(answer.value.routes),
                    // This ends the first wait.
                    Err(_) => sender.send_modify(|_| {}),
                }
                sleep(READ_INTERVAL).await;
            }
        }));
        Forms { instance: instance.clone(), given, listed, reader, current: None }
    }

    /// Keeps the forms as they are.
    pub fn stop_following(&self) {
        self.reader.abort();
    }

    pub async fn get(&mut self) -> Vec<Form> {
        if self.current.is_none() {
            let _ = timeout(FIRST_READ_WAIT, self.listed.changed()).await;
        }
        if self.current.is_none() || self.listed.has_changed().unwrap_or(false) {
            self.current = Some(collect(&self.instance, &self.given, &self.listed.borrow_and_update()));
        }
        self.current.clone().unwrap_or_default()
    }

    /// Returns the forms of the routes that were read last.
    pub fn latest(&self) -> Vec<Form> {
        collect(&self.instance, &self.given, &self.listed.borrow())
    }

    /// Reads the routes again, and returns those that forward a GET, each with its first host and path.
    pub async fn routes(&self, client: &Client) -> Vec<Route> {
        let listed = match within(client, LAST_READ_WAIT, client.routes(Some(&self.instance.service))).await {
            Some(Ok(answer)) => answer.value.routes,
            _ => self.listed.borrow().clone(),
        };
        let (Known { stored, others, .. }, mut routes) = (known(&self.instance, &listed), Vec::new());
        for spec in stored.iter().chain(&self.given).map(|route| &**route.spec()).chain(&others) {
            let Spec { rules, rewrite, request, action: Action::Forward(_), .. } = spec else { continue };
            if !rules.methods.is_empty() && !rules.methods.iter().any(|method| method.as_str() == "GET") {
                continue;
            }
            let prefix = match rules.paths.first() {
                Some(PathRule::Exact(path) | PathRule::Prefix(path)) => path.clone(),
                Some(PathRule::Regex(_)) | None => String::new(),
            };
            let Some(sample) = sample::requests(rules, rewrite, request, "https").into_iter().next() else {
                continue;
            };
            let route = Route {
                form: Form::forwarded(sample.host, sample.headers),
                prefix,
                rewrite: rewrite.clone(),
            };
            if !routes.contains(&route) {
                routes.push(route);
            }
        }
        routes
    }
}

/// The routes that the registry and an instance's tags tell of.
struct Known {
    stored: Vec<StoredRoute>,
    others: Vec<Spec>,
    passed_through: Vec<Form>,
}

fn known(instance: &Instance, listed: &[RouteInfo]) -> Known {
    let service = &instance.service;
    let tags = Tags::read(service, &instance.tags, &[Format::Traefik, Format::Fabio]);
    let mut others: Vec<Spec> = tags.routes.values().map(|route| route.spec(service)).collect();
    let (mut stored, mut passed_through) = (Vec::new(), Vec::new());
    for route in listed {
        if let Ok(route) = StoredRoute::from_json(service, &route.definition) {
            stored.push(route);
        } else if let Some(rest) = route.name.strip_prefix("tls://") {
            let name = host_before(':', rest).as_ref().map(sample::name);
            passed_through.push(Form { host: name.clone(), server_name: name, ..Form::default() });
        } else if let Some(host) = host_before('/', &route.name) {
            // The registry has only the name of a route in a balancer's file. By default, that starts with the host.
            let mut spec = Spec::default();
            spec.rules.hosts.push(host);
            others.push(spec);
        }
    }
    Known { stored, others, passed_through }
}

fn collect(instance: &Instance, given: &[StoredRoute], listed: &[RouteInfo]) -> Vec<Form> {
    let Known { stored, mut others, passed_through } = known(instance, listed);
    // A balancer may have a route for all hosts and services.
    others.push(Spec::default());
    let specs = stored.iter().chain(given).map(|route| &**route.spec()).chain(&others);
    let specs = specs.filter(|spec| matches!(spec.action, Action::Forward(_)));
    let samples = ["https", "http"].into_iter().flat_map(|scheme| {
        let of = move |spec: &Spec| sample::requests(&spec.rules, &spec.rewrite, &spec.request, scheme);
        specs.clone().flat_map(of)
    });
    let (definition, mut forms) = (Definition::from_metadata(&instance.metadata), Vec::new());
    for mut form in passed_through.into_iter().chain(samples.map(|it| Form::forwarded(it.host, it.headers))) {
        definition.overrule(&mut form);
        if forms.len() < 2 * SAMPLES_MAX && !forms.contains(&form) {
            forms.push(form);
        }
    }
    // The registry does not know which listeners have `sendProxyProtocol`.
    if listed.iter().any(|route| route.name.starts_with("tcp://") || route.name.starts_with("tls://")) {
        forms.push(Form { sends_proxy_protocol: true, headers: Vec::new(), ..forms[0].clone() });
    }
    forms
}

fn host_before(end: char, text: &str) -> Option<Host> {
    Host::configured(text.split_once(end)?.0).ok()
}
