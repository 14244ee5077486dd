//! The fields that a filter can select, and their types.

use self::Type::{Boolean, Number, Object, ObjectMap, Objects, Text, TextList, TextMap};
use crate::consul::quote;

/// The kind of result that a filter is applied to. Each is the view of the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    /// An element of `health/service/NAME`.
    HealthEntry,
    /// An element of `catalog/service/NAME`.
    CatalogEntry,
    /// A node.
    Node,
    /// An instance without its node.
    Service,
    /// A check.
    Check,
}

type Fields = &'static [(&'static str, Type)];

#[derive(Clone, Copy, Debug)]
pub(super) enum Type {
    Text,
    Number,
    Boolean,
    TextList,
    TextMap,
    Object(Fields),
    /// A list of objects.
    Objects(Fields),
    /// A map whose values are objects.
    ObjectMap(Fields),
}

const WEIGHTS: Fields = &[("Passing", Number), ("Warning", Number)];

const TAGGED_ADDRESS: Fields = &[("Address", Text), ("Port", Number)];

const NODE: Fields = &[
    ("ID", Text),
    ("Node", Text),
    ("Address", Text),
    ("Datacenter", Text),
    ("TaggedAddresses", TextMap),
    ("Meta", TextMap),
];

const SERVICE: Fields = &[
    ("ID", Text),
    ("Service", Text),
    ("Tags", TextList),
    ("Address", Text),
    ("Meta", TextMap),
    ("Port", Number),
    ("Weights", Object(WEIGHTS)),
    ("EnableTagOverride", Boolean),
    ("Kind", Text),
    ("TaggedAddresses", ObjectMap(TAGGED_ADDRESS)),
];

const CHECK: Fields = &[
    ("Node", Text),
    ("CheckID", Text),
    ("Name", Text),
    ("Status", Text),
    ("Notes", Text),
    ("Output", Text),
    ("ServiceID", Text),
    ("ServiceName", Text),
    ("ServiceTags", TextList),
    ("Type", Text),
];

const HEALTH_ENTRY: Fields =
    &[("Node", Object(NODE)), ("Service", Object(SERVICE)), ("Checks", Objects(CHECK))];

const CATALOG_ENTRY: Fields = &[
    ("ID", Text),
    ("Node", Text),
    ("Address", Text),
    ("Datacenter", Text),
    ("TaggedAddresses", TextMap),
    ("NodeMeta", TextMap),
    ("ServiceKind", Text),
    ("ServiceID", Text),
    ("ServiceName", Text),
    ("ServiceTags", TextList),
    ("ServiceAddress", Text),
    ("ServiceWeights", Object(WEIGHTS)),
    ("ServiceMeta", TextMap),
    ("ServicePort", Number),
    ("ServiceEnableTagOverride", Boolean),
    ("ServiceTaggedAddresses", ObjectMap(TAGGED_ADDRESS)),
];

impl Subject {
    pub(super) fn fields(self) -> Fields {
        match self {
            Subject::HealthEntry => HEALTH_ENTRY,
            Subject::CatalogEntry => CATALOG_ENTRY,
            Subject::Node => NODE,
            Subject::Service => SERVICE,
            Subject::Check => CHECK,
        }
    }

    /// Returns the type of the field that `selector` names.
    pub(super) fn resolve(self, selector: &[String]) -> Result<Type, String> {
        let unknown =
            |hint: String| format!("the selector {} is not supported: {hint}", quote(&selector.join(".")));
        selector.iter().try_fold(Object(self.fields()), |parent, name| match parent {
            TextMap => Ok(Text),
            ObjectMap(fields) => Ok(Object(fields)),
            Object(fields) | Objects(fields) => match fields.iter().find(|(field, _)| field == name) {
                Some(&(_, found)) => Ok(found),
                None => {
                    let names: Vec<_> = fields.iter().map(|&(field, _)| field).collect();
                    Err(unknown(format!("in place of {}, use one of {}", quote(name), names.join(", "))))
                }
            },
            Text | Number | Boolean | TextList => Err(unknown(format!("there is no field {}", quote(name)))),
        })
    }
}
