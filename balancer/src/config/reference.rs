//! Checks the manual's defaults, strategies and YAML examples against the parser.

use std::collections::{BTreeMap, BTreeSet};

use clap::ValueEnum;

use super::*;

/// The block assumed for keys whose heading does not name one.
const TOP_LEVEL: &str = "top level";

/// Keys whose default is described in words because no single value expresses it.
const DEFAULTS_IN_WORDS: [&str; 7] =
    ["bodyIdleTimeout", "dir", "hashBalanceFactor", "registryRoutes", "routes", "stateDir", "workers"];

/// The pages of the manual that show balancer configuration.
const PAGES: [&str; 7] = [
    "guides/route",
    "reference/balancer",
    "reference/balancer-configuration",
    "reference/balancer-security",
    "reference/load-balancing",
    "reference/original-api",
    "reference/proxy",
];

fn page(name: &str) -> String {
    let path = format!("{}/../docs/{name}.md", env!("CARGO_MANIFEST_DIR"));
    std::fs::read_to_string(&path).unwrap_or_else(|e| panic!("cannot read {path}: {e}"))
}

/// Returns the parts of `text` that are in backticks.
fn code_spans(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// Returns the rows of every table whose first column is titled `title`, each with the heading above its table.
fn rows<'a>(page: &'a str, title: &str) -> Vec<(&'a str, Vec<&'a str>)> {
    let (mut rows, mut heading, mut table) = (Vec::new(), "", None);
    for line in page.lines() {
        if line.starts_with('#') {
            heading = line;
        }
        let Some(row) = line.strip_prefix('|') else {
            table = None;
            continue;
        };
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        match table {
            None => table = Some(cells[0]),
            Some(table) if table == title && !cells[0].starts_with('-') => rows.push((heading, cells)),
            Some(_) => {}
        }
    }
    rows
}

/// Returns the documented keys of each block, with the second cell of each key's row.
fn documented_keys(page: &str) -> BTreeMap<&str, BTreeMap<&str, &str>> {
    let mut blocks = BTreeMap::<&str, BTreeMap<&str, &str>>::new();
    for (heading, cells) in rows(page, "Key") {
        let top_level = (!heading.contains('`')).then_some(TOP_LEVEL);
        for block in code_spans(heading).chain(top_level) {
            blocks.entry(block).or_default().extend(code_spans(cells[0]).map(|key| (key, cells[1])));
        }
    }
    blocks
}

fn resolved(text: &str) -> Config {
    let config = parse("example", text).and_then(|file| resolve(Flags::default(), file));
    config.unwrap_or_else(|e| panic!("{e} in\n{text}"))
}

#[test]
fn documented_defaults_match_parser() {
    // Each parsed route table has its own random state, so compare its limits and substitute a shared table.
    let shared = Arc::new(Routes::catch_all(Strategy::RoundRobin, route::Limits::default()));
    let effective = |text: &str| {
        let config = Config { warnings: Vec::new(), ..resolved(text) };
        let limits = config.routes.limits().clone();
        format!("{limits:?} {:?}", Config { routes: shared.clone(), ..config })
    };
    let page = page("reference/balancer-configuration");
    let (documented, mut checked) = (documented_keys(&page), 0);
    for (block, template) in [
        (TOP_LEVEL, "zone: a\n?"),
        ("outlierDetection", "outlierDetection: { ? }"),
        ("queue", "maxRequestsPerEndpoint: 1\nqueue: { ? }"),
        ("requestBuffering", "requestBuffering: { ? }"),
        ("tracing", "tracing: { endpoint: 'http://127.0.0.1:4318', ? }"),
    ] {
        let unset = effective(&template.replace('?', ""));
        for (key, default) in &documented[block] {
            if matches!(*default, "none" | "required") || DEFAULTS_IN_WORDS.contains(key) {
                continue;
            }
            let text = template.replace('?', &format!("{key}: {}", default.trim_matches('`')));
            assert_eq!(effective(&text), unset, "{text}");
            checked += 1;
        }
    }
    assert!(checked > 30, "only {checked} defaults were checked");
}

#[test]
fn documented_strategies_match_parser() {
    let page = page("reference/load-balancing");
    let documented: BTreeSet<&str> =
        rows(&page, "Strategy").iter().flat_map(|(_, cells)| code_spans(cells[0])).collect();
    assert_eq!(documented, Strategy::value_variants().iter().map(|strategy| strategy.name()).collect());
}

#[test]
fn yaml_examples_load_without_warnings() {
    for name in PAGES {
        let page = page(name);
        let examples: Vec<&str> =
            page.split("```yaml\n").skip(1).filter_map(|rest| rest.split("```").next()).collect();
        assert!(!examples.is_empty(), "{name}.md has no examples");
        for example in examples {
            let warnings = resolved(example).warnings;
            assert!(warnings.is_empty(), "{warnings:?} in\n{example}");
        }
    }
}
