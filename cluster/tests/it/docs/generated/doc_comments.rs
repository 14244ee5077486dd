//! The tables of the balancer's configuration keys and reason codes, from the doc comments of their definitions.

use std::fs;

use regex::Regex;
use testkit::docs::{assert_current, table};

use super::{camel_case, code};
use crate::docs::markdown::{files, root};

/// A field of a struct or a variant of an enum.
struct Member {
    name: String,
    /// The doc comment, on one line.
    doc: String,
    attributes: String,
}

impl Member {
    /// Splits the doc comment at its last sentence `LABEL: VALUE.`, and returns the value and the text before it.
    fn split_at(&self, label: &str) -> [String; 2] {
        assert!(!self.doc.is_empty(), "{} needs a doc comment for the manual", self.name);
        let (text, value) = self.doc.rsplit_once(&format!(" {label}: ")).unwrap_or((&self.doc, ""));
        [value.trim_end_matches('.').to_owned(), text.to_owned()]
    }
}

/// Reads the members from the `body` of a definition that rustfmt has formatted.
fn members(body: &str) -> Vec<Member> {
    let declaration = Regex::new(r"^    (?:pub\S* )?(\w+)").expect("the pattern is valid");
    let (mut members, mut doc, mut attributes) = (Vec::new(), Vec::new(), String::new());
    for line in body.lines() {
        if let Some(text) = line.strip_prefix("    /// ") {
            doc.push(text);
        } else if line.starts_with("    #") {
            attributes += line;
        } else if let Some(found) = declaration.captures(line) {
            let (doc, attributes) = (std::mem::take(&mut doc).join(" "), std::mem::take(&mut attributes));
            members.push(Member { name: found[1].to_owned(), doc, attributes });
        }
    }
    members
}

/// Each struct that denies unknown fields is a block of keys. A field's doc comment may end with `Default: VALUE.`
#[test]
fn balancer_keys_are_current() {
    let block =
        Regex::new(r"(?s)deny_unknown_fields[^{]*struct (\w+) \{\n(.*?)\n\}").expect("a valid pattern");
    let rename = Regex::new(r#"rename = "(\w+)""#).expect("the pattern is valid");
    let mut blocks = Vec::new();
    let places = ["balancer/src/config", "proto/routes/src"];
    for file in files().iter().filter(|file| places.iter().any(|place| file.starts_with(place))) {
        let source = fs::read_to_string(root().join(file)).expect("the file is readable");
        for (_, [name, body]) in block.captures_iter(&source).map(|found| found.extract()) {
            let fields = members(body).into_iter().filter(|field| !field.attributes.contains("skip"));
            let mut rows = Vec::from_iter(fields.map(|field| {
                let renamed = rename.captures(&field.attributes).map(|found| found[1].to_owned());
                let [default, description] = field.split_at("Default");
                [code(&renamed.unwrap_or_else(|| camel_case(&field.name))), default, description]
            }));
            // There are too many top-level keys to find one otherwise.
            if name == "File" {
                rows.sort_by_key(|[key, ..]| key.to_lowercase());
            }
            blocks.push((name.to_owned(), table(["Key", "Default", "Description"], rows)));
        }
    }
    assert_current("keys", &blocks);
}

/// A variant's doc comment may end with `Status: STATUS.`
#[test]
fn reason_codes_are_current() {
    let source =
        fs::read_to_string(root().join("balancer/src/telemetry/access/reason.rs")).expect("readable");
    let (_, definition) = source.split_once("enum Reason {\n").expect("the file defines the enum");
    let (body, rest) = definition.split_once("\n}").expect("the enum ends");
    let rows = members(body).into_iter().map(|variant| {
        let (_, name) = rest.split_once(&format!("Reason::{} => \"", variant.name)).expect("it has a code");
        let [status, meaning] = variant.split_at("Status");
        [code(name.split('"').next().unwrap_or_default()), status, meaning]
    });
    assert_current("reason codes", &[("balancer".into(), table(["Reason", "Status", "Meaning"], rows))]);
}
