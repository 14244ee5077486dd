//! Finds which token has created which. A token records only its creator's name, and a name can be used again.

use std::collections::{BTreeMap, BTreeSet};

use flux_client::TokenInfo;

/// The creators that are not stored tokens.
const BUILT_IN: [&str; 3] = ["root", "registry", ""];

/// The tokens by name.
pub(super) struct Lineage<'a>(BTreeMap<&'a str, &'a TokenInfo>);

impl<'a> Lineage<'a> {
    pub(super) fn of(tokens: &'a [TokenInfo]) -> Lineage<'a> {
        Lineage(tokens.iter().map(|token| (token.name.as_str(), token)).collect())
    }

    /// Returns whether the identity that acted at `at_ms` has been revoked since.
    pub(super) fn is_revoked(&self, name: &str, at_ms: u64) -> bool {
        !BUILT_IN.contains(&name) && self.0.get(name).is_none_or(|token| token.created_at_ms > at_ms)
    }

    pub(super) fn is_orphan(&self, token: &TokenInfo) -> bool {
        self.is_revoked(&token.created_by, token.created_at_ms)
    }

    /// Returns the tokens that `creators` have made, directly or through others. Each follows its creator.
    pub(super) fn made_by(&self, creators: &[String]) -> Vec<String> {
        let (mut known, mut found) = (BTreeSet::from_iter(creators.iter().cloned()), Vec::new());
        loop {
            let next = self
                .0
                .values()
                .filter(|token| known.contains(&token.created_by) && !known.contains(&token.name));
            let next = Vec::from_iter(next.map(|token| token.name.clone()));
            if next.is_empty() {
                return found;
            }
            known.extend(next.iter().cloned());
            found.extend(next);
        }
    }
}
