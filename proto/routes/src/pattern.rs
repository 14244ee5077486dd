//! Regular expressions in match conditions.
//!
//! A Unicode class such as `\w` compiles to about 50 KB, and a repetition multiplies that. Paths are always ASCII and
//! other values nearly always, so a pattern is compiled with ASCII classes. The Unicode form is compiled only when a
//! value needs it.

use std::sync::{Arc, OnceLock};

use regex::bytes::{Regex, RegexBuilder};

/// Maximum size of a compiled regex. A larger pattern is a mistake or would waste memory.
const BYTES_MAX: usize = 10 << 20;

/// Maximum size of the Unicode form. It is lower because a request triggers the compilation.
pub(crate) const UNICODE_BYTES_MAX: usize = 1 << 20;

/// A regex that must match the whole input. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Pattern(Arc<Forms>);

#[derive(Debug)]
struct Forms {
    regex: Regex,
    /// The form for input that is not ASCII. `None` if `regex` serves for that too.
    unicode: OnceLock<Option<Regex>>,
}

impl Pattern {
    /// Compiles `pattern` anchored at both ends, so that a forgotten anchor cannot widen a match. A partial match needs
    /// an explicit `.*`.
    pub fn new(pattern: &str) -> Result<Pattern, regex::Error> {
        let anchored = |unicode| {
            // Validate the bare pattern first: `a)|(b` is invalid, but would compile inside the wrapper.
            compile(pattern, unicode, BYTES_MAX)?;
            compile(&format!(r"\A(?:{pattern})\z"), unicode, BYTES_MAX)
        };
        let forms = match anchored(false) {
            Ok(regex) => Forms { regex, unicode: OnceLock::new() },
            // Syntax such as `\p{L}` exists only in Unicode mode.
            Err(_) => Forms { regex: anchored(true)?, unicode: OnceLock::from(None) },
        };
        Ok(Pattern(Arc::new(forms)))
    }

    /// Whether `pattern` compiles to more than `bytes`. Finding out costs no more than that much memory.
    pub fn exceeds(pattern: &str, bytes: usize) -> bool {
        let is_large = |result: &Result<_, _>| matches!(result, Err(regex::Error::CompiledTooBig(_)));
        let ascii = compile(pattern, false, bytes);
        is_large(&ascii) || ascii.is_err() && is_large(&compile(pattern, true, bytes))
    }

    /// Whether the pattern matches all of `input`.
    pub fn is_match(&self, input: &[u8]) -> bool {
        let Forms { regex, unicode } = &*self.0;
        if input.is_ascii() {
            return regex.is_match(input);
        }
        let unicode = unicode.get_or_init(|| compile(regex.as_str(), true, UNICODE_BYTES_MAX).ok());
        unicode.as_ref().unwrap_or(regex).is_match(input)
    }

    /// Returns the pattern with its anchors.
    pub fn as_str(&self) -> &str {
        self.0.regex.as_str()
    }

    /// Returns the regex as it was configured, without the added anchors.
    pub fn source(&self) -> &str {
        let compiled = self.as_str();
        compiled.strip_prefix(r"\A(?:").and_then(|rest| rest.strip_suffix(r")\z")).unwrap_or(compiled)
    }
}

fn compile(pattern: &str, unicode: bool, bytes_max: usize) -> Result<Regex, regex::Error> {
    RegexBuilder::new(pattern).unicode(unicode).size_limit(bytes_max).build()
}
