//! Normalises request paths for route matching.
//!
//! One resource has many spellings (`/a`, `/%61`, `//a`, `/b/../a`), and none of them may bypass its route. Paths are
//! therefore compared in a normal form, based on RFC 3986 §6.2.2 and on common server behaviour:
//!
//! - characters that need no encoding are decoded, and other percent-encodings use upper-case digits;
//! - repeated slashes are merged, and dot segments are resolved.
//!
//! # Ambiguous paths
//! Some servers treat an encoded slash or a backslash as a slash, decode twice, or drop everything after a semicolon.
//! [`Path::others`] lists these alternative interpretations, and the matcher rejects a path if they match different
//! routes. If servers would disagree even on the effect of `..`, the path is rejected here with [`AmbiguousPath`].

use std::borrow::Cow;

#[cfg(test)]
mod tests;

/// The reason that a path cannot be normalised safely.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AmbiguousPath {
    /// Servers would disagree about its dot segments.
    #[error("the path has ambiguous dot segments")]
    DotSegments,
    /// `..` beyond the root.
    #[error("the path leads above the root")]
    AboveRoot,
    /// An encoded NUL, or the first byte of an overlong UTF-8 sequence, which some servers decode to ASCII.
    #[error("the path contains an encoded NUL or an overlong UTF-8 sequence")]
    ForbiddenByte,
}

/// A normalised path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Path<'a> {
    /// The normal form.
    pub normal: Cow<'a, str>,
    /// Alternative interpretations that differ from the normal form. Almost always empty.
    pub others: Vec<String>,
}

/// Normalises `path`, which has no query. A path that is already normal costs one scan and no allocation.
pub fn read(path: &str) -> Result<Path<'_>, AmbiguousPath> {
    if is_plain(path) {
        return Ok(Path { normal: Cow::Borrowed(path), others: Vec::new() });
    }
    if !path.starts_with('/') {
        // The asterisk form of OPTIONS is not a path.
        return Ok(Path { normal: Cow::Borrowed(path), others: Vec::new() });
    }
    let resolved = resolve(path)?;
    let normal: String =
        resolved.iter().fold(String::new(), |all, segment| all + "/" + &decoded(segment, always_decoded));
    check(&resolved)?;
    let others = interpretations(&normal);
    Ok(Path { normal: Cow::Owned(normal), others })
}

/// Returns `path` without its first `segments` segments, with dot segments resolved and percent-encodings kept. The
/// result is empty or starts with a slash. [`read`] must have accepted `path`.
pub fn rest(path: &str, segments: usize) -> Cow<'_, str> {
    if is_plain(path) {
        let cut = path.match_indices('/').nth(segments).map_or(path.len(), |(at, _)| at);
        return Cow::Borrowed(&path[cut..]);
    }
    let resolved = resolve(path).unwrap_or_default();
    let left = resolved.iter().skip(segments);
    Cow::Owned(left.fold(String::new(), |all, segment| all + "/" + segment))
}

/// Returns the interpretations of `path` by servers that keep its dot segments. There are none if it has none.
pub fn unresolved(path: &str) -> Vec<String> {
    if is_plain(path) {
        return Vec::new();
    }
    let kept = interpret(&decoded(path, always_decoded), false, false);
    match kept.split('/').any(|segment| matches!(segment, "." | "..")) {
        true => interpretations(&kept).into_iter().chain([kept]).collect(),
        false => Vec::new(),
    }
}

/// Whether `path` starts with the whole segments of `prefix`, which has no trailing slash.
pub fn is_below(path: &str, prefix: &str) -> bool {
    path.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Validates and normalises a path from the configuration.
pub fn configured(text: &str) -> Result<String, &'static str> {
    if !text.starts_with('/') {
        return Err("a path must begin with a slash");
    }
    if text.contains(['?', '#']) {
        return Err("a path cannot contain ? or #; use the query key to match a query");
    }
    let mut ascii = String::new();
    for byte in text.bytes() {
        match byte.is_ascii_graphic() {
            true => ascii.push(byte as char),
            false => encode(byte, &mut ascii),
        }
    }
    if ascii.contains("//") || ascii.split('/').any(|s| matches!(&*decoded(s, always_decoded), "." | "..")) {
        return Err(
            "a path cannot contain repeated slashes or dot segments, because requests are normalised before matching",
        );
    }
    match read(&ascii) {
        Ok(path) if path.others.is_empty() => Ok(path.normal.into_owned()),
        _ => Err(
            "a path cannot contain ; or \\ or an encoded slash or percent sign, because servers interpret them differently",
        ),
    }
}

/// Whether `path` is already normal and has no alternative interpretation.
fn is_plain(path: &str) -> bool {
    let mut before = 0;
    for byte in path.bytes() {
        if matches!(byte, b'%' | b';' | b'\\') || before == b'/' && matches!(byte, b'/' | b'.') {
            return false;
        }
        before = byte;
    }
    true
}

/// Splits `path` into segments, dropping empty ones and resolving dot segments. A trailing slash gives an empty last
/// segment.
fn resolve(path: &str) -> Result<Vec<&str>, AmbiguousPath> {
    let mut segments = Vec::new();
    let (mut skipped, mut ends_in_directory) = (false, false);
    for segment in path.split('/').skip(1) {
        ends_in_directory = true;
        match &*decoded(segment, always_decoded) {
            "" => skipped = true,
            "." => {}
            // Some servers apply `..` to the empty segment instead.
            ".." if skipped => return Err(AmbiguousPath::DotSegments),
            ".." => {
                let left: &str = segments.pop().ok_or(AmbiguousPath::AboveRoot)?;
                // Some servers would split or drop the removed segment, so `..` would have a different effect.
                if may_split(left) {
                    return Err(AmbiguousPath::DotSegments);
                }
            }
            _ => {
                segments.push(segment);
                ends_in_directory = false;
            }
        }
    }
    if ends_in_directory {
        segments.push("");
    }
    Ok(segments)
}

/// Whether some servers would split `segment` or drop part of it.
fn may_split(segment: &str) -> bool {
    segment.contains(['%', ';', '\\']) && {
        let once = decoded(segment, sometimes_decoded);
        decoded(&once, sometimes_decoded).contains(['/', '\\', ';'])
    }
}

/// Rejects segments that hide a dot segment, a NUL or an overlong UTF-8 sequence.
fn check(segments: &[&str]) -> Result<(), AmbiguousPath> {
    for segment in segments.iter().filter(|s| s.contains(['%', ';', '\\'])) {
        let once = decoded(segment, sometimes_decoded);
        let deep = decoded(&once, sometimes_decoded);
        if ["%00", "%C0", "%C1"].iter().any(|byte| deep.contains(byte)) {
            return Err(AmbiguousPath::ForbiddenByte);
        }
        let mut parts = deep.split(['/', '\\']).map(|part| part.split(';').next().unwrap_or_default());
        if parts.any(|part| matches!(part, "." | "..")) {
            return Err(AmbiguousPath::DotSegments);
        }
    }
    Ok(())
}

/// Returns the alternative interpretations of a normalised path.
fn interpretations(normal: &str) -> Vec<String> {
    let mut found: Vec<String> = Vec::new();
    let once = decoded(normal, sometimes_decoded);
    let twice = decoded(&once, sometimes_decoded);
    for text in [normal, &once, &twice] {
        for (strip_parameters, backslash_is_slash) in
            [(false, false), (true, false), (false, true), (true, true)]
        {
            let reading = interpret(text, strip_parameters, backslash_is_slash);
            if reading != normal && !found.contains(&reading) {
                found.push(reading);
            }
        }
    }
    found
}

/// Interprets `text` like a server that optionally strips `;` parameters and treats backslashes as slashes.
fn interpret(text: &str, strip_parameters: bool, backslash_is_slash: bool) -> String {
    let turned = if backslash_is_slash { Cow::Owned(text.replace('\\', "/")) } else { Cow::Borrowed(text) };
    let mut out = String::new();
    let mut segments = turned.split('/').skip(1).peekable();
    while let Some(segment) = segments.next() {
        let segment = if strip_parameters { segment.split(';').next().unwrap_or_default() } else { segment };
        if !segment.is_empty() || segments.peek().is_none() {
            out.push('/');
            out.push_str(segment);
        }
    }
    out
}

/// Whether every server decodes `byte`, because it has no special meaning in a path.
fn always_decoded(byte: u8) -> bool {
    byte.is_ascii_graphic() && !b"/\\;%?#".contains(&byte)
}

/// Whether some servers decode `byte`.
fn sometimes_decoded(byte: u8) -> bool {
    byte.is_ascii_graphic() && !b"?#".contains(&byte)
}

/// Decodes the percent-encodings whose byte satisfies `may_decode`, and writes the others with upper-case digits.
fn decoded(text: &str, may_decode: fn(u8) -> bool) -> Cow<'_, str> {
    if !text.contains('%') {
        return Cow::Borrowed(text);
    }
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find('%') {
        let (before, from) = rest.split_at(at);
        out.push_str(before);
        let byte = from.get(1..3).filter(|d| d.bytes().all(|b| b.is_ascii_hexdigit()));
        match byte.and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
            Some(byte) => {
                match may_decode(byte) {
                    true => out.push(byte as char),
                    false => encode(byte, &mut out),
                }
                rest = &from[3..];
            }
            // A stray `%` is literal, but a second round of decoding may treat it as the start of an encoding.
            None => {
                out.push_str(if may_decode(b'%') { "%" } else { "%25" });
                rest = &from[1..];
            }
        }
    }
    out.push_str(rest);
    Cow::Owned(out)
}

fn encode(byte: u8, out: &mut String) {
    const DIGITS: &[u8; 16] = b"0123456789ABCDEF";
    out.push('%');
    out.push(DIGITS[usize::from(byte >> 4)] as char);
    out.push(DIGITS[usize::from(byte & 15)] as char);
}
