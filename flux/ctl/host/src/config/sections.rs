//! Replaces a top-level key of a YAML file that its user may have changed.

use serde_json::Value;

use super::differences::parse;

/// Returns the YAML `text` with another value for the top-level `key`, or without that key if the value is null. The other keys keep
/// their places and comments.
pub(crate) fn with_section(text: &str, key: &str, value: &Value) -> String {
    let written = if value.is_null() { String::new() } else { section(key, value) };
    let mut wanted = parse(text).as_object().cloned().unwrap_or_default();
    wanted.remove(key);
    wanted.extend(parse(&written).as_object().cloned().unwrap_or_default());

    let lines: Vec<&str> = text.split_inclusive('\n').collect();
    let edited = match lines.iter().position(|line| line.split_once(':').is_some_and(|(name, _)| name == key))
    {
        Some(start) => {
            let inside = lines[start + 1..].iter().take_while(|line| !line.starts_with(char::is_alphabetic));
            let mut end = start + 1 + inside.count();
            // The comment and the empty line before the next key belong to that key.
            while lines[end - 1].trim().is_empty() || lines[end - 1].starts_with('#') {
                end -= 1;
            }
            format!("{}{written}{}", lines[..start].concat(), lines[end..].concat())
        }
        None if written.is_empty() => text.to_owned(),
        // The end of the file is where users append their routes.
        None => match text.split_once("\nadmin:") {
            Some((before, after)) => format!("{before}\n{written}admin:{after}"),
            None => format!("{}\n{written}", text.trim_end()),
        },
    };
    if parse(&edited).as_object() == Some(&wanted) {
        return edited;
    }
    // Any other layout is written anew, without its comments.
    wanted.iter().map(|(key, value)| section(key, value)).collect()
}

/// Gives each entry of a block or a list one line, which is the form that the other commands can edit.
fn section(key: &str, value: &Value) -> String {
    let entries: String = match value {
        Value::Object(all) => {
            all.iter().map(|(key, value)| format!("  {}: {}\n", word(key), flow(value))).collect()
        }
        Value::Array(all) => all.iter().map(|item| format!("  - {}\n", flow(item))).collect(),
        _ => String::new(),
    };
    let key = word(key);
    if entries.is_empty() { format!("{key}: {}\n", flow(value)) } else { format!("{key}:\n{entries}") }
}

fn flow(value: &Value) -> String {
    match value {
        Value::String(text) => word(text),
        Value::Array(all) => format!("[{}]", Vec::from_iter(all.iter().map(flow)).join(", ")),
        Value::Object(all) if !all.is_empty() => {
            let entries = all.iter().map(|(key, value)| format!("{}: {}", word(key), flow(value)));
            format!("{{ {} }}", Vec::from_iter(entries).join(", "))
        }
        other => other.to_string(),
    }
}

/// Returns `text` as a scalar that is also valid inside brackets.
fn word(text: &str) -> String {
    let is_plain = text.starts_with(|first: char| first.is_ascii_alphanumeric() || first == '/')
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/._-".contains(&byte))
        && !text.eq_ignore_ascii_case("null");
    if is_plain { text.to_owned() } else { Value::from(text).to_string() }
}
