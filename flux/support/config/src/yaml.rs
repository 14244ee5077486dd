//! Reads YAML into typed structs with `serde-saphyr`, with errors that name the key and show the correct form.
//!
//! The type of a field, not the look of a value, decides how the value is read:
//!
//! - Text is taken as written: `1.10`, `007` and `no` need no quotes. A number or a boolean may have them.
//! - A [`List`] also accepts a single value.
//! - The variants of an enum with [`any_case!`](crate::any_case) may be in any case.
//! - A key without a value is an error, unless [`Policy::may_be_blank`] allows it.

use serde::de::DeserializeOwned;

mod document;
mod forms;
mod policy;
mod problem;
mod scalar;
mod syntax;
mod tree;
mod wording;

pub use document::of_json;
pub use forms::{List, Spanned, TextOrBlock, spanned_list};
pub use policy::Policy;
pub use problem::{Location, Problem};
pub use scalar::{ByteSize, boolean, has_variable};
pub use syntax::separator_hint;
pub use tree::{Entry, Node, Value, parse};

/// The result of [`read`].
pub struct Document<T> {
    /// The value, or `None` if the text has no settings.
    pub value: Option<T>,
    /// Values that are valid but probably unintended.
    pub warnings: Vec<Problem>,
}

/// Parses `text`, which may hold at most one YAML document.
pub fn read<T: DeserializeOwned>(text: &str, policy: Policy) -> Result<Document<T>, Problem> {
    let Some(root) = parse(text)? else { return Ok(Document { value: None, warnings: Vec::new() }) };
    let documents = document::all(&document::without_needless_quotes(text));
    // A misspelt key may lack a value too.
    let warnings = if documents.as_ref().is_err_and(wording::is_unknown_key) {
        Vec::new()
    } else {
        policy.check(&root)?
    };
    let value = documents.map_err(|error| wording::explain(&error, &root))?.into_iter().next();
    Ok(Document { value, warnings })
}

/// Like [`read`], for `json` that has the keys and values of `root`. Each problem has its position in `root`. `then` gets
/// the value, and may return further problems with the positions of its [`Spanned`] parts.
pub fn read_json<T: DeserializeOwned, R>(
    json: &str,
    root: &Node,
    policy: Policy,
    then: impl FnOnce(T) -> Result<(R, Vec<Problem>), Problem>,
) -> Result<(R, Vec<Problem>), Problem> {
    let (json, mut warnings) = (&of_json(json), policy.check(root)?);
    let tree = || parse(json).ok().flatten().unwrap_or_else(|| root.clone());
    let relocate =
        |problem: Problem| Problem { at: problem.at.map(|at| tree().same_place(at, root)), ..problem };
    let value = document::one(&document::without_needless_quotes(json))
        .map_err(|error| relocate(wording::explain(&error, &tree())))?;
    let (result, further) = then(value).map_err(relocate)?;
    warnings.extend(further.into_iter().map(relocate));
    Ok((result, warnings))
}
