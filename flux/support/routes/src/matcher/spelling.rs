//! The other spellings of a protected path.
//!
//! Express, ASP.NET and others ignore case and a trailing slash, so `/Admin/` reaches the handler of `/admin`.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;

use crate::compile::intended_path;
use crate::path::is_below;
use crate::pattern::Pattern;
use crate::rules::{PathRule, Rules};
use crate::schema::PathFile;

/// Maximum compiled size of a path that is read as a pattern.
const PATTERN_BYTES_MAX: usize = 16 << 10;

/// Returns `rules` for a route that restricts access. An index also knows the other spellings of its paths, and a path
/// such as `/admin/*` also matches as a pattern, because it would protect nothing as a literal.
pub fn protected(rules: &Rules) -> Rules {
    let patterns = rules.paths.iter().filter_map(|rule| {
        let (text, below) = match rule {
            PathRule::Exact(text) => (text, ""),
            PathRule::Prefix(text) => (text, "(/.*)?"),
            PathRule::Regex(_) => return None,
        };
        match intended_path(text)? {
            PathFile::Regex(regex) if Pattern::exceeds(&regex, PATTERN_BYTES_MAX) => None,
            PathFile::Regex(regex) => Pattern::new(&format!("(?:{regex}){below}")).ok().map(PathRule::Regex),
            _ => Some(PathRule::Prefix(text.trim_end_matches(['*', '/']).to_owned())),
        }
    });
    Rules {
        paths: rules.paths.iter().cloned().chain(patterns).collect(),
        is_protected: true,
        ..rules.clone()
    }
}

/// A path condition that ignores case and a trailing slash.
#[derive(Clone, Debug)]
pub(super) struct Lenient(PathRule);

impl Lenient {
    pub fn new(rule: &PathRule) -> Lenient {
        Lenient(match rule {
            PathRule::Exact(path) => PathRule::Exact(fold(path).trim_end_matches('/').to_owned()),
            PathRule::Prefix(path) => PathRule::Prefix(fold(path).into_owned()),
            PathRule::Regex(regex) => PathRule::Regex(
                Pattern::new(&format!("(?i:{})/?", regex.source())).unwrap_or_else(|_| regex.clone()),
            ),
        })
    }

    /// `folded` is the result of [`fold`] for `path`.
    pub fn matches(&self, path: &str, folded: &str) -> bool {
        match &self.0 {
            PathRule::Exact(exact) => exact == folded.trim_end_matches('/'),
            PathRule::Prefix(prefix) => is_below(folded, prefix),
            PathRule::Regex(regex) => regex.is_match(path.as_bytes()),
        }
    }
}

/// Returns a text that is equal for paths that differ only in case, also that of encoded letters.
pub(super) fn fold(path: &str) -> Cow<'_, str> {
    if path.bytes().all(|byte| byte.is_ascii() && byte != b'%' && !byte.is_ascii_uppercase()) {
        return Cow::Borrowed(path);
    }
    let text = percent_decode_str(path).decode_utf8_lossy();
    Cow::Owned(text.chars().flat_map(char::to_uppercase).flat_map(char::to_lowercase).collect())
}
