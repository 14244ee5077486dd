//! Describes routes in the lines that `balancer check` prints.

use http::Method;

use crate::route::limit::RateLimitKey;
use crate::route::rules::{PathRule, Rules, ValueRule};
use crate::route::{Action, Mirror, Route, Selector, Target};

/// Returns a one-line summary of a route.
pub fn line(rules: &Rules, route: &Route, selectors: &[Selector]) -> String {
    let mut conditions: Vec<String> = rules.methods.iter().map(Method::to_string).collect();
    let value = |name: &str, rule: &ValueRule| match rule {
        ValueRule::Present => name.to_owned(),
        ValueRule::Exact(text) => format!("{name}={text}"),
        ValueRule::Regex(regex) => format!("{name}~{}", regex.source()),
    };
    conditions.extend(rules.hosts.iter().map(|host| format!("{host}/")));
    conditions.extend(rules.paths.iter().map(|path| match path {
        PathRule::Exact(path) => format!("={path}"),
        path => path.pattern(),
    }));
    conditions.extend(rules.fields.iter().map(|(name, rule)| value(name, rule)));
    conditions.extend(rules.query.iter().map(|(name, rule)| format!("?{}", value(name, rule))));
    if conditions.is_empty() {
        conditions.push("everything".to_owned());
    }
    let does = match &route.action {
        Action::Forward(targets) => {
            let shares: Vec<String> =
                targets.iter().map(|t| share(t, targets.len(), &selectors[t.selector])).collect();
            format!("{}, {}", shares.join(" + "), route.load_balancing.strategy.name())
        }
        Action::Redirect(redirect) => format!("redirect {}", redirect.status.as_u16()),
        Action::Respond(answer) => format!("respond {}", answer.status.as_u16()),
        Action::NoRoute => "nothing".to_owned(),
    };
    let rate = route.rate.as_ref().map_or(String::new(), |rate| {
        let (per, by) = (humantime::format_duration(rate.limit.per), &rate.limit.by);
        let by = match by {
            RateLimitKey::Route => "in total".to_owned(),
            RateLimitKey::Client => "per client".to_owned(),
            RateLimitKey::Field(name) => format!("per {name}"),
        };
        format!(", {} requests in {per} {by}", rate.limit.requests)
    });
    let mirror = route.mirror.map_or(String::new(), |Mirror { selector, percent }| {
        format!(", {percent} % copied to {}", instances(&selectors[selector]))
    });
    format!("{}: {} -> {does}{mirror}{rate}{}", route.name, conditions.join(" "), features(route))
}

/// Lists the route's policies and options, each after a comma.
fn features(route: &Route) -> String {
    let policies = route.policies.iter().map(|policy| format!("policy {}", policy.name));
    policies.chain(route.options()).flat_map(|text| [", ".to_owned(), text]).collect()
}

fn share(target: &Target, of: usize, selector: &Selector) -> String {
    let weight = if of > 1 { format!(" ({})", target.weight) } else { String::new() };
    format!("{}{weight}", instances(selector))
}

fn instances(selector: &Selector) -> String {
    let service = selector.service.as_deref().unwrap_or("all services");
    let version = selector.version.as_deref().map_or(String::new(), |v| format!(" {v}"));
    format!("{service}{version}")
}
