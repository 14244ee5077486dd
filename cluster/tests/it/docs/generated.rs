//! Generates the tables of the reference from the code, and fails if a page is stale. `UPDATE=1` rewrites the pages.

mod alerts;
mod doc_comments;
mod flags;
mod metrics;
mod registryctl;
mod site_schema;

/// Returns `text` as a code span, or nothing if it is empty.
fn code(text: &str) -> String {
    if text.is_empty() { String::new() } else { format!("`{text}`") }
}

/// Converts a help text to Markdown that ends with a full stop. Flags become code spans.
fn sentence(help: &str) -> String {
    let flag = regex::Regex::new(r"`[^`]*`|--[a-z][a-z0-9-]*|[<*]").expect("the pattern is valid");
    let help = help.split_whitespace().collect::<Vec<_>>().join(" ");
    let text = flag.replace_all(&help, |found: &regex::Captures<'_>| match &found[0] {
        span if span.starts_with('`') => span.to_owned(),
        flag if flag.starts_with('-') => code(flag),
        special => format!("\\{special}"),
    });
    if text.is_empty() || text.ends_with('.') { text.into_owned() } else { format!("{text}.") }
}

/// Converts a name whose words are separated by `-` or `_` to camel case.
fn camel_case(name: &str) -> String {
    let mut words = name.split(['-', '_']);
    let first = words.next().unwrap_or_default().to_owned();
    words.fold(first, |key, word| key + &word[..1].to_uppercase() + &word[1..])
}
