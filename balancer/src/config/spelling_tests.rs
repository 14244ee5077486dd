//! A seeded property test: however a configuration is spelt, the reader returns the same settings or an error.

use fastrand::Rng;
use flux_input::file::text_lossy;

use super::parse;

/// A value, and which differences in its spelling keep the meaning.
enum Item {
    /// Only the quoting may vary.
    Text(&'static str),
    /// Any of these spellings.
    Word(&'static [&'static str]),
    List(Vec<Item>),
    Block(Vec<(&'static str, Item)>),
}

use Item::{Block, List, Text, Word};

/// Generates a configuration with text that YAML would otherwise read as numbers, booleans or syntax.
fn settings(rng: &mut Rng) -> Item {
    const TEXTS: [&str; 13] =
        ["v1", "1.10", "007", "no", "True", "1e3", "12e4567", "0x1F", "null", "a: b", "a #b", "*", "it's"];
    let mut text = || Text(TEXTS[rng.usize(..TEXTS.len())]);
    let mut route = |path| {
        let conditions = vec![
            ("path", List(vec![Text(path)])),
            ("method", List(vec![Text("GET"), Text("POST")])),
            ("headers", Block(vec![("x-a", text()), ("x-b", Block(vec![("exact", text())]))])),
        ];
        let share = vec![("service", text()), ("version", text()), ("weight", Word(&["16", "0x10", "+16"]))];
        Block(vec![
            ("match", Block(conditions)),
            ("split", List(vec![Block(share)])),
            ("requestHeaders", Block(vec![("set", Block(vec![("x-c", text())]))])),
            ("retry", Block(vec![("on", List(vec![Word(&["connect", "CONNECT"])]))])),
            ("rateLimit", Block(vec![("requests", Word(&["1000", "1_000"])), ("per", Word(&["1m", "60s"]))])),
        ])
    };
    let routes = List(vec![route("/a"), route("/b")]);
    let certificate = Block(vec![("cert", Text("a.pem")), ("key", Text("a.key"))]);
    let tls = Block(vec![("certificates", List(vec![certificate])), ("minVersion", Text("1.3"))]);
    Block(vec![
        ("routes", routes),
        ("zone", text()),
        ("listeners", List(vec![Block(vec![("address", Text("[::]:443")), ("tls", tls)])])),
        ("strategy", Word(&["least_request", "LEAST_REQUEST"])),
        ("ioUring", Word(&["false", "False", "no", "OFF"])),
        ("healthyStatuses", List(vec![Word(&["200"])])),
    ])
}

struct Writer {
    rng: Rng,
    /// Whether the case of a key may change, which must never select another setting.
    is_careless: bool,
    /// The scalars that have an anchor. The index is its name.
    anchors: Vec<&'static str>,
}

impl Writer {
    /// Spells `item` after a colon or dash. `indent` is `None` in flow style.
    fn item(&mut self, item: &Item, indent: Option<usize>) -> String {
        let indent = indent.filter(|_| self.rng.u8(..5) > 0);
        match item {
            Text(text) => self.scalar(text),
            Word(spellings) => {
                let spelling = spellings[self.rng.usize(..spellings.len())];
                self.scalar(spelling)
            }
            List(items) if items.len() == 1 && self.rng.bool() => self.item(&items[0], indent),
            List(items) => {
                let inner = indent.map(|indent| indent + 2);
                let dash = if indent.is_some() { "- " } else { "" };
                let items = items.iter().map(|item| format!("{dash}{}", self.item(item, inner))).collect();
                self.join(items, indent, ["[", "]"])
            }
            Block(entries) => {
                let mut entries: Vec<_> = entries.iter().collect();
                self.rng.shuffle(&mut entries);
                let inner = indent.map(|indent| indent + self.rng.usize(1..5));
                let entries = entries.iter().map(|(key, item)| {
                    let is_header = key.starts_with("x-");
                    let key = match self.rng.u8(..30) {
                        0 if self.is_careless && !is_header => key.to_uppercase(),
                        1..4 => format!("\"{key}\""),
                        _ => (*key).to_owned(),
                    };
                    format!("{key}: {}", self.item(item, inner))
                });
                let entries = entries.collect();
                self.join(entries, indent, ["{", "}"])
            }
        }
    }

    fn join(&mut self, parts: Vec<String>, indent: Option<usize>, [open, close]: [&str; 2]) -> String {
        let Some(indent) = indent else { return format!("{open}{}{close}", parts.join(", ")) };
        let line = |part: &String| {
            let gap = ["", "", "", "  ", " # port: 1", "\n", "\n# tls:"][self.rng.usize(..7)];
            format!("{gap}\n{}{part}", " ".repeat(indent))
        };
        parts.iter().map(line).collect()
    }

    fn scalar(&mut self, text: &'static str) -> String {
        if let Some(name) = self.anchors.iter().position(|known| *known == text).filter(|_| self.rng.bool()) {
            return format!("*a{name} ");
        }
        let needs_quotes = text == "null" || text.contains([' ', '*', '[']);
        let spelt = match self.rng.u8(..3) {
            0 if !needs_quotes => text.to_owned(),
            1 => format!("'{}'", text.replace('\'', "''")),
            _ => format!("\"{text}\""),
        };
        if self.rng.u8(..4) > 0 {
            return spelt;
        }
        self.anchors.push(text);
        format!("&a{} {spelt}", self.anchors.len() - 1)
    }
}

fn spell(item: &Item, seed: u64, is_careless: bool) -> String {
    let mut writer = Writer { rng: Rng::with_seed(seed), is_careless, anchors: Vec::new() };
    let body = writer.item(item, Some(0));
    let mut choose = |options: &[&'static str]| options[writer.rng.usize(..options.len())];
    let (start, end) =
        (choose(&["", "\u{feff}", "---\n", "\u{feff}# a\n"]), choose(&["", "\n", "\n...\n", "\n---\n"]));
    format!("{start}{body}{end}").replace('\n', choose(&["\n", "\r\n"]))
}

#[test]
fn spelling_never_changes_the_settings() {
    for seed in 0..40 {
        let item = settings(&mut Rng::with_seed(seed));
        let read = |text: &str| parse("c.yaml", &text_lossy(text.as_bytes())).map(|file| format!("{file:?}"));
        let first = spell(&item, 1000 + seed, false);
        let want = read(&first).unwrap_or_else(|error| panic!("{error} in\n{first}"));
        for variant in 0..8 {
            let is_careless = variant >= 6;
            let text = spell(&item, seed * 8 + variant, is_careless);
            match read(&text) {
                Ok(got) => assert_eq!(got, want, "{text}\nand\n{first}"),
                Err(error) => {
                    assert!(is_careless && error.to_string().contains("did you mean"), "{error} in\n{text}")
                }
            }
        }
    }
}
