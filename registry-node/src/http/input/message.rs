//! Fills a message from the fields of a request, with `serde_json`.

use serde::de::DeserializeOwned;
use serde_json::{Map, Value as Json};

use super::{
    Context, Entry, Error,
    field::{Field, malformed},
    names, shorten,
};

/// Fields that hold writes to the key store. An unknown field in one of those may be its condition or its value.
const KEY_WRITES: [&str; 2] = ["operations", "puts"];

/// What a handler reads from a request: any struct, or [`Both`].
pub trait Fields: Sized {
    /// Returns the names of the fields.
    fn names() -> Vec<&'static str>;

    /// Reads those of `entries` that it has a field for.
    fn read(entries: &[&Entry<'_>], context: &Context) -> Result<Self, Error>;
}

/// Two structs that are read from the same fields.
pub struct Both<A, B>(pub A, pub B);

/// The fields of a call that has none.
#[derive(serde::Deserialize)]
pub struct NoFields {}

impl<A: Fields, B: Fields> Fields for Both<A, B> {
    fn names() -> Vec<&'static str> {
        [A::names(), B::names()].concat()
    }

    fn read(entries: &[&Entry<'_>], context: &Context) -> Result<Both<A, B>, Error> {
        Ok(Both(A::read(entries, context)?, B::read(entries, context)?))
    }
}

impl<T: DeserializeOwned> Fields for T {
    fn names() -> Vec<&'static str> {
        serde_aux::serde_introspection::serde_introspect::<T>().to_vec()
    }

    fn read(entries: &[&Entry<'_>], context: &Context) -> Result<T, Error> {
        let (names, mut object) = (T::names(), Map::new());
        for entry in entries {
            let Some(name) = names.iter().find(|name| names::same(name, &entry.name)) else { continue };
            let validate = |object| T::deserialize(object).map(drop);
            let field = Field::Top { name, spelling: &entry.name, validate };
            object.insert((*name).to_owned(), field.convert(&entry.value, context)?);
        }
        let mut unknown = Vec::new();
        let mut note = |path: serde_ignored::Path<'_>| unknown.push(place(&path));
        let object = serde_ignored::Deserializer::new(Json::Object(object), &mut note);
        // Each value is valid alone, but two may exclude each other.
        let message =
            serde_path_to_error::deserialize(object).map_err(|error| match error.path().iter().next() {
                Some(_) => malformed(shorten(&error.path().to_string()).escape_debug(), error.inner()),
                None => malformed("the request", error.inner()),
            })?;
        check_nested(unknown, context).map(|()| message)
    }
}

/// Shows a path as in `instances[3].ttl`.
fn place(path: &serde_ignored::Path<'_>) -> String {
    use serde_ignored::Path;
    match path {
        Path::Root => String::new(),
        Path::Map { parent: Path::Root, key } => key.clone(),
        Path::Map { parent, key } => format!("{}.{}", place(parent), shorten(key).escape_debug()),
        Path::Seq { parent, index } => format!("{}[{index}]", place(parent)),
        Path::Some { parent } | Path::NewtypeStruct { parent } | Path::NewtypeVariant { parent } => {
            place(parent)
        }
    }
}

/// Warns about the `unknown` fields of nested objects. Fails instead if ignoring one could change a write.
fn check_nested(unknown: Vec<String>, context: &Context) -> Result<(), Error> {
    for field in unknown {
        if KEY_WRITES.iter().any(|list| field.starts_with(list)) {
            return Err(Error::Invalid {
                field,
                why: "is not a field of this write; correct or remove it".to_owned(),
            });
        }
        context.warn(|| format!("{field}: unknown field was ignored"));
    }
    Ok(())
}
