//! Instance metadata, packed into one string. Most instances have few pairs or none, and memory can hold several
//! incarnations of 100 000 instances. A map would use about 500 bytes for one pair.

use std::fmt;

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{MapAccess, Visitor},
};

/// A length is written in digits of this many bits, least significant first, so that every byte is valid ASCII.
const DIGIT_BITS: u32 = 6;
/// The bit that is set in every digit of a length except the last.
const MORE: u8 = 1 << DIGIT_BITS;

/// Key-value pairs with unique keys, sorted by key. Serialized as a map.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Metadata {
    /// Keys and values in turn, each preceded by its length.
    packed: Box<str>,
    pairs: u32,
    text_bytes: u32,
}

impl Metadata {
    /// Iterates over the pairs in key order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &str)> {
        let mut rest = &*self.packed;
        (0..self.pairs).map(move |_| (unpack(&mut rest), unpack(&mut rest)))
    }

    /// Returns the value of `key`.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.iter().find(|(other, _)| *other == key).map(|(_, value)| value)
    }

    /// Sets or removes the value of `key`.
    pub(crate) fn set(&mut self, key: &str, value: Option<&str>) {
        if self.get(key) != value {
            let others = self.iter().filter(|(other, _)| *other != key);
            *self = others.chain(value.map(|value| (key, value))).collect();
        }
    }

    /// Returns the number of pairs.
    pub fn len(&self) -> usize {
        self.pairs as usize
    }

    /// Returns whether there are no pairs.
    pub fn is_empty(&self) -> bool {
        self.pairs == 0
    }

    /// Returns the total length of the keys and values.
    pub(crate) fn text_bytes(&self) -> usize {
        self.text_bytes as usize
    }

    /// If a key is repeated, the last value wins.
    fn from_pairs<K: AsRef<str>, V: AsRef<str>>(mut pairs: Vec<(K, V)>) -> Self {
        if !pairs.is_sorted_by(|(a, _), (b, _)| a.as_ref() < b.as_ref()) {
            // The sort is stable and `dedup_by` keeps the first duplicate, so reversing keeps the last value.
            pairs.reverse();
            pairs.sort_by(|(a, _), (b, _)| a.as_ref().cmp(b.as_ref()));
            pairs.dedup_by(|(a, _), (b, _)| a.as_ref() == b.as_ref());
        }
        let texts = || pairs.iter().flat_map(|(key, value)| [key.as_ref(), value.as_ref()]);
        let mut packed = String::with_capacity(texts().map(packed_bytes).sum());
        texts().for_each(|text| pack(text, &mut packed));
        let narrow = |count: usize| u32::try_from(count).expect("no message reaches 4 GiB");
        let text_bytes = narrow(texts().map(str::len).sum());
        Self { packed: packed.into_boxed_str(), pairs: narrow(pairs.len()), text_bytes }
    }
}

fn packed_bytes(text: &str) -> usize {
    (text.len().max(1).ilog2() / DIGIT_BITS) as usize + 1 + text.len()
}

fn pack(text: &str, packed: &mut String) {
    let mut length = text.len();
    while length >= MORE.into() {
        packed.push(char::from((length as u8 % MORE) | MORE));
        length >>= DIGIT_BITS;
    }
    packed.push(char::from(length as u8));
    packed.push_str(text);
}

/// Takes the first key or value from `packed`.
fn unpack<'a>(packed: &mut &'a str) -> &'a str {
    let (mut length, mut digits) = (0, 0);
    for digit in packed.bytes() {
        length |= usize::from(digit % MORE) << (digits * DIGIT_BITS);
        digits += 1;
        if digit < MORE {
            break;
        }
    }
    let (text, rest) = packed[digits as usize..].split_at(length);
    *packed = rest;
    text
}

/// If a key is repeated, the last value wins.
impl<K: AsRef<str>, V: AsRef<str>> FromIterator<(K, V)> for Metadata {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(pairs: I) -> Self {
        Self::from_pairs(pairs.into_iter().collect())
    }
}

impl fmt::Debug for Metadata {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Metadata").field(&self.iter().collect::<Vec<_>>()).finish()
    }
}

impl Serialize for Metadata {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter())
    }
}

/// Needs a deserializer that lends its strings, as [`registry_envelope::decode`] does.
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
                while let Some(pair) = map.next_entry::<&str, &str>()? {
                    pairs.push(pair);
                }
                Ok(Metadata::from_pairs(pairs))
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

    #[test]
    fn texts_of_any_length_are_kept() {
        for length in [0, 1, 63, 64, 65, 4_095, 4_096, 1 << 18] {
            let (key, value) = ("k".repeat(length), "é".repeat(length));
            let pairs = [(key.as_str(), value.as_str()), ("z", "\u{7f}")];
            let metadata: Metadata = pairs.into_iter().collect();
            assert!(metadata.iter().eq(pairs), "{length}");
            assert_eq!(metadata.text_bytes(), 3 * length + 2);
        }
    }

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
