//! The SVG timeline: a lane of faults for each process, bars of call and request outcomes per time slice, and a mark
//! for each violation.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};

use super::Text;
use crate::artifacts::Artifacts;
use crate::checker::Violation;
use crate::history::Kind;
use crate::site_log::Client;

/// The width in SVG units. The browser scales it to fit.
const WIDTH: f64 = 1_200.0;
/// The left margin, which holds the lane names.
const LEFT: f64 = 110.0;
const LANE: f64 = 22.0;
const BARS: f64 = 110.0;
const GAP: f64 = 26.0;
/// The maximum number of time slices.
const SLICES_MAX: u64 = 400;
const SLICE_MIN: u64 = 100_000_000;

/// Maps times to x coordinates.
pub(super) struct Scale {
    pub(super) end: u64,
}

impl Scale {
    fn x(&self, time: u64) -> f64 {
        LEFT + (WIDTH - LEFT) * time.min(self.end) as f64 / self.end.max(1) as f64
    }

    /// The duration of a slice in nanoseconds.
    pub(super) fn slice(&self) -> u64 {
        (self.end / SLICES_MAX).max(SLICE_MIN)
    }
}

/// The counts of three outcomes in a slice, stacked from the bottom.
pub(super) type Counts = [u64; 3];

/// A bar chart: its name, the CSS class of each outcome, and the counts per slice.
pub(super) type Counted = (&'static str, [&'static str; 3], BTreeMap<u64, Counts>);

/// A fault's interval in a lane.
pub(super) struct Hit {
    pub(super) from: u64,
    pub(super) until: u64,
    pub(super) name: String,
}

/// A violation, with its number on the page and when it was seen.
pub(super) type Mark<'a> = (usize, u64, &'a Violation);

pub(super) fn draw(out: &mut String, artifacts: &Artifacts, violations: &[Violation]) -> fmt::Result {
    let end = last(artifacts);
    if end == 0 {
        return Ok(());
    }
    let scale = Scale { end };
    let counted = [
        ("calls", ["ok", "fail", "unknown"], count_calls(artifacts, &scale)),
        ("requests", ["ok", "fail", "bad"], count_requests(artifacts, &scale)),
    ];
    let numbered = (1..).zip(violations);
    let seen: Vec<Mark<'_>> =
        numbered.filter_map(|(number, it)| Some((number, when(artifacts, &it.what)?, it))).collect();
    key(out);
    chart(out, &scale, &hits(artifacts, end), &counted, &seen)
}

/// Writes the heading and the legend.
pub(super) fn key(out: &mut String) {
    out.push_str(
        "<h2>Timeline</h2><p class=\"key\"><span><i style=\"background:var(--ok)\"></i>ok</span>\
         <span><i style=\"background:var(--fail)\"></i>refused, or lost with its connection</span>\
         <span><i style=\"background:var(--unknown)\"></i>unknown</span>\
         <span><i style=\"background:var(--bad)\"></i>faults; violations; wrong answers</span></p>",
    );
}

/// Draws lanes, bars and the time axis from top to bottom, with violation marks across them.
pub(super) fn chart(
    out: &mut String,
    scale: &Scale,
    hits: &BTreeMap<String, Vec<Hit>>,
    counted: &[Counted],
    seen: &[Mark<'_>],
) -> fmt::Result {
    let mut drawing = String::new();
    let mut y = lanes(&mut drawing, scale, hits)?;
    for (name, classes, counts) in counted.iter().filter(|(.., counts)| !counts.is_empty()) {
        y = bars(&mut drawing, scale, name, *classes, counts, y)?;
    }
    ticks(&mut drawing, scale, y)?;
    marks(&mut drawing, scale, seen, y)?;
    write!(
        out,
        "<svg viewBox=\"0 0 {WIDTH} {:.0}\" role=\"img\" aria-label=\"timeline of faults, calls and violations\">{drawing}</svg>",
        y + GAP
    )
}

/// The time of the last recorded event.
fn last(artifacts: &Artifacts) -> u64 {
    let last_line = artifacts.history().lines.iter().map(|line| line.time()).max().unwrap_or_default();
    let last_request = artifacts.site().and_then(|log| log.requests.iter().map(|it| it.during.end).max());
    last_line.max(last_request.unwrap_or_default())
}

/// Returns the fault intervals of each process. An unhealed fault lasts until `end`.
fn hits(artifacts: &Artifacts, end: u64) -> BTreeMap<String, Vec<Hit>> {
    let nodes = artifacts.history().header.nodes.iter();
    let mut hits: BTreeMap<String, Vec<Hit>> = nodes.map(|node| (node.clone(), Vec::new())).collect();
    for episode in artifacts.history().episodes() {
        for node in &episode.install.value.nodes {
            hits.entry(node.clone()).or_default().push(Hit {
                from: episode.install.time,
                until: episode.healed.unwrap_or(end),
                name: episode.install.name(),
            });
        }
    }
    hits
}

fn lanes(out: &mut String, scale: &Scale, hits: &BTreeMap<String, Vec<Hit>>) -> Result<f64, fmt::Error> {
    let mut y = GAP;
    for (node, lane) in hits {
        let middle = y + LANE / 2.0;
        write!(
            out,
            "<text x=\"0\" y=\"{:.1}\">{}</text><line class=\"lane\" x1=\"{LEFT}\" x2=\"{WIDTH}\" y1=\"{middle:.1}\" y2=\"{middle:.1}\"/>",
            middle + 4.0,
            Text(node)
        )?;
        for hit in lane {
            let (from, until) = (scale.x(hit.from), scale.x(hit.until));
            write!(
                out,
                "<g class=\"fault\"><title>{name}, {:.2} s to {:.2} s</title>\
                 <rect x=\"{from:.1}\" y=\"{:.1}\" width=\"{:.1}\" height=\"{:.1}\" rx=\"2\"/>",
                hit.from as f64 / 1e9,
                hit.until as f64 / 1e9,
                y + 2.0,
                (until - from).max(2.0),
                LANE - 4.0,
                name = Text(&hit.name)
            )?;
            // Draw the label only if it fits.
            if until - from > 6.0 * hit.name.len() as f64 {
                write!(
                    out,
                    "<text x=\"{:.1}\" y=\"{:.1}\">{}</text>",
                    from + 4.0,
                    middle + 4.0,
                    Text(&hit.name)
                )?;
            }
            out.push_str("</g>");
        }
        y += LANE;
    }
    Ok(y + GAP / 2.0)
}

fn count_calls(artifacts: &Artifacts, scale: &Scale) -> BTreeMap<u64, Counts> {
    let mut counts: BTreeMap<u64, Counts> = BTreeMap::new();
    for call in artifacts.history().calls().unwrap_or_default() {
        let slice = counts.entry(call.invoked() / scale.slice()).or_default();
        slice[match call.kind() {
            Kind::Ok => 0,
            Kind::Fail => 1,
            Kind::Info | Kind::Invoke => 2,
        }] += 1;
    }
    counts
}

fn count_requests(artifacts: &Artifacts, scale: &Scale) -> BTreeMap<u64, Counts> {
    let mut counts: BTreeMap<u64, Counts> = BTreeMap::new();
    for request in
        artifacts.site().iter().flat_map(|log| &log.requests).filter(|it| it.client != Client::Outsider)
    {
        counts.entry(request.during.start / scale.slice()).or_default()[usize::from(!request.is_served())] +=
            1;
    }
    counts
}

/// Draws one stacked bar per slice.
fn bars(
    out: &mut String,
    scale: &Scale,
    name: &str,
    classes: [&str; 3],
    counts: &BTreeMap<u64, Counts>,
    top: f64,
) -> Result<f64, fmt::Error> {
    let most = counts.values().map(|counts| counts.iter().sum::<u64>()).max().unwrap_or(1).max(1);
    let bottom = top + BARS;
    let per_second = most as f64 * 1e9 / scale.slice() as f64;
    write!(
        out,
        "<text x=\"0\" y=\"{:.1}\">{name}</text><text x=\"0\" y=\"{:.1}\">{per_second:.0} /s</text>\
         <line class=\"lane\" x1=\"{LEFT}\" x2=\"{WIDTH}\" y1=\"{bottom:.1}\" y2=\"{bottom:.1}\"/>",
        bottom - 2.0,
        top + 10.0
    )?;
    let width = scale.x(scale.slice()) - LEFT;
    for (slice, counts) in counts {
        let x = scale.x(slice * scale.slice());
        let mut y = bottom;
        for (class, count) in classes.iter().zip(counts).filter(|(_, count)| **count > 0) {
            // A minimum height keeps rare outcomes visible.
            let height = (BARS * *count as f64 / most as f64).max(2.0);
            y -= height;
            write!(
                out,
                "<rect class=\"{class}\" x=\"{x:.1}\" y=\"{y:.1}\" width=\"{:.1}\" height=\"{height:.1}\"/>",
                (width - 0.3).max(0.5)
            )?;
        }
    }
    Ok(bottom + GAP / 2.0)
}

fn ticks(out: &mut String, scale: &Scale, y: f64) -> fmt::Result {
    let seconds = scale.end / 1_000_000_000;
    let every = [1, 2, 5, 10, 20, 30, 60, 120, 300, 600]
        .into_iter()
        .find(|every| seconds / every <= 15)
        .unwrap_or(3_600);
    for second in (0..=seconds).step_by(every as usize) {
        write!(
            out,
            "<text x=\"{:.1}\" y=\"{:.1}\">{second} s</text>",
            scale.x(second * 1_000_000_000),
            y + 8.0
        )?;
    }
    Ok(())
}

fn marks(out: &mut String, scale: &Scale, seen: &[Mark<'_>], bottom: f64) -> fmt::Result {
    for (number, time, violation) in seen {
        let x = scale.x(*time);
        write!(
            out,
            "<a href=\"#v{number}\"><title>{}: {}</title><line class=\"mark\" x1=\"{x:.1}\" x2=\"{x:.1}\" y1=\"{GAP}\" y2=\"{bottom:.1}\"/>\
             <text x=\"{x:.1}\" y=\"{:.1}\">{}</text></a>",
            violation.rule,
            Text(&violation.what),
            GAP - 8.0,
            violation.rule
        )?;
    }
    Ok(())
}

/// Derives a violation's time from the first `line N`, `N ms` or `N.N s` in its message. `N ms before` and `N ms after` are
/// durations and are skipped.
pub(super) fn when(artifacts: &Artifacts, what: &str) -> Option<u64> {
    let words = what.split(|char: char| char.is_whitespace() || ",():;".contains(char));
    let words: Vec<&str> = words.chain([""]).collect();
    words.windows(3).find_map(|three| match three {
        ["line", number, _] => {
            let index: usize = number.parse().ok()?;
            Some(artifacts.history().lines.get(index)?.time())
        }
        [_, "ms", "before" | "after"] => None,
        [number, "ms", _] => Some(number.parse::<u64>().ok()? * 1_000_000),
        [number, "s", _] if number.contains('.') => Some((number.parse::<f64>().ok()? * 1e9) as u64),
        _ => None,
    })
}
