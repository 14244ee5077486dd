//! Reads and writes files of variables, in dotenv's syntax. The usual crates cannot keep a `${NAME}` for a later start.
//! No message quotes a bad line, because it may be a part of a secret.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::Path;

use flux_client::internal::{ENDPOINTS_VARIABLE, LISTEN_VARIABLE, SERVICE_VARIABLE};
use flux_input::file::{self, Streams};
use serde::{Deserialize, Serialize};

/// The variable for programs that take the address to listen on without its port.
pub const LISTEN_IP_VARIABLE: &str = "FLUX_LISTEN_IP";

/// The variables that a supervisor sets for each copy that listens, whatever a file says.
pub const COPY_VARIABLES: [&str; 5] =
    ["PORT", LISTEN_VARIABLE, LISTEN_IP_VARIABLE, SERVICE_VARIABLE, ENDPOINTS_VARIABLE];

/// The ends of the names that `--uses` can set for a service.
pub const USED_ENDINGS: [&str; 5] = ["URL", "ADDR", "AUTHORITY", "HOST", "PORT"];

/// The limit for all names and values together. By default, Linux allows 2 MiB for a program's arguments and environment.
pub const TOTAL_BYTES_MAX: usize = 1 << 20;

/// Linux's limit for one `NAME=VALUE`, without its final NUL.
const VARIABLE_BYTES_MAX: usize = (128 << 10) - 1;

const INVALID_NAME: &str = "has an invalid name; use letters, digits and `_`, and do not start with a digit";
const TOO_LONG: &str = "exceeds the limit of 128 KiB for one variable; give the program a file instead";

/// Variables by their names.
pub type ByName = BTreeMap<String, Variable>;

/// One assignment in a file of variables.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Variable {
    /// The name before `=`.
    pub name: String,
    /// The value without its quotes and escapes.
    pub value: String,
    /// What follows the value and a `#`.
    pub comment: String,
    /// The parts of the value that refer to another variable and are not expanded yet, in their order.
    #[serde(default)]
    pub references: Vec<Range<usize>>,
}

/// A part of a value that refers to another variable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reference<'a> {
    /// `${NAME}`.
    Braced(&'a str),
    /// `$NAME`, with a name that this line or an earlier one defines, or that flux may set. Some readers expand it, but it
    /// may be a part of a password.
    Bare(&'a str),
    /// Any other `${`, such as `${NAME:-default}` or `$${NAME}`.
    Unsupported,
}

impl<'a> Reference<'a> {
    fn of(text: &'a str) -> Reference<'a> {
        let braced = text.strip_prefix("${").and_then(|rest| rest.strip_suffix('}'));
        match (braced, text.strip_prefix('$')) {
            (Some(name), _) if is_name(name) => Reference::Braced(name),
            (None, Some(name)) if is_name(name) => Reference::Bare(name),
            _ => Reference::Unsupported,
        }
    }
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

    /// Reads `text` like a value without quotes in a file, which may refer to the `earlier` variables. The error is a clause
    /// about the variable.
    pub fn of_text(name: &str, text: &str, earlier: &ByName) -> Result<Variable, &'static str> {
        if !is_name(name) {
            return Err(INVALID_NAME);
        }
        let mut written = Variable { name: name.to_owned(), ..Variable::default() };
        let is_defined =
            |other: &str| other == name || earlier.contains_key(other) || may_be_set_by_flux(other);
        push_unquoted(text, &mut written, &is_defined);
        written.expanded(|name| earlier.get(name).filter(|_| !COPY_VARIABLES.contains(&name)))
    }

    /// Returns the references that are not expanded yet.
    pub fn unexpanded(&self) -> impl Iterator<Item = Reference<'_>> {
        self.references.iter().map(|range| Reference::of(&self.value[range.clone()]))
    }

    /// Replaces each `${NAME}` for which `find` has a variable. The error is a clause about this variable.
    pub fn expanded<'a>(
        &self,
        find: impl Fn(&str) -> Option<&'a Variable>,
    ) -> Result<Variable, &'static str> {
        let mut result =
            Variable { name: self.name.clone(), comment: self.comment.clone(), ..Variable::default() };
        let mut copied = 0;
        for range in &self.references {
            result.value.push_str(&self.value[copied..range.start]);
            let (text, start) = (&self.value[range.clone()], result.value.len());
            if let Reference::Braced(name) = Reference::of(text)
                && let Some(other) = find(name)
            {
                result.value.push_str(&other.value);
                result.references.extend(other.references.iter().map(|at| start + at.start..start + at.end));
            } else {
                result.push_reference(text);
            }
            copied = range.end;
            result.require_fitting()?;
        }
        result.value.push_str(&self.value[copied..]);
        result.require_fitting().map(|()| result)
    }

    /// Returns a line from which [`read`] gets the same value.
    pub fn line(&self) -> String {
        let escapes = [('\\', r"\\"), ('"', r#"\""#), ('$', r"\$"), ('\n', r"\n"), ('\r', r"\r")];
        let escaped =
            |text: &str| escapes.into_iter().fold(text.to_owned(), |text, (from, to)| text.replace(from, to));
        let (mut value, mut copied) = (String::new(), 0);
        for range in &self.references {
            value.extend([&escaped(&self.value[copied..range.start]), &self.value[range.clone()]]);
            copied = range.end;
        }
        value.push_str(&escaped(&self.value[copied..]));
        let mark = if self.comment.is_empty() { "" } else { " # " };
        format!("{}=\"{value}\"{mark}{}\n", self.name, self.comment)
    }

    /// Appends the `$` with which `text` starts, together with its reference if it begins one. Returns the rest.
    fn push_dollar<'a>(&mut self, text: &'a str, is_defined: &dyn Fn(&str) -> bool) -> &'a str {
        let end_of = |start: usize, is_part: fn(char) -> bool| {
            text[start..].find(|c| !is_part(c)).map_or(text.len(), |length| start + length)
        };
        let length = if text.starts_with("$${") {
            3
        } else if text.starts_with("${") {
            let end = end_of(2, is_name_character);
            end + usize::from(text[end..].starts_with('}'))
        } else {
            let end = end_of(1, |c| c.is_ascii_alphanumeric() || c == '_');
            if !is_defined(&text[1..end]) {
                self.value.push('$');
                return &text[1..];
            }
            end
        };
        self.push_reference(&text[..length]);
        &text[length..]
    }

    fn push_reference(&mut self, text: &str) {
        self.references.push(self.value.len()..self.value.len() + text.len());
        self.value.push_str(text);
    }

    fn require_fitting(&self) -> Result<(), &'static str> {
        if self.name.len() + 1 + self.value.len() > VARIABLE_BYTES_MAX { Err(TOO_LONG) } else { Ok(()) }
    }
}

/// Returns whether `text` can be the name of a variable.
pub fn is_name(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_') && text.chars().all(is_name_character)
}

fn is_name_character(c: char) -> bool {
    c.is_ascii_alphanumeric() || "_.-".contains(c)
}

/// Reads a file of up to 1 MiB, which may refer to the variables of `earlier` files. It blocks on a pipe.
pub fn read(path: &Path, earlier: &ByName) -> io::Result<ByName> {
    parse(&file::text(&file::read(path, 1, Streams::AllowSlow)?)?, earlier)
}

/// Returns the last assignment of each name in `text`, with the references to earlier lines and files expanded.
pub fn parse(text: &str, earlier: &ByName) -> io::Result<ByName> {
    let text = text.replace("\r\r\n", "\n").replace("\r\n", "\n").replace('\r', "\n");
    let (mut rest, mut variables, mut bytes) = (text.as_str(), ByName::new(), 0);
    while !rest.is_empty() {
        let start = text.len() - rest.len();
        let invalid = |flaw| io::Error::other(format!("line {} {flaw}", text[..start].split('\n').count()));
        let find = |name: &str| variables.get(name).or_else(|| earlier.get(name));
        let Some(written) = take_variable(&mut rest, &|name| find(name).is_some()).map_err(invalid)? else {
            continue;
        };
        let variable = written.expanded(|name| find(name).filter(|_| !COPY_VARIABLES.contains(&name)));
        let variable = variable.map_err(invalid)?;
        bytes += variable.value.len();
        if bytes > TOTAL_BYTES_MAX {
            return Err(invalid(
                "exceeds the limit of 1 MiB for all variables; give the program a file instead",
            ));
        }
        variables.insert(variable.name.clone(), variable);
    }
    Ok(variables)
}

/// Takes one line, or all those of a quoted value.
fn take_variable(
    rest: &mut &str,
    is_defined: &dyn Fn(&str) -> bool,
) -> Result<Option<Variable>, &'static str> {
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
        return Err(INVALID_NAME);
    }
    let is_defined = &|other: &str| other == name || is_defined(other) || may_be_set_by_flux(other);
    let written = start[left.len() + 1..].trim_start_matches(is_blank);
    let mut variable = Variable { name: name.to_owned(), ..Variable::default() };
    let comment = match written.chars().next() {
        Some(quote @ ('"' | '\'' | '`')) => {
            *rest = unquote(&written[1..], quote, &mut variable, is_defined)
                .ok_or("has a quote that is never closed")?;
            take_line(rest).trim_matches(is_blank)
        }
        Some('\u{2018}'..='\u{201f}') => return Err("has a typographic quote; replace it with \" or '"),
        _ => {
            let end = right.match_indices('#').find(|(at, _)| right[..*at].ends_with(is_blank));
            let (value, comment) = right.split_at(end.map_or(right.len(), |(at, _)| at));
            push_unquoted(value.trim_matches(is_blank), &mut variable, is_defined);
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
    variable.comment = comment.trim_start_matches('#').trim().to_owned();
    Ok(Some(variable))
}

fn may_be_set_by_flux(name: &str) -> bool {
    COPY_VARIABLES.contains(&name)
        || name.rsplit_once('_').is_some_and(|(_, ending)| is_name(name) && USED_ENDINGS.contains(&ending))
}

/// Reads a value without quotes. Its only escape is `\${`.
fn push_unquoted(mut text: &str, variable: &mut Variable, is_defined: &dyn Fn(&str) -> bool) {
    while let Some(at) = text.find('$') {
        let (before, rest) = text.split_at(at);
        text = match before.strip_suffix('\\').filter(|_| rest.starts_with("${")) {
            Some(before) => {
                variable.value.extend([before, "$"]);
                &rest[1..]
            }
            None => {
                variable.value.push_str(before);
                variable.push_dollar(rest, is_defined)
            }
        };
    }
    variable.value.push_str(text);
}

/// Reads the value up to the closing `quote`, and returns what follows that.
fn unquote<'a>(
    text: &'a str,
    quote: char,
    variable: &mut Variable,
    is_defined: &dyn Fn(&str) -> bool,
) -> Option<&'a str> {
    let mut chars = text.chars();
    loop {
        let (value, rest) = (&mut variable.value, chars.as_str());
        match chars.next()? {
            c if c == quote => return Some(chars.as_str()),
            '\\' if quote == '"' => match chars.next()? {
                'n' => value.push('\n'),
                'r' => value.push('\r'),
                't' => value.push('\t'),
                c @ ('"' | '\\' | '$') => value.push(c),
                c => value.extend(['\\', c]),
            },
            '$' if quote != '\'' => chars = variable.push_dollar(rest, is_defined).chars(),
            c => value.push(c),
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
