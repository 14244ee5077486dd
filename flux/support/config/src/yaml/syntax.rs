//! Explains YAML syntax errors in terms of the mistakes that usually cause them.

use serde_saphyr::granit_parser::ErrorKind;
use serde_saphyr::{Error, ExternalMessageSource, MessageFormatter, UserMessageFormatter};

use super::document::{DEPTH_MAX, VALUES_MAX};
use super::problem::{Location, Problem};
use crate::shorten;

const INDENTATION: &str = "check the indentation: the keys of a block must start in the same column, and each must \
                           be followed by a colon and a space";

/// Describes why `text` is not a document.
pub fn explain(text: &str, error: &Error) -> Problem {
    let problem = describe(text, error);
    Problem { message: shorten(&problem.message), ..problem }
}

fn describe(text: &str, error: &Error) -> Problem {
    let at = error.location().map_or(Location { line: 1, column: 1 }, Location::from);
    let message = match error.original_error() {
        Error::ExternalMessage { source, .. } if let ExternalMessageSource::Parser(error) = &**source => {
            return of_parser(text, at, error.kind());
        }
        Error::UnknownAnchor { .. } => return of_parser(text, at, &ErrorKind::UnknownAnchor),
        Error::DuplicateMappingKey { key, .. } => format!(
            "duplicate key {:?}; remove one, or add the - that starts a new list entry",
            key.as_deref().unwrap_or_default()
        ),
        Error::UnsupportedTag { tag, .. } => {
            format!("the tag {tag:?} is not supported; put a value that starts with ! in quotes")
        }
        Error::Unexpected { .. } | Error::NullIntoString { .. } => {
            "a key must be a name; put a value that starts with { or [ in quotes, and replace any template placeholder"
                .to_owned()
        }
        Error::Budget { .. } | Error::AliasReplayLimitExceeded { .. } => {
            format!("the file is nested more than {DEPTH_MAX} deep, or has more than {VALUES_MAX} keys and values once aliases are expanded")
        }
        other => of_library(other),
    };
    Problem::new(at, message)
}

/// Returns the library's message, without the position.
pub fn of_library(error: &Error) -> String {
    UserMessageFormatter.format_message(error).into_owned()
}

/// Describes an error of the parser, with the line of `text` on which it occurred.
fn of_parser(text: &str, at: Location, kind: &ErrorKind) -> Problem {
    let line = |number: usize| text.lines().nth(number.saturating_sub(1)).unwrap_or_default();
    let (before, after) = split_at_column(line(at.line), at.column);
    let remedy = match kind {
        ErrorKind::MissingAnchorOrAliasName | ErrorKind::UnknownAnchor => {
            let value = after.split([',', '}', ']', ' ']).next().unwrap_or_default();
            let example = quoted_example(before, value);
            format!("YAML reads * and & as the start of an alias or anchor; use quotes, as in {example}, or define the anchor first")
        }
        ErrorKind::UnexpectedCharacter { character } if character.is_ascii_graphic() => {
            format!("a value that starts with {character} needs quotes")
        }
        ErrorKind::UnexpectedCharacter { character } => format!("remove the character {character:?}"),
        ErrorKind::BomInsideDocument => "remove the byte order mark from this line".to_owned(),
        ErrorKind::UnknownQuotedScalarEscape | ErrorKind::InvalidQuotedScalarHexEscape => {
            r"a backslash starts an escape in double quotes; use single quotes, as in '\d+'".to_owned()
        }
        ErrorKind::UnclosedQuotedScalar
        | ErrorKind::InvalidQuotedScalarIndent
        | ErrorKind::DocumentIndicatorInQuotedScalar => {
            "a quote on this line or above is not closed".to_owned()
        }
        ErrorKind::InvalidTrailingSingleQuotedScalar | ErrorKind::InvalidTrailingDoubleQuotedScalar => {
            "text follows a closing quote; put the whole value in one pair of quotes".to_owned()
        }
        _ if line(at.line).chars().take_while(|c| c.is_whitespace()).any(|c| c == '\t') => {
            "YAML does not allow tabs for indentation; use spaces".to_owned()
        }
        _ if has_bare_ipv6_address(line(at.line)) => {
            r#"an IPv6 address in brackets needs quotes, as in "[::]:8080""#.to_owned()
        }
        ErrorKind::UnclosedFlowCollection { open } | ErrorKind::MismatchedFlowCollectionEnd { open, .. } => {
            format!("a {open} is not closed; close it, or put the value in quotes")
        }
        ErrorKind::UnexpectedEofFlowSequence
        | ErrorKind::UnexpectedEofFlowMapping
        | ErrorKind::UnexpectedEofImplicitFlowMapping
        | ErrorKind::ExpectedFlowMappingSeparator
        | ErrorKind::ExpectedFlowSequenceSeparator
        | ErrorKind::MisplacedFlowCollectionEnd
        | ErrorKind::BlockEntryInFlowCollection => {
            "a comma or bracket is missing or misplaced; inside { } and [ ], put values that contain commas or \
             brackets in quotes"
                .to_owned()
        }
        ErrorKind::RecursionLimitExceeded => "lists and blocks are nested too deeply".to_owned(),
        _ => {
            // The parser notices a missing space only on the next line that has content.
            let lines: Vec<&str> = text.lines().take(at.line).collect();
            let has_content = |(_, line): &(usize, &&str)| !matches!(line.trim().chars().next(), None | Some('#'));
            let mut nearby = lines.iter().enumerate().rev().filter(has_content).take(2);
            if let Some((index, hint)) = nearby.find_map(|(index, line)| Some((index, separator_hint(line)?))) {
                return Problem::new(Location { line: index + 1, column: 1 }, hint);
            }
            match line(at.line).matches(": ").count() {
                0 | 1 => INDENTATION.to_owned(),
                _ => "put each key on its own line, and put a value that contains \": \" in quotes".to_owned(),
            }
        }
    };
    match line(at.line).trim() {
        "" => Problem::new(at, format!("invalid YAML: {remedy}")),
        line if is_secret(line) => Problem::new(
            at,
            "invalid YAML near a secret; check the indentation, and put the secret in single quotes",
        ),
        line => Problem::new(at, format!("invalid YAML in {line:?}: {remedy}")),
    }
}

/// If `text` looks like `key:value`, `key=value` or `-key: value`, returns a message that shows the correct form.
pub fn separator_hint(text: &str) -> Option<String> {
    let text = text.trim().trim_start_matches("- ").trim_start();
    if text.strip_prefix('-').is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_alphabetic())) {
        return Some(format!(
            "a list entry needs a space after the dash; write {:?}",
            format!("- {}", &text[1..])
        ));
    }
    let (key, value) = text.split_once([':', '='])?;
    let is_assignment = text[key.len()..].starts_with('=');
    let key = key.trim_end();
    let is_name = key.starts_with(|c: char| c.is_ascii_alphabetic())
        && key.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_');
    let is_glued = !value.is_empty() && !value.starts_with([' ', '\t']) && !value.starts_with("//");
    let value = if is_secret(key) { "VALUE" } else { value.split_whitespace().next().unwrap_or_default() };
    (is_name && (is_glued || is_assignment)).then(|| {
        format!("a key must be followed by a colon and a space; write {:?}", format!("{key}: {value}"))
    })
}

/// Whether `text` must stay out of error messages, which are logged.
pub fn is_secret(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    text.contains("secret") || text.replace("tokenfile", "").contains("token")
}

fn split_at_column(line: &str, column: usize) -> (&str, &str) {
    line.split_at(line.char_indices().nth(column - 1).map_or(line.len(), |(index, _)| index))
}

/// Returns `key: "value"`, where the key is the last one in `before`.
fn quoted_example(before: &str, value: &str) -> String {
    let key = before.trim_end().strip_suffix(':').and_then(|rest| rest.rsplit([' ', '{', ',']).next());
    key.map_or(format!("{value:?}"), |key| format!("{key}: {value:?}"))
}

fn has_bare_ipv6_address(line: &str) -> bool {
    line.split(" [")
        .skip(1)
        .filter_map(|rest| rest.split_once("]:"))
        .any(|(address, _)| address.parse::<std::net::Ipv6Addr>().is_ok())
}
