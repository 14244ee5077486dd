//! `--route` and its options.

use std::time::Duration;

use clap::Args;
use flux_client::{Code, Error};
use flux_input::command;
use flux_input::shell;
use flux_records::route_refusal::{HOST_TAKEN, LIFTS_POLICY};
use flux_routes::spec::Buffering;
use flux_routes::{Shorthand, StoredRoute};

use crate::flags::values::duration;
use crate::{CliError, Session};

#[derive(Clone, Debug, PartialEq, Args)]
#[allow(missing_docs, reason = "clap would put doc comments in the help")]
pub struct RouteFlags {
    /// Send the requests for this host name and path to the service. Examples are shop.example.com, example.com/shop
    /// and '*.example.com'. May be repeated.
    #[arg(long, value_name = "HOST[/PATH]")]
    pub route: Vec<String>,
    /// Remove the path of --route from each request.
    #[arg(long, requires = "route")]
    strip_prefix: bool,
    /// Protect --route with this access policy, which the balancers' configuration defines.
    #[arg(long, value_name = "NAME", requires = "route")]
    policy: Option<String>,
    /// Make the balancers read the whole body of each request to --route before they forward it. Slow uploads then do not
    /// occupy the program's workers.
    #[arg(long, requires = "route")]
    buffer_requests: bool,
    /// How long a request to --route waits for its response. A drain waits as long for it, up to 10m [default: each
    /// balancer's responseTimeout, 30s].
    #[arg(long, value_name = "DURATION", requires = "route", value_parser = duration)]
    route_timeout: Option<Duration>,
}

impl RouteFlags {
    /// Returns whether no `--route` was given.
    pub fn is_empty(&self) -> bool {
        self.route.is_empty()
    }

    /// Returns whether the only route is `none`, without a policy.
    pub fn is_none(&self) -> bool {
        matches!(&self.route[..], [only] if is_none(only)) && self.policy.is_none()
    }

    /// Names the options that have no effect on `routes`.
    pub fn warn_of_unused(&self, session: &Session<'_>, routes: &[StoredRoute]) {
        if self.strip_prefix && routes.iter().all(|route| route.spec().rewrite.prefix.is_none()) {
            session.log("warning: --strip-prefix has no effect, because no --route has a path");
        }
    }

    /// Validates the routes.
    pub fn parse(&self, service: &str) -> Result<Vec<StoredRoute>, CliError> {
        let options = Shorthand {
            strip_prefix: self.strip_prefix,
            policy: self.policy.clone(),
            buffer_requests: self.buffer_requests,
            response_timeout: self.route_timeout,
        };
        let parse = |text: &String| {
            // Each message starts with `route "TEXT":`.
            let invalid = |message: String| CliError::Usage {
                what: format!("invalid --{message}"),
                hint: String::new(),
            };
            if is_none(text) {
                let why = "only `service set` takes it, alone and without --policy, to remove all routes";
                return Err(invalid(format!("route {text:?}: {why}")));
            }
            StoredRoute::from_shorthand(service, text, &options).map_err(|error| invalid(error.message))
        };
        self.route.iter().map(parse).collect()
    }
}

/// Returns the command that gives `stored` the options of `wanted`, which is from `--route`, unless it has them already.
pub fn command_for_options(service: &str, stored: &StoredRoute, wanted: &StoredRoute) -> Option<String> {
    let (has, wants) = (stored.spec(), wanted.spec());
    let mut flags = Vec::new();
    if let Some(policy) = wants.policies.first()
        && !has.policies.iter().any(|known| known.value == policy.value)
    {
        flags.push(command!("--policy {}", policy.value));
    }
    if wants.rewrite.prefix.is_some() && has.rewrite.prefix != wants.rewrite.prefix {
        flags.push("--strip-prefix".to_owned());
    }
    if wants.buffering == Buffering::All && has.buffering != Buffering::All {
        flags.push("--buffer-requests".to_owned());
    }
    if let Some(timeout) = wants.timeouts.response.filter(|timeout| has.timeouts.response != Some(*timeout)) {
        flags.push(format!(
            "--route-timeout {}",
            humantime::format_duration(timeout).to_string().replace(' ', "")
        ));
    }
    // `--route` cannot name a route with several hosts or paths.
    let change = match stored.id() == wanted.id() {
        true => format!("{} {}", command!("--route {}", wanted.id()), flags.join(" ")),
        false => "--routes-file FILE".to_owned(),
    };
    (!flags.is_empty())
        .then(|| shell::with_flags("registryctl service set", service, &format!("--add {change}")))
}

fn is_none(text: &str) -> bool {
    text.trim().eq_ignore_ascii_case("none")
}

/// Returns whether the registry has refused a route because its host belongs to another service.
pub fn is_host_taken(error: &Error) -> bool {
    error.refusal_cause() == HOST_TAKEN
}

/// Describes the failure to change routes. `share` is the command line that would share a host.
pub fn refused(service: &str, error: Error, share: &str) -> CliError {
    let lifts_policy = error.refusal_cause() == LIFTS_POLICY;
    let hint = match error.code() {
        _ if is_host_taken(&error) => {
            format!("use another host, or {share} with the grant operate for both services")
        }
        Code::Precondition if lifts_policy => {
            format!(
                "give only the new routes with --add, repeat --policy, or edit the output of `{routes}` for --routes-file",
                routes = command!("registryctl routes {} -o json", service),
            )
        }
        Code::Precondition => "`registryctl routes` lists the routes and their services".to_owned(),
        _ => String::new(),
    };
    CliError::Call { what: format!("cannot change the routes of {service:?}"), error, hint }
}
