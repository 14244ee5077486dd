//! Converts an XML registration to the shape of a JSON one, so that one reader serves both.
//!
//! As in Eureka's JSON, an attribute becomes the key `@NAME`, and the text of an element with attributes becomes `$`.

use quick_xml::{
    Reader, XmlVersion,
    escape::unescape,
    events::{BytesStart, Event},
};
use serde_json::{Map, Value};

/// Maximum nesting of elements. A registration has four levels.
const DEPTH_MAX: usize = 8;

/// An element whose end has not been read yet.
#[derive(Default)]
struct Open {
    name: String,
    fields: Map<String, Value>,
    text: String,
}

/// Returns an object with the root element as its only key. The error describes the flaw.
pub fn read(body: &[u8]) -> Result<Value, String> {
    let mut reader = Reader::from_str(str::from_utf8(body).map_err(|_| "it is not UTF-8")?);
    reader.config_mut().expand_empty_elements = true;
    let (mut current, mut parents) = (Open::default(), Vec::new());
    loop {
        match reader.read_event().map_err(|error| error.to_string())? {
            Event::Start(_) if parents.len() == DEPTH_MAX => {
                return Err(format!("it has more than {DEPTH_MAX} levels of elements"));
            }
            Event::Start(start) => parents.push(std::mem::replace(&mut current, open(&start)?)),
            Event::End(_) => {
                let parent = parents.pop().ok_or("an end tag has no start tag")?;
                let Open { name, mut fields, text } = std::mem::replace(&mut current, parent);
                let value = match (fields.is_empty(), text.trim()) {
                    (true, _) => Value::String(text),
                    (false, "") => Value::Object(fields),
                    (false, text) => {
                        fields.insert("$".into(), text.into());
                        Value::Object(fields)
                    }
                };
                if current.fields.contains_key(&name) {
                    return Err(format!("the element {name} appears twice"));
                }
                current.fields.insert(name, value);
            }
            Event::Text(text) => current.text.push_str(&text.xml10_content()),
            Event::CData(text) => current.text.push_str(&text.xml10_content()),
            Event::GeneralRef(reference) => {
                let reference = format!("&{};", &*reference);
                current.text.push_str(&unescape(&reference).map_err(|error| error.to_string())?);
            }
            Event::DocType(_) => return Err("a document type declaration is not allowed".into()),
            Event::Eof if parents.is_empty() => return Ok(Value::Object(current.fields)),
            Event::Eof => return Err(format!("the element {} is not closed", current.name)),
            Event::Empty(_) | Event::Comment(_) | Event::Decl(_) | Event::PI(_) => {}
        }
    }
}

fn open(start: &BytesStart<'_>) -> Result<Open, String> {
    let mut fields = Map::new();
    for attribute in start.attributes() {
        let attribute = attribute.map_err(|error| error.to_string())?;
        let value = attribute.normalized_value(XmlVersion::Implicit1_0).map_err(|error| error.to_string())?;
        fields.insert(format!("@{}", attribute.key.0), value.into());
    }
    Ok(Open { name: start.name().0.to_owned(), fields, text: String::new() })
}
