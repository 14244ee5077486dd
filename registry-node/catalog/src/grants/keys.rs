//! The grants `kv-read` and `kv-write`, which apply to the keys with a prefix.

use super::{Grants, Role, Scope};
use crate::types::NAME_BYTES_MAX;

/// Parses the text after the colon. A final `*` is optional. The error is a clause about the grant.
pub(super) fn parse_scope(text: &str) -> Result<Scope, String> {
    let prefix = text.strip_suffix('*').unwrap_or(text);
    if text.is_empty() {
        Err("which has no prefix after the colon: name one, or omit the colon for all keys".into())
    } else if prefix.contains('*') {
        Err("which has a * before its end: only a prefix such as shop/ is supported".into())
    } else if prefix.trim() != prefix || prefix.chars().any(char::is_control) {
        Err("which has a control character or surrounding spaces: remove them".into())
    } else if prefix.len() > NAME_BYTES_MAX {
        Err(format!("whose prefix has {} bytes; at most {NAME_BYTES_MAX} are allowed", prefix.len()))
    } else {
        Ok(Scope::Keys(prefix.into()))
    }
}

impl Grants {
    /// Returns whether the caller has `role` for `key`, and so for all keys that start with it.
    pub fn allows_key(&self, role: Role, key: &str) -> bool {
        self.key_prefixes(role).any(|prefix| key.starts_with(prefix))
    }

    /// Returns whether the caller has `role` for at least one key.
    pub fn allows_any_key(&self, role: Role) -> bool {
        self.key_prefixes(role).next().is_some()
    }

    /// Returns the parts of `prefix` that the caller may read, as sorted prefixes that do not overlap.
    pub fn readable_prefixes<'a>(&'a self, prefix: &'a str) -> Vec<&'a str> {
        if self.allows_key(Role::KeyRead, prefix) {
            return vec![prefix];
        }
        let mut parts =
            Vec::from_iter(self.key_prefixes(Role::KeyRead).filter(|own| own.starts_with(prefix)));
        parts.sort_unstable();
        parts.dedup_by(|later, earlier| later.starts_with(*earlier));
        parts
    }

    fn key_prefixes(&self, role: Role) -> impl Iterator<Item = &str> {
        self.iter().filter_map(move |grant| match &grant.scope {
            Scope::Keys(prefix) if grant.role.includes(role) => Some(prefix.as_str()),
            Scope::All if grant.role == Role::Admin => Some(""),
            _ => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_grants_are_apart_from_those_for_services() {
        let grants = Grants::parse(["kv-read:a/b/*", "kv-write:a/b/c", "kv-write:a/a", "kv-read:z"]).unwrap();
        assert_eq!(Grants::parse(grants.to_strings()).unwrap(), grants);
        assert_eq!(grants.readable_prefixes("a"), ["a/a", "a/b/"]);
        assert_eq!(grants.readable_prefixes("a/b/x"), ["a/b/x"]);
        assert!(grants.allows_key(Role::KeyWrite, "a/b/cd") && !grants.allows_key(Role::KeyWrite, "a/b/"));
        assert!(!grants.allows_any(Role::Read));
        assert!(!Grants::parse(["read", "operate", "admin:a*"]).unwrap().allows_any_key(Role::KeyRead));
        for wrong in ["kv-read:", "kv-read:a*b", "kv-write: a"] {
            assert!(Grants::parse([wrong]).is_err(), "{wrong}");
        }
    }
}
