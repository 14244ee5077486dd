//! Turns a validated route into one that this balancer serves, by adding the balancer's own settings.

use std::sync::Arc;

use clap::ValueEnum;
use flux_routes::values::StrategyName;
use flux_routes::{Error, Spec, spec};

use super::limit::RateLimit;
use super::{Action, Features, Limiter, Limits, Mirror, Route, Selector, Target};
use crate::picker::{Settings, Strategy};

/// The settings that a route inherits unless it overrides them.
#[derive(Clone, Debug)]
pub struct Defaults {
    /// The top-level load-balancing keys.
    pub load_balancing: Settings,
    /// The top-level timeouts.
    pub limits: Limits,
    /// The policies, and the top-level values of the optional features.
    pub features: Features,
}

impl Defaults {
    /// Builds a route, or says why this balancer cannot serve it. `index_of` returns the number by which the route refers
    /// to a selector.
    pub fn route(&self, spec: &Spec, index_of: &mut dyn FnMut(&Selector) -> usize) -> Result<Route, Error> {
        let action = match &spec.action {
            spec::Action::Forward(targets) => {
                let target =
                    |(of, weight): &(Selector, u32)| Target { selector: index_of(of), weight: *weight };
                Action::Forward(targets.iter().map(target).collect())
            }
            spec::Action::Redirect(redirect) => Action::Redirect(redirect.clone()),
            spec::Action::Respond(response) => Action::Respond(response.clone()),
        };
        let limits = Limits {
            response_timeout: spec.timeouts.response.unwrap_or(self.limits.response_timeout),
            body_idle: spec.timeouts.body_idle.unwrap_or(self.limits.body_idle),
            download_pause: spec.timeouts.body_idle.unwrap_or(self.limits.download_pause),
            total: spec.timeouts.total.or(self.limits.total),
            ..self.limits.clone()
        };
        let mut route = Route::new(&spec.name, self.load_balancing(spec)?, action, limits);
        route.mirror =
            spec.mirror.as_ref().map(|(of, percent)| Mirror { selector: index_of(of), percent: *percent });
        route.retry = spec.retry;
        route.rewrite = spec.rewrite.clone();
        route.request = spec.request.clone();
        route.response = spec.response.clone();
        if let Some(upgrades) = &spec.upgrades {
            route.upgrades.clone_from(upgrades);
        }
        if let Some(spec::Rate { requests, per, burst, by }) = spec.rate.clone() {
            let limiter = Limiter::new(RateLimit { requests, per, burst, by });
            route.rate = Some(Arc::new(limiter.expect("a validated rate can be represented")));
        }
        self.features.apply(spec, &mut route, index_of)?;
        Ok(route)
    }

    /// Applies the route's load-balancing keys to the defaults.
    fn load_balancing(&self, spec: &Spec) -> Result<Settings, Error> {
        let mut settings = self.load_balancing.clone();
        if let Some(StrategyName(name)) = spec.strategy {
            settings.strategy =
                Strategy::from_str(name, false).map_err(|message| Error { at: None, message })?;
        }
        spec.check_strategy(StrategyName(settings.strategy.name()))?;
        if let Some(key) = &spec.hash_on {
            settings.hash_on = key.value.clone();
        }
        if let Some(percent) = &spec.balance {
            settings.balance = Some(percent.value);
        }
        Ok(settings)
    }
}
