//! The HTML report of a power-loss test: the writes, cuts and losses of each cluster.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::io::BufRead;
use std::path::Path;

use serde_json::Value;

use super::timeline::{Counts, Hit, Mark, Scale, chart, key};
use super::{Text, begin, violations};
use crate::checker::Violation;
use crate::files;
use crate::history::Error;

/// The prefix of the ledger file names.
pub(crate) const LEDGER: &str = "ledger-";

/// The events in a ledger file. Times are nanoseconds since the cluster was ready.
#[derive(Default)]
struct LedgerEvents {
    end: u64,
    /// The time and outcome of each write: acknowledged (0), failed (1) or unknown (2).
    writes: Vec<(u64, usize)>,
    /// Nodes without power.
    dark: BTreeMap<String, Vec<Hit>>,
    lost: Vec<(u64, Violation)>,
}

/// Renders the report from the ledgers in `dir`. `sum` is the run's summary line.
pub fn page(dir: &Path, seed: u64, passed: bool, sum: &str) -> Result<String, Error> {
    let mut rigs = Vec::new();
    for (rig, path) in files::named(dir, LEDGER, ".jsonl")? {
        rigs.push((rig, LedgerEvents::read(files::open(&path)?)?));
    }
    let mut page = String::new();
    write_page(&mut page, &rigs, (seed, passed, sum)).expect("writing to a String cannot fail");
    Ok(page)
}

fn write_page(
    out: &mut String,
    rigs: &[(String, LedgerEvents)],
    (seed, passed, sum): (u64, bool, &str),
) -> fmt::Result {
    begin(out, seed, passed, sum)?;
    let lost = rigs.iter().flat_map(|(_, events)| &events.lost);
    violations(out, &lost.map(|(_, violation)| violation.clone()).collect::<Vec<_>>(), 0)?;
    key(out);
    let mut numbers = 1..;
    for (rig, events) in rigs {
        write!(out, "<h2>{}</h2>", Text(rig))?;
        let seen: Vec<Mark<'_>> = events
            .lost
            .iter()
            .zip(numbers.by_ref())
            .map(|((time, it), number)| (number, *time, it))
            .collect();
        events.draw(out, &seen)?;
    }
    out.push_str("</main></html>\n");
    Ok(())
}

impl LedgerEvents {
    /// Skips invalid lines, because an interrupted run may truncate its last line.
    fn read(from: impl BufRead) -> std::io::Result<Self> {
        let mut events = Self::default();
        for line in from.split(b'\n') {
            if let Ok(line) = serde_json::from_slice::<Value>(&line?) {
                events.take(&line);
            }
        }
        events.restore(events.end);
        Ok(events)
    }

    fn take(&mut self, line: &Value) {
        let time = (line["ms"].as_f64().unwrap_or_default() * 1e6) as u64;
        self.end = self.end.max(time);
        let outcome = ["ack", "refused", "unknown"].iter().position(|word| line.get(word).is_some());
        self.writes.extend(outcome.map(|outcome| (time, outcome)));
        for node in line["dark"].as_array().into_iter().flatten().filter_map(Value::as_u64) {
            let name = format!("cut {}: {}", line["cut"], line["mode"].as_str().unwrap_or_default());
            let hit = Hit { from: time, until: u64::MAX, name };
            self.dark.entry(format!("node-{}", node + 1)).or_default().push(hit);
        }
        if line.get("started").is_some() {
            self.restore(time);
        }
        for what in line["violations"].as_array().into_iter().flatten().filter_map(Value::as_str) {
            self.lost.push((time, Violation::new("D1", what)));
        }
    }

    /// Ends all open outages at `time`.
    fn restore(&mut self, time: u64) {
        self.dark.values_mut().flatten().for_each(|hit| hit.until = hit.until.min(time));
    }

    fn draw(&self, out: &mut String, seen: &[Mark<'_>]) -> fmt::Result {
        let scale = Scale { end: self.end };
        let mut counts: BTreeMap<u64, Counts> = BTreeMap::new();
        for (time, outcome) in &self.writes {
            counts.entry(time / scale.slice()).or_default()[*outcome] += 1;
        }
        chart(out, &scale, &self.dark, &[("writes", ["ok", "fail", "unknown"], counts)], seen)
    }
}
