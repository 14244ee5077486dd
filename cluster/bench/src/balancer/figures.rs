//! Turns the measurements of the proxies into ratios for the report.

use super::baselines::Proxy;
use crate::{
    report::{Bound, Line, median, with_unit},
    servers::OTHER,
};

/// The baseline that the balancer's result is divided by, and the bound on the ratio.
#[derive(Clone, Copy, Debug)]
pub(super) enum Comparison {
    /// Compare with each baseline separately.
    Each { haproxy: Bound, nginx: Bound },
    /// Compare with the better of the two baselines.
    Better(Bound),
    /// Compare with HAProxy only.
    Haproxy(Bound),
    /// Compare with nginx only.
    Nginx(Bound),
    /// Compare with each of these programs, without a bound.
    Unbounded(&'static [&'static str]),
}

/// The measurements of each proxy, by round.
pub(super) struct Figures<'a> {
    pub section: &'static str,
    pub what: String,
    pub unit: &'static str,
    /// The balancer comes first.
    pub proxies: &'a [Proxy],
    pub rounds: Vec<Vec<f64>>,
}

impl Figures<'_> {
    /// Returns the ratios to the baselines, or the absolute result if no baseline is installed.
    pub fn lines(&self, comparison: Comparison) -> Vec<Line> {
        let versus = |name, bound| self.versus(name, &[name], Some(bound));
        let lines = match comparison {
            Comparison::Each { haproxy, nginx } => vec![versus("haproxy", haproxy), versus("nginx", nginx)],
            Comparison::Better(bound) => {
                vec![self.versus("the better baseline", &["haproxy", "nginx"], Some(bound))]
            }
            Comparison::Haproxy(bound) => vec![versus("haproxy", bound)],
            Comparison::Nginx(bound) => vec![versus("nginx", bound)],
            Comparison::Unbounded(names) => {
                names.iter().map(|&name| self.versus(name, &[name], None)).collect()
            }
        };
        let mut lines: Vec<Line> =
            lines.into_iter().chain([self.versus(OTHER, &[OTHER], None)]).flatten().collect();
        if lines.is_empty() {
            let ours = self.rounds.iter().map(|round| round[0]).collect();
            lines
                .push(Line::info(self.section, self.what.clone(), ours, self.unit).with_detail(self.shown()));
        }
        lines
    }

    /// Returns the ratio to the best of the baselines `names`, labelled `called`, or `None` if none of them is
    /// installed.
    fn versus(&self, called: &str, names: &[&str], bound: Option<Bound>) -> Option<Line> {
        let better: fn(f64, f64) -> f64 = match bound {
            Some(Bound::AtLeast { .. }) => f64::max,
            Some(Bound::AtMost { .. }) | None => f64::min,
        };
        let ratio = |round: &Vec<f64>| {
            let theirs = self.proxies.iter().zip(round).filter(|(proxy, _)| names.contains(&proxy.name));
            Some(round[0] / theirs.map(|(_, figure)| *figure).reduce(better)?)
        };
        let ratios = self.rounds.iter().map(ratio).collect::<Option<Vec<f64>>>()?;
        let line = Line::info(self.section, format!("{}: vs {called}", self.what), ratios, "x");
        Some(bound.into_iter().fold(line, Line::with_bound).with_detail(self.shown()))
    }

    /// Formats the median of each proxy.
    fn shown(&self) -> String {
        let each = self.proxies.iter().enumerate().map(|(nth, proxy)| {
            let figures: Vec<f64> = self.rounds.iter().map(|round| round[nth]).collect();
            format!("{} {}", proxy.name, with_unit(median(&figures), self.unit))
        });
        each.collect::<Vec<_>>().join(", ")
    }
}
