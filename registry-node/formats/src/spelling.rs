//! Recognises the misspelt name of a field.

/// Longest name that is compared with a known one. The comparison takes quadratic time.
const NAME_BYTES_MAX: usize = 64;

/// Returns `name` in lower case and without punctuation.
pub fn fold(name: &str) -> String {
    name.chars().filter(|letter| letter.is_alphanumeric()).map(|letter| letter.to_ascii_lowercase()).collect()
}

/// Returns whether `name` differs from `field` only by case, punctuation or a typing error. A short field allows fewer
/// errors, because they would make another word.
pub fn resembles(name: &str, field: &str) -> bool {
    if name.len() > NAME_BYTES_MAX {
        return false;
    }
    let (name, field) = (fold(name), fold(field));
    let allowed = match field.len() {
        ..=2 => 0,
        3..=7 => 1,
        _ => 2,
    };
    // Another first letter usually makes another word, such as `ipAddress` for `vipAddress`.
    name.chars().next() == field.chars().next() && strsim::osa_distance(&name, &field) <= allowed
}
