//! Counts and short lists in messages.

use std::fmt::Display;

/// The number of names that [`some_of`] shows.
const NAMED_MAX: usize = 5;

/// Returns `1 node` or `2 nodes`.
pub fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// Joins the first few names, and counts the others.
pub fn some_of(names: impl IntoIterator<Item: Display>) -> String {
    first_of(NAMED_MAX, names)
}

/// Joins the first `limit` names, and counts the others.
pub fn first_of(limit: usize, names: impl IntoIterator<Item: Display>) -> String {
    let mut names = names.into_iter();
    let named = Vec::from_iter(names.by_ref().take(limit).map(|name| name.to_string())).join(", ");
    match names.count() {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}
