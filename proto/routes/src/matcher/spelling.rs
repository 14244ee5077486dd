//! The other spellings of a protected path.
//!
//! Express, ASP.NET and others ignore case and a trailing slash, so `/Admin/` reaches the handler of `/admin`. Other
//! frameworks ignore a [decoration](without_decoration) of the path.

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

/// Returns the other paths for which a framework may take the normalised `path`. Most paths have none.
///
/// | Decoration | Example for `/admin` | Ignored by |
/// |---|---|---|
/// | A format suffix | `/admin.json`, `/admin.` | Rails, Django REST framework, Spring before 5.3 |
/// | The name of a script | `/index.php/admin`, `/admin.php/` | Laravel, Symfony, Apache's MultiViews |
/// | White space around a segment | `/admin%20` | Spring before 5, Windows |
/// | An encoded query or fragment | `/admin%3F` | Servers that decode a path and then parse it again |
pub fn without_decoration(path: &str) -> Vec<Cow<'_, str>> {
    let mut paths = Vec::new();
    if !path.contains(['.', '%']) {
        return paths;
    }
    let bare = trimmed(path);
    for other in without_script(&bare) {
        paths.extend(without_suffix(&other).map(|stem| Cow::Owned(stem.to_owned())));
        paths.push(Cow::Owned(other));
    }
    match bare {
        Cow::Borrowed(bare) => paths.extend(without_suffix(bare).map(Cow::Borrowed)),
        Cow::Owned(bare) => {
            paths.extend(without_suffix(&bare).map(|stem| trimmed(stem).into_owned().into()));
            paths.push(Cow::Owned(bare));
        }
    }
    paths
}

/// Removes an encoded query or fragment, and the encoded white space and control characters around each segment.
fn trimmed(path: &str) -> Cow<'_, str> {
    if !path.contains('%') {
        return Cow::Borrowed(path);
    }
    // 0x85 and 0xA0 are white space in Latin-1, and follow 0xC2 in UTF-8.
    let is_blank = |code: &str| {
        let byte = code.strip_prefix('%').and_then(|digits| u8::from_str_radix(digits, 16).ok());
        matches!(byte, Some(0..=0x20 | 0x85 | 0xA0 | 0xC2))
    };
    let end = ["%3F", "%23"].iter().filter_map(|mark| path.find(mark)).min().unwrap_or(path.len());
    let segments = path[..end].split('/').map(|mut segment| {
        while let Some((_, rest)) = segment.split_at_checked(3).filter(|(code, _)| is_blank(code)) {
            segment = rest;
        }
        while let Some((rest, _)) =
            segment.split_at_checked(segment.len().saturating_sub(3)).filter(|(_, code)| is_blank(code))
        {
            segment = rest;
        }
        segment
    });
    Cow::Owned(segments.collect::<Vec<_>>().join("/"))
}

/// Returns `path` without the first PHP script that more segments follow, and with that script's name alone.
fn without_script(path: &str) -> impl Iterator<Item = String> {
    const MARK: &[u8] = b".php/";
    let dot = path.as_bytes().windows(MARK.len()).position(|text| text.eq_ignore_ascii_case(MARK));
    dot.into_iter().flat_map(move |dot| {
        let (script, rest) = (&path[..dot], &path[dot + MARK.len()..]);
        let directory = script.rsplit_once('/').map_or("", |(directory, _)| directory);
        [format!("{directory}/{rest}"), format!("{script}/{rest}")]
    })
}

/// Returns `path` up to the first and up to the last dot of its last segment. A name such as `.env` has no suffix.
fn without_suffix(path: &str) -> impl Iterator<Item = &str> {
    let path = path.trim_end_matches('/');
    let name_at = path.rfind('/').map_or(0, |slash| slash + 1);
    let mut dots = path[name_at..].match_indices('.').map(|(at, _)| at).filter(|at| *at > 0);
    [dots.next(), dots.next_back()].into_iter().flatten().map(move |at| &path[..name_at + at])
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
