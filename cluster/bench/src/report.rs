//! Benchmark results, the bounds that they must meet, and their formatting. Does no I/O.

use std::fmt::Write as _;

use cluster::internal::columns;
pub(crate) use cluster::internal::quantile;
use serde::Serialize;

#[cfg(test)]
mod tests;

/// The bound of a result. `--check` enforces `must`, which is what flux reaches, with room for the noise between runs and
/// machines. `goal` is only printed.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Bound {
    /// Higher is better.
    AtLeast { must: f64, goal: f64 },
    /// Lower is better.
    AtMost { must: f64, goal: f64 },
}

/// The required rate of registrations and deregistrations per second in the churn benchmarks. A lower rate would make
/// their other results meaningless.
pub(crate) const CHANGES: Bound = Bound::AtLeast { must: 90.0, goal: 95.0 };

/// How a result compares with its bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Verdict {
    /// The goal is met.
    Goal,
    /// The requirement is met, but the goal is not.
    Must,
    /// The requirement is not met.
    Missed,
    /// The result has no bound and is informational.
    Info,
}

/// One result, which is one row of the report.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Line {
    /// The section that the result belongs to.
    pub section: &'static str,
    /// The name of the measurement.
    pub what: String,
    /// The result, usually the median of the samples.
    pub value: f64,
    /// The unit of `value`. `x` is a ratio to a baseline in the same run.
    pub unit: &'static str,
    /// The bound, or `None` for an informational result.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bound: Option<Bound>,
    pub verdict: Verdict,
    /// Human-readable details, such as the figures behind a ratio.
    pub detail: String,
    /// Every measurement, in order.
    pub samples: Vec<f64>,
}

impl Line {
    /// Returns the median of `samples` as a result without a bound.
    pub fn info(
        section: &'static str,
        what: impl Into<String>,
        samples: Vec<f64>,
        unit: &'static str,
    ) -> Self {
        let value = median(&samples);
        let (what, detail) = (what.into(), String::new());
        Self { section, what, value, unit, bound: None, verdict: Verdict::Info, detail, samples }
    }

    /// Sets the bound and the verdict.
    pub fn with_bound(mut self, bound: Bound) -> Self {
        self.verdict = bound.verdict(self.value);
        self.bound = Some(bound);
        self
    }

    /// Sets the details.
    pub fn with_detail(mut self, detail: impl Into<String>) -> Self {
        self.detail = detail.into();
        self
    }
}

impl Bound {
    fn verdict(self, value: f64) -> Verdict {
        let reaches = |wanted: f64| match self {
            Self::AtLeast { .. } => value >= wanted,
            Self::AtMost { .. } => value <= wanted,
        };
        let (Self::AtLeast { must, goal } | Self::AtMost { must, goal }) = self;
        match () {
            () if reaches(goal) => Verdict::Goal,
            () if reaches(must) => Verdict::Must,
            () => Verdict::Missed,
        }
    }
}

/// A third-party program that is measured for comparison.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Baseline {
    pub name: &'static str,
    /// The version, or `None` if the program is not installed.
    pub version: Option<String>,
    /// The Debian package that provides the program.
    pub package: &'static str,
}

impl Baseline {
    fn describe(&self) -> String {
        match &self.version {
            Some(version) => format!("{}: {version}", self.name),
            None => format!("{}: not installed: apt-get install {}", self.name, self.package),
        }
    }
}

/// The results of one benchmark run.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Report {
    /// The number of CPUs, which the servers, the baselines and the load generator share.
    pub cores: usize,
    /// The baselines. The field name is part of the JSON output.
    pub peers: Vec<Baseline>,
    /// One-minute load averages before the run and after each section. Values well above the number of CPUs before or
    /// between sections indicate other activity, which makes absolute results pessimistic.
    pub load: Vec<(String, f64)>,
    /// Notes on the measurement method.
    pub method: Vec<String>,
    /// The duration of the run.
    pub seconds: f64,
    /// The results, in order.
    pub lines: Vec<Line>,
    /// The sections that failed, with their errors.
    pub failed: Vec<String>,
}

impl Report {
    /// Returns the number of results that miss their required bound.
    pub fn missed(&self) -> usize {
        self.lines.iter().filter(|line| line.verdict == Verdict::Missed).count()
    }

    /// Formats the report as a human-readable table.
    pub fn table(&self) -> String {
        let mut rows = vec![["NAME", "VALUE", "MUST", "GOAL", "MET", "DETAILS"].map(String::from)];
        let mut section = "";
        for line in &self.lines {
            if line.section != section {
                section = line.section;
                rows.push([format!("-- {section}"), "".into(), "".into(), "".into(), "".into(), "".into()]);
            }
            let sign = |bound| if matches!(bound, Bound::AtLeast { .. }) { "≥" } else { "≤" };
            let shown = |bound, wanted: f64| format!("{} {}", sign(bound), with_unit(wanted, line.unit));
            let (must, goal) = match line.bound {
                Some(bound @ (Bound::AtLeast { must, goal } | Bound::AtMost { must, goal })) => {
                    (shown(bound, must), shown(bound, goal))
                }
                None => (String::new(), String::new()),
            };
            let met = match line.verdict {
                Verdict::Goal => "goal",
                Verdict::Must => "must",
                Verdict::Missed => "NO",
                Verdict::Info => "",
            };
            let value = with_unit(line.value, line.unit);
            rows.push([line.what.clone(), value, must, goal, met.into(), line.detail.clone()]);
        }
        let mut text = columns(&rows);
        let peers: Vec<String> = self.peers.iter().map(Baseline::describe).collect();
        let load: Vec<String> = self.load.iter().map(|(when, load)| format!("{when} {load:.1}")).collect();
        let _ =
            writeln!(text, "\n{} cores; load average: {}; {}", self.cores, load.join(", "), peers.join("; "));
        for method in &self.method {
            let _ = writeln!(text, "{method}");
        }
        let judged = self.lines.iter().filter(|line| line.bound.is_some()).count();
        let _ = write!(text, "{} of {judged} bounds met, in {:.0} s", judged - self.missed(), self.seconds);
        text
    }
}

/// Formats a value with about three significant digits, grouped thousands and its unit.
pub(crate) fn with_unit(value: f64, unit: &str) -> String {
    let digits = match value.abs() {
        v if v >= 100.0 || v == 0.0 => 0,
        v if v >= 10.0 => 1,
        _ => 2,
    };
    let number = format!("{value:.digits$}");
    let (whole, part) = number.split_once('.').map_or((number.as_str(), None), |(w, p)| (w, Some(p)));
    let mut text = String::new();
    for (nth, digit) in whole.chars().enumerate() {
        if nth > 0 && (whole.len() - nth) % 3 == 0 && whole.as_bytes()[nth - 1] != b'-' {
            text.push(' ');
        }
        text.push(digit);
    }
    if let Some(part) = part {
        text.push('.');
        text.push_str(part);
    }
    match unit {
        "" => text,
        "x" => text + "x",
        unit => format!("{text} {unit}"),
    }
}

/// Returns the median, or NaN if there are no samples.
pub(crate) fn median(samples: &[f64]) -> f64 {
    let mut sorted = samples.to_vec();
    sorted.sort_by(f64::total_cmp);
    match sorted.len() {
        0 => f64::NAN,
        n if n % 2 == 1 => sorted[n / 2],
        n => (sorted[n / 2 - 1] + sorted[n / 2]) / 2.0,
    }
}
