//! A document without a type, with the position of each key and value.

use std::fmt;
use std::rc::Rc;

use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::forms::{Form, Spanned};
use super::problem::{Location, Problem};
use super::{document, syntax};

/// A value and its position. Cheap to clone.
#[derive(Clone)]
pub struct Node {
    /// Where the value starts.
    pub at: Location,
    /// The value.
    pub value: Rc<Value>,
}

/// The content of a [`Node`].
pub enum Value {
    /// Nothing, `~` or `null`.
    Null,
    /// A scalar.
    Scalar {
        /// The text as written, without quotes.
        text: String,
        /// Whether it has no quotes, and looks like a number or a boolean.
        is_typed: bool,
    },
    /// A sequence.
    List(Vec<Node>),
    /// A block of keys, in the order of the file.
    Map(Vec<Entry>),
}

/// A key and its value.
#[derive(Clone)]
pub struct Entry {
    /// The key.
    pub key: Rc<str>,
    /// The position of the key.
    pub at: Location,
    /// The value.
    pub value: Node,
}

/// Returns the only document of `text`, or `None` if it has no content.
pub fn parse(text: &str) -> Result<Option<Node>, Problem> {
    let mut roots: Vec<Node> = document::all(text).map_err(|error| syntax::explain(text, &error))?;
    if let Some(second) = roots.get(1) {
        return Err(Problem::new(
            second.at,
            "a second YAML document starts here; remove the --- or ... line above",
        ));
    }
    Ok(roots.pop().filter(|root| !matches!(&*root.value, Value::Map(entries) if entries.is_empty())))
}

/// One step from a node to a part of it.
#[derive(PartialEq, Eq)]
enum Step {
    Key(Rc<str>),
    Index(usize),
}

impl Node {
    /// Returns the keys that lead to the innermost part for which `is_wanted` holds, and that part. `is_wanted` gets the position
    /// of its key, if it has one, and that of its value.
    pub(super) fn find(
        &self,
        is_wanted: &impl Fn(Option<Location>, Location) -> bool,
    ) -> Option<(Vec<Rc<str>>, &Node)> {
        self.children().find_map(|(step, start, child)| {
            let key = if let Step::Key(key) = step { Some(key) } else { None };
            let itself = is_wanted(key.is_some().then_some(start), child.at).then(|| (Vec::new(), child));
            let (keys, found) = child.find(is_wanted).or(itself)?;
            Some((key.into_iter().chain(keys).collect(), found))
        })
    }

    /// Returns where `other` has the key or value that is at `at` here, or else the nearest one that contains it.
    pub(super) fn same_place(&self, at: Location, other: &Node) -> Location {
        let Some((step, key_at, child)) = self.children().take_while(|(_, start, _)| *start <= at).last()
        else {
            return other.at;
        };
        match other.children().find(|(other_step, ..)| *other_step == step) {
            Some((_, other_key_at, _)) if key_at == at => other_key_at,
            Some((.., other_child)) => child.same_place(at, other_child),
            None => other.at,
        }
    }

    /// Iterates over the items or entries, each with the position at which it starts.
    fn children(&self) -> impl Iterator<Item = (Step, Location, &Node)> {
        let (items, entries): (&[Node], &[Entry]) = match &*self.value {
            Value::List(items) => (items, &[]),
            Value::Map(entries) => (&[], entries),
            Value::Null | Value::Scalar { .. } => (&[], &[]),
        };
        let items = items.iter().enumerate().map(|(index, item)| (Step::Index(index), item.at, item));
        items.chain(entries.iter().map(|entry| (Step::Key(entry.key.clone()), entry.at, &entry.value)))
    }
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Node, D::Error> {
        let Spanned { value, referenced } = Form::read(deserializer)?;
        let value = match value {
            Form::Null => Value::Null,
            Form::Scalar { text, is_typed } => Value::Scalar { text, is_typed },
            Form::List(items) => Value::List(items),
            Form::Block(Entries(entries)) => Value::Map(entries),
        };
        Ok(Node { at: referenced, value: Rc::new(value) })
    }
}

/// The keys of a block, in the order of the file.
struct Entries(Vec<Entry>);

impl<'de> Deserialize<'de> for Entries {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Entries, D::Error> {
        deserializer.deserialize_map(Entries(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Entries {
    type Value = Entries;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a block of keys")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut keys: A) -> Result<Entries, A::Error> {
        while let Some((key, mut value)) = keys.next_entry::<Spanned<String>, Node>()? {
            if matches!(*value.value, Value::Null) {
                value.at = key.referenced;
            }
            self.0.push(Entry { key: key.value.into(), at: key.referenced, value });
        }
        Ok(self)
    }
}
