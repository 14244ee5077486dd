//! Converts protobuf messages to the JSON schemas of their proto3 JSON form.

use std::collections::BTreeMap;

use prost_reflect::{
    DescriptorPool, EnumDescriptor, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor,
};
use serde_json::{Map, Value, json};

/// The package of the client API. Schema names omit it.
pub const PACKAGE: &str = "registry.v1";

const PREFIX: &str = "#/components/schemas/";

/// Collects the schemas that the routes refer to.
pub struct Schemas<'a> {
    pool: &'a DescriptorPool,
    /// Additions to the schemas of fields, by `MESSAGE.FIELD`.
    additions: &'a BTreeMap<String, Value>,
    components: Map<String, Value>,
}

impl<'a> Schemas<'a> {
    pub fn new(pool: &'a DescriptorPool, additions: &'a BTreeMap<String, Value>) -> Schemas<'a> {
        let schemas = Schemas { pool, additions, components: Map::new() };
        for key in additions.keys() {
            let (message, field) = key.rsplit_once('.').expect("a key is MESSAGE.FIELD");
            assert!(schemas.message(message).get_field_by_name(field).is_some(), "no field {key}");
        }
        schemas
    }

    pub fn message(&self, name: &str) -> MessageDescriptor {
        self.find(name).unwrap_or_else(|| panic!("no message {name}"))
    }

    /// Returns the schema of a field, with its comment as the description.
    pub fn field(&mut self, field: &FieldDescriptor) -> Value {
        let mut schema = match field.kind() {
            Kind::Message(entry) if field.is_map() => {
                json!({ "type": "object", "additionalProperties": self.value(&entry.map_entry_value_field().kind()) })
            }
            kind if field.is_list() => json!({ "type": "array", "items": self.value(&kind) }),
            kind => self.value(&kind),
        };
        if let Some(description) = comment(&field.parent_file(), field.path()) {
            schema["description"] = description.into();
        }
        if let Some(addition) = self.additions.get(short(field.full_name())) {
            merge(&mut schema, addition);
        }
        schema
    }

    /// Returns a reference to a response message, to which the node may add `warnings`.
    pub fn response(&mut self, message: &MessageDescriptor) -> Value {
        let reference = self.value(&Kind::Message(message.clone()));
        let warnings = &mut self.components[short(message.full_name())]["properties"]["warnings"];
        if warnings.is_null() {
            *warnings = json!({ "$ref": format!("{PREFIX}Warnings") });
        }
        reference
    }

    /// Adds the messages that a handwritten schema refers to.
    pub fn add_referenced(&mut self, schema: &Value) {
        if let Some(message) = schema.as_str().and_then(|text| self.find(text.strip_prefix(PREFIX)?)) {
            self.value(&Kind::Message(message));
        }
        for member in schema.as_object().into_iter().flat_map(Map::values) {
            self.add_referenced(member);
        }
    }

    pub fn finish(self) -> Value {
        self.components.into()
    }

    fn find(&self, name: &str) -> Option<MessageDescriptor> {
        self.pool.get_message_by_name(&format!("{PACKAGE}.{name}"))
    }

    fn value(&mut self, kind: &Kind) -> Value {
        let name = match kind {
            Kind::Bool => return json!({ "type": "boolean" }),
            Kind::String => return json!({ "type": "string" }),
            Kind::Bytes => return json!({ "type": "string", "contentEncoding": "base64" }),
            Kind::Double => return json!({ "type": "number", "format": "double" }),
            Kind::Uint32 => {
                return json!({ "type": "integer", "format": "int64", "minimum": 0, "maximum": u32::MAX });
            }
            Kind::Uint64 => {
                return json!({ "type": "string", "format": "uint64", "pattern": "^[0-9]{1,20}$" });
            }
            Kind::Enum(values) => short(values.full_name()),
            Kind::Message(message) => short(message.full_name()),
            other => panic!("add a schema for the type {other:?}"),
        };
        if !self.components.contains_key(name) {
            // The placeholder ends the recursion of a message that contains itself.
            self.components.insert(name.to_owned(), Value::Null);
            let schema = match kind {
                Kind::Message(message) => self.object(message),
                _ => enumeration(kind.as_enum().expect("other kinds have no name")),
            };
            self.components[name] = schema;
        }
        json!({ "$ref": format!("{PREFIX}{name}") })
    }

    fn object(&mut self, message: &MessageDescriptor) -> Value {
        let properties: Map<_, _> =
            message.fields().map(|field| (field.json_name().to_owned(), self.field(&field))).collect();
        let mut schema = json!({ "type": "object", "properties": properties });
        if let Some(description) = comment(&message.parent_file(), message.path()) {
            schema["description"] = description.into();
        }
        schema
    }
}

/// Omits the value 0, which is written by leaving the field out.
fn enumeration(values: &EnumDescriptor) -> Value {
    let values: Vec<_> = values.values().filter(|value| value.number() != 0).collect();
    let mut schema =
        json!({ "type": "string", "enum": values.iter().map(|value| value.name()).collect::<Vec<_>>() });
    let lines: Vec<String> = values
        .iter()
        .filter_map(|value| {
            Some(format!("- `{}`: {}", value.name(), comment(&value.parent_file(), value.path())?))
        })
        .collect();
    if !lines.is_empty() {
        schema["description"] = lines.join("\n").into();
    }
    schema
}

/// Returns the comment above the item at `path`, with one line per paragraph.
pub fn comment(file: &FileDescriptor, path: &[i32]) -> Option<String> {
    let locations = &file.file_descriptor_proto().source_code_info.as_ref()?.location;
    let text = locations.iter().find(|location| location.path == path)?.leading_comments.as_ref()?;
    let paragraphs =
        text.split("\n\n").map(|paragraph| paragraph.split_whitespace().collect::<Vec<_>>().join(" "));
    Some(paragraphs.collect::<Vec<_>>().join("\n\n"))
}

/// Copies the members of `addition` into `target`, recursively.
pub fn merge(target: &mut Value, addition: &Value) {
    match addition.as_object() {
        Some(members) if target.is_object() => {
            members.iter().for_each(|(key, value)| merge(&mut target[key], value))
        }
        _ => *target = addition.clone(),
    }
}

fn short(full_name: &str) -> &str {
    &full_name[PACKAGE.len() + 1..]
}
