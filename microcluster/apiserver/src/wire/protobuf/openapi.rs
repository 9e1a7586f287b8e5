//! Encodes the OpenAPI v2 document as protobuf for Go clients.

use std::borrow::Borrow;
use std::io::{self, Write};

use serde_json::Value;

use super::wire::{begin_bytes, write_bytes, write_double, write_number};

/// A field of a message: its number, its name in JSON, and how its value is written.
type Field = (u32, &'static str, FieldEncoding);

#[derive(Clone, Copy)]
enum FieldEncoding {
    Text,
    Texts,
    Number,
    Real,
    Flag,
    /// Any value, as text.
    Any,
    Anys,
    Message(&'static [Field]),
    Messages(&'static [Field]),
    /// A map, whose entries are messages with a name and a value. They are in the field with this number.
    Named(u32, &'static [Field]),
    /// One schema, or whether there may be any.
    SchemaOrFlag,
    /// A message in another one, whose only field it is.
    Wrapped(&'static [Field]),
    /// A list of texts with one element.
    OneText,
    Parameters,
}

use FieldEncoding::{
    Any, Anys, Flag, Message, Messages, Named, Number, OneText, Parameters, Real, SchemaOrFlag, Text, Texts, Wrapped,
};

static HEAD: [Field; 2] = [(1, "swagger", Text), (2, "info", Message(&INFO))];
static INFO: [Field; 2] = [(1, "title", Text), (2, "version", Text)];
static PATH: [Field; 6] = [
    (2, "get", Message(&OPERATION)),
    (3, "put", Message(&OPERATION)),
    (4, "post", Message(&OPERATION)),
    (5, "delete", Message(&OPERATION)),
    (8, "patch", Message(&OPERATION)),
    (9, "parameters", Parameters),
];
static OPERATION: [Field; 3] =
    [(7, "consumes", Texts), (8, "parameters", Parameters), (9, "responses", Named(1, &RESPONSE_VALUE))];
static RESPONSE_VALUE: [Field; 1] = [(1, "", Message(&RESPONSE))];
static RESPONSE: [Field; 2] = [(1, "description", Text), (2, "schema", Wrapped(&SCHEMA))];
static BODY: [Field; 4] = [(2, "name", Text), (3, "in", Text), (4, "required", Flag), (5, "schema", Message(&SCHEMA))];
static IN_QUERY: [Field; 4] = [(1, "required", Flag), (2, "in", Text), (4, "name", Text), (6, "type", Text)];
static IN_PATH: [Field; 4] = [(1, "required", Flag), (2, "in", Text), (4, "name", Text), (5, "type", Text)];
static SCHEMA: [Field; 25] = [
    (1, "$ref", Text),
    (2, "format", Text),
    (3, "title", Text),
    (4, "description", Text),
    (5, "default", Any),
    (6, "multipleOf", Real),
    (7, "maximum", Real),
    (8, "exclusiveMaximum", Flag),
    (9, "minimum", Real),
    (10, "exclusiveMinimum", Flag),
    (11, "maxLength", Number),
    (12, "minLength", Number),
    (13, "pattern", Text),
    (14, "maxItems", Number),
    (15, "minItems", Number),
    (16, "uniqueItems", Flag),
    (17, "maxProperties", Number),
    (18, "minProperties", Number),
    (19, "required", Texts),
    (20, "enum", Anys),
    (21, "additionalProperties", SchemaOrFlag),
    (22, "type", OneText),
    (23, "items", Wrapped(&SCHEMA)),
    (24, "allOf", Messages(&SCHEMA)),
    (25, "properties", Named(1, &SCHEMA)),
];
/// The fields for what the message has no field for: in a schema and in an operation.
const EXTENSIONS: [(&[Field], u32); 2] = [(&SCHEMA, 31), (&OPERATION, 13)];

/// Writes a document: its version and title from `head`, its paths, and its schemas by their names.
pub(crate) fn write_openapi(
    head: &Value,
    paths: impl Iterator<Item = (String, Value)>,
    definitions: impl Iterator<Item = (String, Value)>,
    out: &mut dyn Write,
) -> io::Result<()> {
    out.write_all(&write(&HEAD, head))?;
    write_map(8, &entries(2, &PATH, paths), out)?;
    write_map(9, &entries(1, &SCHEMA, definitions), out)
}

/// Writes a large field without another copy of it.
fn write_map(number: u32, entries: &[u8], out: &mut dyn Write) -> io::Result<()> {
    let mut beginning = Vec::new();
    begin_bytes(number, entries.len(), &mut beginning);
    out.write_all(&beginning)?;
    out.write_all(entries)
}

/// The entries of a map, each in the field with this number.
fn entries(
    number: u32,
    message: &'static [Field],
    map: impl IntoIterator<Item = (impl AsRef<str>, impl Borrow<Value>)>,
) -> Vec<u8> {
    let mut entries = Vec::new();
    for (name, value) in map {
        named(number, name.as_ref(), &write(message, value.borrow()), &mut entries);
    }
    entries
}

fn write(message: &'static [Field], value: &Value) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (number, name, kind) in message {
        // The value itself, or one of its fields.
        let field = if name.is_empty() { value } else { &value[*name] };
        if !field.is_null() {
            write_field(*number, *kind, field, &mut bytes);
        }
    }
    let extensions = EXTENSIONS.iter().find(|(known, _)| std::ptr::eq(*known, message));
    if let (Some((_, number)), Value::Object(fields)) = (extensions, value) {
        for (name, field) in fields.iter().filter(|(name, _)| name.starts_with("x-")) {
            named(*number, name, &any(field), &mut bytes);
        }
    }
    bytes
}

fn write_field(number: u32, kind: FieldEncoding, value: &Value, bytes: &mut Vec<u8>) {
    let items = || value.as_array().into_iter().flatten();
    let text = |value: &Value| value.as_str().unwrap_or_default().as_bytes().to_vec();
    match kind {
        Text => write_bytes(number, &text(value), bytes),
        Texts => items().for_each(|item| write_bytes(number, &text(item), bytes)),
        Number => write_number(number, value.as_i64().unwrap_or_default() as u64, bytes),
        Real => write_double(number, value.as_f64().unwrap_or_default(), bytes),
        Flag => write_number(number, u64::from(value == true), bytes),
        Any => write_bytes(number, &any(value), bytes),
        Anys => items().for_each(|item| write_bytes(number, &any(item), bytes)),
        Message(message) => write_bytes(number, &write(message, value), bytes),
        Messages(message) => items().for_each(|item| write_bytes(number, &write(message, item), bytes)),
        Named(inner, message) => {
            write_bytes(number, &entries(inner, message, value.as_object().into_iter().flatten()), bytes);
        }
        SchemaOrFlag => {
            let mut inner = Vec::new();
            match value {
                Value::Bool(flag) => write_number(2, u64::from(*flag), &mut inner),
                schema => write_bytes(1, &write(&SCHEMA, schema), &mut inner),
            }
            write_bytes(number, &inner, bytes);
        }
        Wrapped(message) => write_bytes(number, &within(&[1], write(message, value)), bytes),
        OneText => write_bytes(number, &within(&[1], text(value)), bytes),
        Parameters => {
            for parameter in items() {
                let place = parameter["in"].as_str().unwrap_or_default();
                let inner = match place {
                    "body" => within(&[1, 1], write(&BODY, parameter)),
                    "path" => within(&[1, 2, 4], write(&IN_PATH, parameter)),
                    _ => within(&[1, 2, 3], write(&IN_QUERY, parameter)),
                };
                write_bytes(number, &inner, bytes);
            }
        }
    }
}

/// Puts a message into others, whose only field it is. The first number is the outermost one.
fn within(numbers: &[u32], inner: Vec<u8>) -> Vec<u8> {
    numbers.iter().rev().fold(inner, |inner, number| {
        let mut outer = Vec::new();
        write_bytes(*number, &inner, &mut outer);
        outer
    })
}

fn named(number: u32, name: &str, value: &[u8], bytes: &mut Vec<u8>) {
    let mut entry = Vec::new();
    write_bytes(1, name.as_bytes(), &mut entry);
    write_bytes(2, value, &mut entry);
    write_bytes(number, &entry, bytes);
}

/// Readers take it for YAML, and JSON is that too.
fn any(value: &Value) -> Vec<u8> {
    within(&[2], value.to_string().into_bytes())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn schemas_have_their_numbers() {
        let schema = json!({
            "type": "object", "properties": {"a": {"minimum": 0.5}}, "additionalProperties": false, "x-b": [1],
        });
        let (mut document, definitions) = (Vec::new(), [("D".to_owned(), schema)].into_iter());
        assert!(write_openapi(&json!({"swagger": "2.0"}), std::iter::empty(), definitions, &mut document).is_ok());
        // As the library of Go writes it: the fields of a schema in the order of their numbers.
        let expected = b"\x0a\x032.0\x42\x00\x4a\x39\x0a\x37\x0a\x01D\x12\x32\
            \xaa\x01\x02\x10\x00\
            \xb2\x01\x08\x0a\x06object\
            \xca\x01\x10\x0a\x0e\x0a\x01a\x12\x09\x49\0\0\0\0\0\0\xe0\x3f\
            \xfa\x01\x0c\x0a\x03x-b\x12\x05\x12\x03[1]";
        assert_eq!(document, expected);
    }

    #[test]
    fn a_response_is_in_one_message() {
        let operation = json!({"responses": {"200": {"description": "OK"}}});
        // The responses of the operation, the one with its code, and its value: a response with a description.
        let expected = b"\x4a\x0f\x0a\x0d\x0a\x03200\x12\x06\x0a\x04\x0a\x02OK";
        assert_eq!(write(&OPERATION, &operation), expected);
    }
}
