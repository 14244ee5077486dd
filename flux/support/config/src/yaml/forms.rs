//! Types for the keys that accept a value in several forms, or that keep its position.

use std::fmt;
use std::marker::PhantomData;
use std::ops::Deref;

use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{Error, IgnoredAny, IntoDeserializer, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::{Location, document};

/// A value with its position, for errors that are found after parsing.
#[derive(Clone, Deserialize)]
#[serde(from = "serde_saphyr::Spanned<T>")]
pub struct Spanned<T> {
    /// The value.
    pub value: T,
    /// The position of the value, or of the alias that refers to it.
    pub referenced: Location,
}

impl<T> From<serde_saphyr::Spanned<T>> for Spanned<T> {
    fn from(spanned: serde_saphyr::Spanned<T>) -> Spanned<T> {
        Spanned { value: spanned.value, referenced: spanned.referenced.into() }
    }
}

/// Omits the position, so that two spellings of a file can be compared.
impl<T: fmt::Debug> fmt::Debug for Spanned<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.value.fmt(f)
    }
}

/// A list. One of a single item may be written without brackets or a dash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct List<T>(pub Vec<T>);

impl<T> Default for List<T> {
    fn default() -> List<T> {
        List(Vec::new())
    }
}

impl<T> Deref for List<T> {
    type Target = Vec<T>;

    fn deref(&self) -> &Vec<T> {
        &self.0
    }
}

impl<T> From<List<T>> for Vec<T> {
    fn from(list: List<T>) -> Vec<T> {
        list.0
    }
}

impl<T> IntoIterator for List<T> {
    type Item = T;
    type IntoIter = std::vec::IntoIter<T>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

impl<'a, T> IntoIterator for &'a List<T> {
    type Item = &'a T;
    type IntoIter = std::slice::Iter<'a, T>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.iter()
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for List<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<List<T>, D::Error> {
        Ok(List(match Form::read(deserializer)?.value {
            Form::Null => Vec::new(),
            Form::Scalar { text, .. } => vec![item(text)?],
            Form::List(items) => items,
            Form::Block(only) => vec![only],
        }))
    }
}

/// Reads the only item of a list, which is text or a number.
fn item<'de, T: Deserialize<'de>, E: Error>(text: String) -> Result<T, E> {
    let number = text.parse::<u64>();
    T::deserialize(text.into_deserializer())
        .or_else(|error: E| T::deserialize(number.map_err(|_| error)?.into_deserializer()))
}

/// Reads an optional [`List`] of blocks, each with its position. For `deserialize_with`.
pub fn spanned_list<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Option<Vec<Spanned<T>>>, D::Error> {
    let Spanned { value, referenced } = Form::read(deserializer)?;
    Ok(match value {
        Form::Null => None,
        Form::Scalar { text, .. } => Some(vec![Spanned { value: item(text)?, referenced }]),
        Form::List(items) => Some(items),
        Form::Block(value) => Some(vec![Spanned { value, referenced }]),
    })
}

/// The value of a key that has a short form and a long one.
pub enum TextOrBlock<T> {
    /// The short form, as written.
    Text(String),
    /// The keys of the long form.
    Block(T),
}

impl<'de, T: Deserialize<'de>> TextOrBlock<T> {
    /// Reads either form. `expected` describes both, for the error.
    pub fn read<D: Deserializer<'de>>(deserializer: D, expected: &str) -> Result<TextOrBlock<T>, D::Error> {
        match Form::<IgnoredAny, T>::read(deserializer)?.value {
            Form::Scalar { text, .. } => Ok(TextOrBlock::Text(text)),
            Form::Block(keys) => Ok(TextOrBlock::Block(keys)),
            Form::Null => Err(Error::custom(format!("expected {expected}"))),
            Form::List(_) => Err(Error::custom(format!("expected {expected}, not a list"))),
        }
    }
}

/// Makes an enum accept the names of its variants in any case. It must derive `Deserialize` with `remote = "Self"`, and
/// names in lower case.
#[macro_export]
macro_rules! any_case {
    ($name:ident) => {
        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<$name, D::Error> {
                let text = <String as serde::Deserialize>::deserialize(deserializer)?.to_ascii_lowercase();
                $name::deserialize(serde::de::IntoDeserializer::into_deserializer(text))
            }
        }
    };
}

/// A value of any form.
pub(super) enum Form<L, B> {
    Null,
    Scalar {
        /// As written, without quotes.
        text: String,
        /// Whether it has no quotes, and looks like a number or a boolean.
        is_typed: bool,
    },
    List(L),
    Block(B),
}

impl<'de, L: Deserialize<'de>, B: Deserialize<'de>> Form<L, B> {
    pub(super) fn read<D: Deserializer<'de>>(deserializer: D) -> Result<Spanned<Form<L, B>>, D::Error> {
        let mut found = serde_saphyr::Spanned::<Form<L, B>>::deserialize(deserializer)?;
        // The library has made 1.1 of `1.10`, and true of `on`.
        if let Form::Scalar { text, is_typed: true } = &mut found.value {
            *text = document::spelling(found.defined.span())
                .ok_or_else(|| Error::custom("put the value in quotes"))?;
        }
        Ok(found.into())
    }
}

impl<'de, L: Deserialize<'de>, B: Deserialize<'de>> Deserialize<'de> for Form<L, B> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Form<L, B>, D::Error> {
        deserializer.deserialize_any(FormVisitor(PhantomData))
    }
}

struct FormVisitor<L, B>(PhantomData<(L, B)>);

macro_rules! typed_scalars {
    ($($method:ident $type:ty),*) => {$(
        fn $method<E: Error>(self, _: $type) -> Result<Form<L, B>, E> {
            Ok(Form::Scalar { text: String::new(), is_typed: true })
        }
    )*};
}

impl<'de, L: Deserialize<'de>, B: Deserialize<'de>> Visitor<'de> for FormVisitor<L, B> {
    type Value = Form<L, B>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    typed_scalars!(visit_bool bool, visit_i64 i64, visit_u64 u64, visit_i128 i128, visit_u128 u128, visit_f64 f64);

    fn visit_unit<E: Error>(self) -> Result<Form<L, B>, E> {
        Ok(Form::Null)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Form<L, B>, E> {
        Ok(Form::Scalar { text: text.to_owned(), is_typed: false })
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<Form<L, B>, A::Error> {
        L::deserialize(SeqAccessDeserializer::new(items)).map(Form::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, keys: A) -> Result<Form<L, B>, A::Error> {
        B::deserialize(MapAccessDeserializer::new(keys)).map(Form::Block)
    }
}
