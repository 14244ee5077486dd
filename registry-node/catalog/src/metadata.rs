//! Instance metadata, stored as a sorted slice. Most instances have few pairs or none, and memory can hold several
//! incarnations of 100 000 instances. A map would use about 500 bytes for one pair.

use std::fmt;

use compact_str::CompactString;
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{MapAccess, Visitor},
};

/// Key-value pairs with unique keys, sorted by key. Serialized as a map.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Metadata(Box<[(CompactString, CompactString)]>);

impl Metadata {
    /// Iterates over the pairs in key order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &str)> {
        self.0.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }

    /// Returns the value of `key`.
    pub fn get(&self, key: &str) -> Option<&str> {
        let index = self.0.binary_search_by(|(other, _)| other.as_str().cmp(key)).ok()?;
        Some(&self.0[index].1)
    }

    /// Returns the number of pairs.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns whether there are no pairs.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// If a key is repeated, the last value wins.
impl<K: Into<CompactString>, V: Into<CompactString>> FromIterator<(K, V)> for Metadata {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(pairs: I) -> Self {
        let pairs = pairs.into_iter().map(|(key, value)| (key.into(), value.into()));
        let mut pairs: Vec<(CompactString, CompactString)> = pairs.collect();
        if !pairs.is_sorted_by(|(a, _), (b, _)| a < b) {
            // The sort is stable and `dedup_by` keeps the first duplicate, so reversing keeps the last value.
            pairs.reverse();
            pairs.sort_by(|(a, _), (b, _)| a.cmp(b));
            pairs.dedup_by(|(a, _), (b, _)| a == b);
        }
        Self(pairs.into_boxed_slice())
    }
}

impl Serialize for Metadata {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter())
    }
}

impl<'de> Deserialize<'de> for Metadata {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Pairs;

        impl<'de> Visitor<'de> for Pairs {
            type Value = Metadata;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("pairs of strings")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Metadata, A::Error> {
                // The length hint is untrusted input, so cap the preallocation.
                let mut pairs = Vec::with_capacity(map.size_hint().unwrap_or(0).min(64));
                while let Some(pair) = map.next_entry::<CompactString, CompactString>()? {
                    pairs.push(pair);
                }
                Ok(pairs.into_iter().collect())
            }
        }

        deserializer.deserialize_map(Pairs)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;
    use registry_envelope as envelope;

    use super::*;

    proptest! {
        #[test]
        fn metadata_matches_a_btree_map(pairs in prop::collection::vec(("[a-c]{0,2}", "[x-z]{0,2}"), 0..8)) {
            let metadata: Metadata = pairs.iter().cloned().collect();
            let map: BTreeMap<String, String> = pairs.into_iter().collect();
            prop_assert_eq!(metadata.len(), map.len());
            prop_assert!(metadata.iter().eq(map.iter().map(|(key, value)| (key.as_str(), value.as_str()))));
            for key in ["", "a", "bc", "cc", "d"] {
                prop_assert_eq!(metadata.get(key), map.get(key).map(String::as_str));
            }
            let bytes = envelope::encode(&map);
            prop_assert_eq!(&envelope::encode(&metadata), &bytes);
            prop_assert_eq!(envelope::decode::<Metadata>(&bytes), Ok(metadata));
        }
    }
}
