//! Reads an `EnvironmentFile=`, and splits a variable into words, as systemd does; see systemd.exec(5).

use flux_session::files::dotenv::is_name;

#[derive(Default)]
pub(crate) struct Assignment {
    pub line: usize,
    pub name: String,
    pub value: String,
    /// How systemd's reading differs from dotenv's.
    pub surprise: Option<&'static str>,
}

/// Returns whether systemd and a shell accept `name` for a variable.
pub(crate) fn is_variable(name: &str) -> bool {
    is_name(name) && !name.contains(['.', '-'])
}

/// Returns the assignments, with those that systemd drops for their names.
pub(crate) fn assignments(text: &str) -> Vec<Assignment> {
    let (mut rest, mut all, mut line) = (text, Vec::new(), 1);
    while !rest.is_empty() {
        let start = rest;
        let (first, after) = rest.split_once('\n').unwrap_or((rest, ""));
        rest = match first.split_once('=').filter(|_| !first.trim_start().starts_with(['#', ';'])) {
            None => after,
            Some((name, _)) => {
                let mut found =
                    Assignment { line, name: name.trim_ascii().to_owned(), ..Assignment::default() };
                let after = read_value(&rest[name.len() + 1..], &mut found);
                all.push(found);
                after
            }
        };
        line += start[..start.len() - rest.len()].matches('\n').count();
    }
    all
}

/// Returns the text after the value.
fn read_value<'a>(text: &'a str, found: &mut Assignment) -> &'a str {
    let (mut chars, value) = (text.chars(), &mut found.value);
    // After the first character outside quotes, a quote is text. `length` excludes the blanks at the end.
    let (mut quote, mut is_bare, mut length, mut follows_blank) = (None, false, 0, false);
    while let Some(c) = chars.next() {
        match (quote, c) {
            (None, '\n' | '\r') => break,
            (None, ' ' | '\t') => {
                value.extend(is_bare.then_some(c));
                follows_blank = true;
                continue;
            }
            (None, '"' | '\'') if !is_bare => quote = Some(c),
            (Some(open), _) if c == open => quote = None,
            (None | Some('"'), '\\') => match chars.next() {
                None | Some('\n') => {}
                Some(c) if quote.is_none() => {
                    (is_bare, found.surprise) = (true, Some("removes a backslash outside quotes"));
                    value.push(c);
                }
                Some(c @ ('"' | '\\' | '$' | '`')) => value.push(c),
                Some(c) => value.extend(['\\', c]),
            },
            _ => {
                is_bare = quote.is_none();
                if is_bare && follows_blank && c == '#' {
                    found.surprise = Some("takes a comment after a value as a part of it");
                }
                value.push(c);
            }
        }
        (length, follows_blank) = (value.len(), false);
    }
    value.truncate(length);
    if quote.is_some() {
        found.surprise = Some("reads the rest of the file as this value, whose quote is never closed");
    }
    chars.as_str()
}

/// Splits `text` at the whitespace outside quotes.
pub(crate) fn words(text: &str) -> Vec<String> {
    let (mut chars, mut all, mut word, mut quote) = (text.chars(), Vec::new(), None::<String>, None);
    while let Some(c) = chars.next() {
        if quote.is_none() && c.is_ascii_whitespace() {
            all.extend(word.take());
            continue;
        }
        let word = word.get_or_insert_default();
        match (quote, c) {
            (_, '\\') => word.extend(chars.next()),
            (None, '"' | '\'') => quote = Some(c),
            (Some(open), _) if c == open => quote = None,
            _ => word.push(c),
        }
    }
    all.extend(word);
    all
}
