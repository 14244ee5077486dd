//! Which endpoint a request goes to: from the latest pools of what its route leads to, which may change between attempts.

use std::time::Instant;

use super::Course;
use crate::picker::{self, Key, PickError, PickRequest, Strategy};
use crate::pool::{InFlight, Pool};
use crate::route::{Route, Target};
use crate::table::Table;

/// Picks of one attempt that another worker may come in before, each of which makes an endpoint full.
const PICKS_MAX: usize = 64;

impl Course {
    /// A slot at whoever is picked: from the target that has its turn, or from the next that has anybody.
    pub(super) fn pick(&mut self) -> Result<InFlight, PickError> {
        let (here, latest) = (self.here.clone(), self.worker.here());
        let route = here.table.routes.get(self.route);
        for selector in self.selectors(route, &latest.table) {
            match self.pick_from(route, here.table.pool(selector, &latest.table)) {
                Err(PickError::NoEndpoint) => {}
                picked => return picked,
            }
        }
        Err(PickError::NoEndpoint)
    }

    fn pick_from(&mut self, route: &Route, pool: &Pool) -> Result<InFlight, PickError> {
        let load_balancing = &route.load_balancing;
        let now = match load_balancing.strategy {
            Strategy::PeakEwma => Instant::now(),
            // Nobody looks at it.
            _ => self.meter.began(),
        };
        for _ in 0..PICKS_MAX {
            let draw = fastrand::u64(..);
            // If a further attempt took a turn, the next request's would be that of the one that has just failed.
            let turn = if self.tried.is_empty() { pool.take_turn() } else { draw as usize };
            let ask = PickRequest { turn, draw, now, key: self.belonging.key(), tried: &self.tried };
            let entry = picker::pick(load_balancing, pool, &ask)?;
            // Another worker may have taken the last slot in between.
            if let Some(in_flight) = entry.endpoint.try_begin(load_balancing.requests_max) {
                self.belonging.settle(route, pool, entry);
                return Ok(in_flight);
            }
        }
        Err(PickError::Full)
    }

    /// For a request that failed everywhere in the rotation: whoever else might answer it.
    pub(super) fn spare(&mut self) -> Option<InFlight> {
        let (here, latest) = (self.here.clone(), self.worker.here());
        let route = here.table.routes.get(self.route);
        self.selectors(route, &latest.table).find_map(|selector| {
            let pool = here.table.pool(selector, &latest.table);
            let entry = picker::pick_fallback(&route.load_balancing, pool, fastrand::usize(..), &self.tried)?;
            let in_flight = entry.endpoint.try_begin(route.load_balancing.requests_max)?;
            self.belonging.settle(route, pool, entry);
            Some(in_flight)
        })
    }

    /// What the request may go to, the one that has its turn first. A session that names its endpoint goes where that is.
    fn selectors<'r>(&self, route: &'r Route, latest: &Table) -> impl Iterator<Item = usize> + use<'r> {
        let home = match self.belonging.key() {
            Some(Key::Sticky(session)) if route.is_split() => {
                let pool = |t: &Target| self.here.table.pool(t.selector, latest);
                let has_it = |t: &Target| pool(t).index_of(session.endpoint).is_some();
                route.targets(self.draw).find(has_it)
            }
            _ => None,
        };
        let others = route.targets(self.draw).filter(move |t| Some(*t) != home);
        home.into_iter().chain(others).map(|target| target.selector)
    }

    /// Names the queue of those who wait for an endpoint of the pool that has its turn, by whom it means: the same after
    /// routes were replaced.
    pub(super) fn pool_key(&self) -> u64 {
        let selectors = self.here.table.routes.selectors();
        self.route().targets(self.draw).next().map_or(0, |target| selectors[target.selector].key())
    }
}
