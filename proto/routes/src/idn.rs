//! Converts international host names to the ASCII form that clients send.
//!
//! The full conversion (UTS 46) needs large Unicode tables. This one takes only the letters that it leaves unchanged
//! apart from their case, so the result is never another name than a browser's.

/// Returns `name` in lower case and Punycode, or `None` if it has another character.
pub fn to_ascii(name: &str) -> Option<String> {
    let lower: String = name.chars().flat_map(char::to_lowercase).collect();
    let label = |label: &str| match label.is_ascii() {
        true => Some(label.to_owned()),
        false if label.chars().all(is_stable) => Some(format!("xn--{}", idna::punycode::encode_str(label)?)),
        false => None,
    };
    Some(lower.split('.').map(label).collect::<Option<Vec<_>>>()?.join("."))
}

fn is_stable(letter: char) -> bool {
    match u32::from(letter) {
        // The division sign, and ligatures.
        0xf7 | 0x133 | 0x140 | 0x149 => false,
        // Latin, Greek and Cyrillic.
        0..=0x7f | 0xdf..=0x17e | 0x219 | 0x21b | 0x3ac..=0x3ce | 0x430..=0x45f | 0x491 => true,
        // Hebrew and Arabic.
        0x5d0..=0x5ea | 0x621..=0x63a | 0x641..=0x64a => true,
        // Kana, Han and Hangul.
        0x3041..=0x3096 | 0x30a1..=0x30fa | 0x30fc | 0x4e00..=0x9fff | 0xac00..=0xd7a3 => true,
        _ => false,
    }
}
