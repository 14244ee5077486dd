//! Reads and writes files of variables. The syntax is dotenv's without `$` expansion, which the usual crates cannot turn off.
//! No message quotes a bad line, because it may be a part of a secret.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use flux_input::file::{self, Streams};
use serde::{Deserialize, Serialize};

/// Linux's limit for one `NAME=VALUE`, without its final NUL.
const VARIABLE_BYTES_MAX: usize = (128 << 10) - 1;

/// One assignment in a file of variables.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Variable {
    /// The name before `=`.
    pub name: String,
    /// The value without its quotes and escapes.
    pub value: String,
    /// What follows the value and a `#`.
    pub comment: String,
    /// Whether other readers would expand a part of it: `${NAME}`, or `$NAME` with a name that its file defines.
    pub has_reference: bool,
    /// The names that follow a `$` that is neither escaped nor in single quotes.
    #[serde(skip)]
    pub mentions: Vec<String>,
}

impl Variable {
    /// Reads the value of the flag `--env` with this `number`. `exported` looks up a name without a value.
    pub fn of_flag(
        word: &str,
        number: usize,
        exported: impl Fn(&str) -> Option<String>,
    ) -> Result<Variable, String> {
        let given = word.split_once('=').map(|(name, value)| (name, value.to_owned()));
        let (name, value) =
            given.or_else(|| Some((word, exported(word)?))).filter(|it| is_name(it.0)).ok_or_else(|| {
                format!("--env number {number} is neither NAME=VALUE nor the name of an exported variable")
            })?;
        Ok(Variable { name: name.to_owned(), value, ..Variable::default() })
    }

    /// Notes what follows a `$`.
    fn mention(&mut self, rest: &str) {
        self.has_reference |= rest.starts_with('{');
        self.mentions
            .extend(rest.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').next().map(str::to_owned));
    }

    /// Returns a line from which [`read`] gets the same value.
    pub fn line(&self) -> String {
        let escapes = [('\\', r"\\"), ('"', r#"\""#), ('$', r"\$"), ('\n', r"\n"), ('\r', r"\r")];
        let value = escapes.into_iter().fold(self.value.clone(), |text, (from, to)| text.replace(from, to));
        let mark = if self.comment.is_empty() { "" } else { " # " };
        format!("{}=\"{value}\"{mark}{}\n", self.name, self.comment)
    }
}

/// Returns whether `text` can be the name of a variable.
pub fn is_name(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c))
}

/// Reads a file of up to 1 MiB. It blocks on a pipe.
pub fn read(path: &Path) -> io::Result<Vec<Variable>> {
    parse(&file::text(&file::read(path, 1, Streams::AllowSlow)?)?)
}

/// Returns the assignments in `text`, in their order.
pub fn parse(text: &str) -> io::Result<Vec<Variable>> {
    let text = text.replace("\r\r\n", "\n").replace("\r\n", "\n").replace('\r', "\n");
    let (mut rest, mut variables) = (text.as_str(), Vec::new());
    while !rest.is_empty() {
        let start = text.len() - rest.len();
        let invalid = |flaw| io::Error::other(format!("line {} {flaw}", text[..start].split('\n').count()));
        variables.extend(take_variable(&mut rest).map_err(invalid)?);
    }
    let names = BTreeSet::from_iter(variables.iter().map(|it: &Variable| it.name.clone()));
    for variable in &mut variables {
        variable.has_reference |= variable.mentions.iter().any(|name| names.contains(name));
    }
    Ok(variables)
}

/// Takes one line, or all those of a quoted value.
fn take_variable(rest: &mut &str) -> Result<Option<Variable>, &'static str> {
    let start = rest.trim_start_matches(is_blank);
    let line = take_line(rest).trim_start_matches(is_blank);
    if line.is_empty() || line.starts_with('#') {
        return Ok(None);
    }
    let (left, right) = line
        .split_once('=')
        .ok_or("has no `=`; write NAME=VALUE, and put a value of several lines in quotes")?;
    let name = left.trim_end_matches(is_blank);
    let name = name.strip_prefix("export").filter(|it| it.starts_with(is_blank)).unwrap_or(name);
    let name = name.trim_start_matches(is_blank);
    if !is_name(name) {
        return Err("has an invalid name; use letters, digits and `_`, and do not start with a digit");
    }
    let written = start[left.len() + 1..].trim_start_matches(is_blank);
    let mut variable = Variable { name: name.to_owned(), ..Variable::default() };
    let comment = match written.chars().next() {
        Some(quote @ ('"' | '\'' | '`')) => {
            *rest = unquote(&written[1..], quote, &mut variable).ok_or("has a quote that is never closed")?;
            take_line(rest).trim_matches(is_blank)
        }
        Some('\u{2018}'..='\u{201f}') => return Err("has a typographic quote; replace it with \" or '"),
        _ => {
            let end = right.match_indices('#').find(|(at, _)| right[..*at].ends_with(is_blank));
            let (value, comment) = right.split_at(end.map_or(right.len(), |(at, _)| at));
            value.trim_matches(is_blank).clone_into(&mut variable.value);
            value.split('$').skip(1).for_each(|rest| variable.mention(rest));
            comment
        }
    };
    if !comment.is_empty() && !comment.starts_with('#') {
        return Err(match written.starts_with('"') {
            true => "has text after its closing quote, or lacks that quote; write a quote in a value as \\\"",
            false => {
                "has text after its closing quote, or lacks that quote; put a value that has this quote in double quotes"
            }
        });
    }
    if name.len() + 1 + variable.value.len() > VARIABLE_BYTES_MAX {
        return Err("exceeds the limit of 128 KiB for one variable; give the program a file instead");
    }
    variable.comment = comment.trim_start_matches('#').trim().to_owned();
    Ok(Some(variable))
}

/// Reads the value up to the closing `quote`, and returns what follows that.
fn unquote<'a>(text: &'a str, quote: char, variable: &mut Variable) -> Option<&'a str> {
    let mut chars = text.chars();
    loop {
        let value = &mut variable.value;
        match chars.next()? {
            c if c == quote => return Some(chars.as_str()),
            '\\' if quote == '"' => match chars.next()? {
                'n' => value.push('\n'),
                'r' => value.push('\r'),
                't' => value.push('\t'),
                c @ ('"' | '\\' | '$') => value.push(c),
                c => value.extend(['\\', c]),
            },
            c => {
                value.push(c);
                if quote == '"' && c == '$' {
                    variable.mention(chars.as_str());
                }
            }
        }
    }
}

fn take_line<'a>(rest: &mut &'a str) -> &'a str {
    let line;
    (line, *rest) = rest.split_once('\n').unwrap_or((*rest, ""));
    line
}

/// Joined files have a byte order mark in the middle, and pasted text has zero-width spaces.
fn is_blank(c: char) -> bool {
    c != '\n' && (c.is_whitespace() || matches!(c, '\u{feff}' | '\u{200b}'))
}
