//! One tag, and the types of its value.

use std::collections::BTreeMap;

/// The values of one router, service or middleware by their lower-case key, each with its tag.
pub type Block<'a> = BTreeMap<String, Setting<'a>>;

#[derive(Clone, Copy)]
pub struct Setting<'a> {
    pub tag: &'a str,
    /// The tag without its value.
    pub key: &'a str,
    pub value: &'a str,
}

/// Returns the name in a reference, unless it belongs to another provider.
pub fn local(reference: &str) -> Option<&str> {
    match reference.split_once('@') {
        None => Some(reference),
        Some((name, provider)) => (provider == "consulcatalog").then_some(name),
    }
}

pub fn list<'a>(setting: Option<&Setting<'a>>) -> impl Iterator<Item = &'a str> + use<'a> {
    setting.map_or("", |setting| setting.value).split(',').map(str::trim).filter(|item| !item.is_empty())
}

pub fn boolean(setting: &Setting<'_>) -> Result<bool, String> {
    match setting.value.to_ascii_lowercase().as_str() {
        "true" | "t" | "1" => Ok(true),
        "false" | "f" | "0" => Ok(false),
        _ => Err(format!("{} must be true or false", setting.key)),
    }
}

pub fn unsupported(setting: &Setting<'_>) -> String {
    format!("{} is not supported; remove it", setting.key)
}

pub fn number<T: std::str::FromStr>(setting: &Setting<'_>) -> Result<T, String> {
    setting.value.parse().map_err(|_| format!("{} must be a whole number", setting.key))
}
