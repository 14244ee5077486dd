//! The self-contained HTML report of a run.
//!
//! This file renders the result, violations and tables. `timeline` draws faults, calls and violations over time.
//! `power_loss` renders the report of a power-loss test, which has no history.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Write as _};

use crate::artifacts::Artifacts;
use crate::checker::{Report, Violation};
use crate::history::{Call, Kind, Phase};

pub mod power_loss;
#[cfg(test)]
mod tests;
mod timeline;

/// The inline style sheet.
const STYLE: &str = include_str!("report/style.css");

/// Renders the report of a run.
pub fn page(artifacts: &Artifacts, report: &Report) -> String {
    let mut page = String::new();
    write_page(&mut page, artifacts, report).expect("writing to a String cannot fail");
    page
}

fn write_page(out: &mut String, artifacts: &Artifacts, report: &Report) -> fmt::Result {
    let header = &artifacts.history().header;
    begin(out, header.seed, report.passed(), &report.to_string())?;
    write!(
        out,
        "<dl><dt>seed</dt><dd>{}</dd><dt>commit</dt><dd>{}</dd><dt>began</dt><dd>{}</dd><dt>command</dt><dd><code>{}</code></dd></dl>",
        header.seed,
        Text(&header.git),
        Text(&header.start),
        Text(&header.argv.join(" "))
    )?;
    if !report.stalls.is_empty() {
        write!(out, "<p>The machine stalled for {} ms.", report.stall_ms())?;
    }
    list(out, "Missed coverage requirements", &report.gates, |out, gate| write!(out, "<li>{}", Text(gate)))?;
    violations(out, &report.violations, report.violations_more)?;
    timeline::draw(out, artifacts, &report.violations)?;
    calls(out, artifacts)?;
    faults(out, artifacts)?;
    match &report.site {
        Some(tally) => {
            write!(out, "<h2>Commands and faults</h2><pre>{}</pre>", Text(&tally.story.join("\n")))?
        }
        None => watchers(out, artifacts)?,
    }
    out.push_str("</main></html>\n");
    Ok(())
}

/// Writes the document head and the result banner. `sum` is the run's summary line.
fn begin(out: &mut String, seed: u64, passed: bool, sum: &str) -> fmt::Result {
    let verdict = if passed { "passed" } else { "failed" };
    write!(
        out,
        "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\"><meta name=\"viewport\" content=\"width=device-width\">\
         <title>{verdict}: seed {seed}</title><style>{STYLE}</style>\
         <header class=\"{verdict}\"><h1>{verdict}</h1><p>{}</p></header><main>",
        Text(sum.split_once(": ").map_or("", |(_, counts)| counts))
    )
}

/// Writes a heading and a list, unless `items` is empty.
fn list<T>(
    out: &mut String,
    title: &str,
    items: &[T],
    mut item: impl FnMut(&mut String, &T) -> fmt::Result,
) -> fmt::Result {
    if items.is_empty() {
        return Ok(());
    }
    write!(out, "<h2>{title}</h2><ul>")?;
    for one in items {
        item(out, one)?;
    }
    out.push_str("</ul>");
    Ok(())
}

/// Lists the violations, with the one-based anchors that the timeline links to.
fn violations(out: &mut String, violations: &[Violation], more: u64) -> fmt::Result {
    let numbered: Vec<(usize, &Violation)> = (1..).zip(violations).collect();
    list(out, "Violations", &numbered, |out, (number, violation)| {
        write!(
            out,
            "<li id=\"v{number}\" class=\"violation\"><b>{}</b> {}",
            violation.rule,
            Text(&violation.what)
        )
    })?;
    if more > 0 {
        write!(out, "<p>and {more} more")?;
    }
    Ok(())
}

fn calls(out: &mut String, artifacts: &Artifacts) -> fmt::Result {
    let mut by_name: BTreeMap<String, Vec<Call>> = BTreeMap::new();
    for call in artifacts.history().calls().unwrap_or_default() {
        by_name.entry(format!("{:?}", call.f()).to_lowercase()).or_default().push(call);
    }
    if by_name.is_empty() {
        return Ok(());
    }
    out.push_str(
        "<h2>Calls</h2><table><tr><th>call<th>ok<th>failed<th>unknown<th>p50 (ok calls)<th>p99<th>max",
    );
    for (name, calls) in by_name {
        let count = |kind| calls.iter().filter(|call| call.kind() == kind).count();
        let mut times: Vec<u64> = calls
            .iter()
            .filter(|call| call.kind() == Kind::Ok)
            .filter_map(|call| Some(call.returned()?.saturating_sub(call.invoked())))
            .collect();
        times.sort_unstable();
        write!(
            out,
            "<tr><td>{name}<td>{}<td>{}<td>{}<td>{}<td>{}<td>{}",
            count(Kind::Ok),
            count(Kind::Fail),
            count(Kind::Info),
            Ms(quantile(&times, 0.5)),
            Ms(quantile(&times, 0.99)),
            Ms(quantile(&times, 1.0))
        )?;
    }
    out.push_str("</table>");
    Ok(())
}

/// Returns quantile `q` of sorted values.
fn quantile(sorted: &[u64], q: f64) -> Option<u64> {
    let last = sorted.len().checked_sub(1)?;
    Some(sorted[((last as f64 * q).ceil() as usize).min(last)])
}

fn faults(out: &mut String, artifacts: &Artifacts) -> fmt::Result {
    let healed: BTreeMap<u64, Option<u64>> =
        artifacts.history().episodes().iter().map(|it| (it.install.value.fault, it.healed)).collect();
    let begun: Vec<_> = artifacts.history().nemeses().filter(|line| line.phase != Phase::Healed).collect();
    if begun.is_empty() {
        return Ok(());
    }
    out.push_str("<h2>Faults</h2><table><tr><th>#<th>fault<th>targets<th>leader<th>from<th>until");
    for line in begun {
        let until = match healed.get(&line.value.fault) {
            Some(Some(at)) => Seconds(*at).to_string(),
            Some(None) => "the end".into(),
            None => format!("skipped: {}", line.value.error.as_deref().unwrap_or("")),
        };
        write!(
            out,
            "<tr><td>{}<td>{}{}<td>{}<td>{}<td>{}<td>{}",
            line.value.fault,
            Text(&line.name()),
            Text(&line.value.rule.as_ref().map_or(String::new(), |rule| format!(": {rule}"))),
            Text(&line.value.nodes.join(" ")),
            Text(line.value.leader.as_deref().unwrap_or("–")),
            Seconds(line.time),
            Text(&until)
        )?;
    }
    out.push_str("</table>");
    Ok(())
}

fn watchers(out: &mut String, artifacts: &Artifacts) -> fmt::Result {
    use crate::transcript::Body;
    out.push_str("<h2>Watchers</h2><table><tr><th>watcher<th>service<th>snapshots<th>changes<th>progress");
    for transcript in artifacts.transcripts() {
        let bodies = || transcript.messages.iter().map(|message| &message.body);
        let changes: usize =
            bodies().map(|body| if let Body::Events { events, .. } = body { events.len() } else { 0 }).sum();
        write!(
            out,
            "<tr><td>{}<td>{}<td>{}<td>{changes}<td>{}",
            Text(&transcript.id),
            Text(transcript.service.as_deref().unwrap_or("everything")),
            bodies().filter(|body| matches!(body, Body::Reset { .. })).count(),
            bodies().filter(|body| matches!(body, Body::Progress { .. })).count()
        )?;
    }
    out.push_str("</table>");
    Ok(())
}

/// Escapes text for HTML content and attributes.
struct Text<'a>(&'a str);

impl Display for Text<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.chars().try_for_each(|char| match char {
            '<' => f.write_str("&lt;"),
            '>' => f.write_str("&gt;"),
            '&' => f.write_str("&amp;"),
            '"' => f.write_str("&quot;"),
            char => f.write_char(char),
        })
    }
}

/// Nanoseconds as milliseconds.
struct Ms(Option<u64>);

impl Display for Ms {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(ns) => write!(f, "{:.1} ms", ns as f64 / 1e6),
            None => f.write_str("–"),
        }
    }
}

/// Nanoseconds since the start of the run as seconds.
struct Seconds(u64);

impl Display for Seconds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.2} s", self.0 as f64 / 1e9)
    }
}
