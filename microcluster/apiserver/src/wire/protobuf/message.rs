//! Converts between protobuf and JSON, using the type table.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use microcluster::MemoryReservation;
use serde_json::{Map, Value, json};

use super::wire::{Data, WireError, next, write_bytes, write_double, write_number};
use super::{MessageError, time};
use crate::wire::memory;
use crate::wire::nesting_limit::DEPTH_MAX;
use crate::wire::types::{Field, Shape, Type, ValueType};

/// The most values in a body. Each takes more memory than its two bytes in the body.
const FIELDS_MAX: usize = 300_000;
/// The number of values between two memory reservations.
const FIELDS_RESERVED: usize = 100;

/// Reads a message. Fields that its type does not have are left out.
pub(super) fn read(message: &Type, bytes: &[u8]) -> Result<Value, MessageError> {
    let mut fields = Map::new();
    Reader { fields_left: FIELDS_MAX, levels_left: DEPTH_MAX, json_bytes: 0 }.message(message, bytes, &mut fields)?;
    Ok(fields.into())
}

/// The type of the schemas in a definition.
pub(super) fn schema() -> Option<&'static Type> {
    Type::find("apiextensions.k8s.io/v1", "JSONSchemaProps")
}

struct Reader {
    fields_left: usize,
    /// How many messages can be within each other here.
    levels_left: usize,
    /// The size of the trees of embedded JSON.
    json_bytes: usize,
}

impl Reader {
    /// Adds the fields to those of the map: a message may come in several parts.
    fn message(&mut self, message: &Type, bytes: &[u8], into: &mut Map<String, Value>) -> Result<(), MessageError> {
        self.levels_left = self.levels_left.checked_sub(1).ok_or(MessageError::Depth)?;
        self.fields(message, bytes, into)?;
        self.levels_left += 1;
        Ok(())
    }

    fn count(&mut self) -> Result<(), MessageError> {
        self.fields_left = self.fields_left.checked_sub(1).ok_or(MessageError::Fields(FIELDS_MAX))?;
        if self.fields_left.is_multiple_of(FIELDS_RESERVED) { self.reserve(0) } else { Ok(()) }
    }

    /// Reserves memory for the fields so far, and for the values of `json_bytes` of embedded JSON.
    fn reserve(&mut self, json_bytes: usize) -> Result<(), MessageError> {
        self.json_bytes += json_bytes;
        let reserved = memory::reserve_for_fields(FIELDS_MAX - self.fields_left, self.json_bytes);
        reserved.map_err(|error| MessageError::Memory(error.status(), error.message().to_owned()))
    }

    fn fields(&mut self, message: &Type, mut bytes: &[u8], into: &mut Map<String, Value>) -> Result<(), MessageError> {
        while !bytes.is_empty() {
            let (number, data) = next(&mut bytes)?;
            let Some(field) = message.fields.iter().find(|field| field.number == number) else { continue };
            match field.shape {
                Shape::Plain | Shape::Optional => {
                    let value = self.value(field, data, into.remove(field.name))?;
                    if !is_missing(field, &value) {
                        self.count()?;
                        into.insert(field.name.into(), value);
                    }
                }
                Shape::Inline => {
                    if let Some(inner) = field.object() {
                        self.message(inner, data.bytes()?, into)?;
                    }
                }
                Shape::List => {
                    self.count()?;
                    let value = self.value(field, data, None)?;
                    if let Value::Array(list) = into.entry(field.name).or_insert_with(|| json!([])) {
                        list.push(value);
                    }
                }
                Shape::Map => {
                    self.count()?;
                    let (key, value) = self.entry(field, data)?;
                    if let Value::Object(map) = into.entry(field.name).or_insert_with(|| json!({})) {
                        map.insert(key, value);
                    }
                }
            }
        }
        Ok(())
    }

    /// An entry of a map is a message with a key and a value.
    fn entry(&mut self, field: &Field, data: Data<'_>) -> Result<(String, Value), MessageError> {
        let key = last(1, data)?.map(|key| text(key, field)).transpose()?;
        let value = self.value(field, last(2, data)?.unwrap_or(Data::Bytes(&[])), None)?;
        Ok((key.unwrap_or_default(), value))
    }

    fn value(&mut self, field: &Field, data: Data<'_>, earlier: Option<Value>) -> Result<Value, MessageError> {
        Ok(match field.value {
            ValueType::Text => text(data, field)?.into(),
            ValueType::Int32 | ValueType::Int64 => integer(data)?,
            ValueType::Flag => (data.number()? != 0).into(),
            ValueType::Real => {
                let number = f64::from_le_bytes(data.bytes()?.try_into().map_err(|_| WireError::OtherType)?);
                // JSON of Go has whole numbers without a fraction.
                let is_whole = number.fract() == 0.0 && number.abs() < 1e15;
                if is_whole { (number as i64).into() } else { number.into() }
            }
            ValueType::Bytes => STANDARD.encode(data.bytes()?).into(),
            ValueType::Time => time::read(data.bytes()?, false).ok_or(MessageError::Time(field.name))?,
            ValueType::MicroTime => time::read(data.bytes()?, true).ok_or(MessageError::Time(field.name))?,
            ValueType::Quantity => text(last(1, data)?.unwrap_or(Data::Bytes(b"0")), field)?.into(),
            // The first field says which of the other two counts.
            ValueType::IntOrText => match last(1, data)? {
                Some(Data::Number(1)) => text(last(3, data)?.unwrap_or(Data::Bytes(&[])), field)?.into(),
                _ => integer(last(2, data)?.unwrap_or(Data::Number(0)))?,
            },
            ValueType::Json => match last(1, data)? {
                Some(json) => {
                    self.reserve(MemoryReservation::json_size(json.bytes()?))?;
                    serde_json::from_slice(json.bytes()?).map_err(|_| MessageError::Json(field.name))?
                }
                None => Value::Null,
            },
            ValueType::Texts => self.all(1, data, |_, item| Ok(text(item, field)?.into()))?,
            ValueType::SchemaOrFlag => match last(2, data)? {
                Some(inner) => self.object(schema(), inner, None)?,
                None => last(1, data)?.is_some_and(|flag| flag != Data::Number(0)).into(),
            },
            ValueType::SchemaOrList => match last(1, data)? {
                Some(inner) => self.object(schema(), inner, None)?,
                None => self.all(2, data, |reader, item| reader.object(schema(), item, None))?,
            },
            ValueType::Unread | ValueType::Object(_) => self.object(field.object(), data, earlier)?,
        })
    }

    fn object(
        &mut self,
        message: Option<&Type>,
        data: Data<'_>,
        earlier: Option<Value>,
    ) -> Result<Value, MessageError> {
        let mut fields = match earlier {
            Some(Value::Object(fields)) => fields,
            _ => Map::new(),
        };
        if let Some(message) = message {
            self.message(message, data.bytes()?, &mut fields)?;
        }
        Ok(fields.into())
    }

    /// The values of a repeated field of a message.
    fn all(
        &mut self,
        wanted: u32,
        message: Data<'_>,
        read: impl Fn(&mut Reader, Data<'_>) -> Result<Value, MessageError>,
    ) -> Result<Value, MessageError> {
        let (mut bytes, mut values) = (message.bytes()?, Vec::new());
        while !bytes.is_empty() {
            let (number, data) = next(&mut bytes)?;
            if number == wanted {
                self.count()?;
                values.push(read(self, data)?);
            }
        }
        Ok(values.into())
    }
}

/// The value of a field of a message. Of several, the last one counts.
pub(super) fn last(wanted: u32, message: Data<'_>) -> Result<Option<Data<'_>>, WireError> {
    let (mut bytes, mut value) = (message.bytes()?, None);
    while !bytes.is_empty() {
        let (number, data) = next(&mut bytes)?;
        value = if number == wanted { Some(data) } else { value };
    }
    Ok(value)
}

fn text(data: Data<'_>, field: &Field) -> Result<String, MessageError> {
    String::from_utf8(data.bytes()?.to_vec()).map_err(|_| MessageError::Text(field.name))
}

/// Negative numbers have the bits of large ones.
fn integer(data: Data<'_>) -> Result<Value, WireError> {
    Ok((data.number()? as i64).into())
}

/// Clients send each plain field, also one without a value.
fn is_missing(field: &Field, value: &Value) -> bool {
    match value {
        Value::Null => true,
        _ if field.shape == Shape::Optional => false,
        Value::Bool(flag) => !flag && !field.is_always,
        Value::Number(number) => number.as_i64() == Some(0) && !field.is_always,
        Value::String(text) => text.is_empty(),
        Value::Array(list) => list.is_empty(),
        Value::Object(map) => map.is_empty(),
    }
}

/// Writes the fields of an object that its type has.
pub(super) fn write(message: Option<&Type>, object: &Value) -> Vec<u8> {
    let mut bytes = Vec::new();
    for field in message.iter().flat_map(|message| &message.fields) {
        match (field.shape, &object[field.name]) {
            (Shape::Inline, _) => write_value(field.number, field, object, &mut bytes),
            (_, Value::Null) => {}
            (Shape::Plain | Shape::Optional, value) => write_value(field.number, field, value, &mut bytes),
            (Shape::List, Value::Array(list)) => {
                list.iter().for_each(|value| write_value(field.number, field, value, &mut bytes));
            }
            (Shape::Map, Value::Object(map)) => {
                for (key, value) in map {
                    let mut entry = Vec::new();
                    write_bytes(1, key.as_bytes(), &mut entry);
                    write_value(2, field, value, &mut entry);
                    write_bytes(field.number, &entry, &mut bytes);
                }
            }
            // The schema of the kind rejects other types.
            _ => {}
        }
    }
    bytes
}

fn write_value(number: u32, field: &Field, value: &Value, bytes: &mut Vec<u8>) {
    let (text, integer) = (value.as_str().unwrap_or_default(), value.as_i64().unwrap_or_default() as u64);
    let mut inner = Vec::new();
    match (field.value, value) {
        (ValueType::Text, _) => return write_bytes(number, text.as_bytes(), bytes),
        (ValueType::Int32 | ValueType::Int64, _) => return write_number(number, integer, bytes),
        (ValueType::Flag, _) => return write_number(number, u64::from(value == true), bytes),
        (ValueType::Real, _) => return write_double(number, value.as_f64().unwrap_or_default(), bytes),
        (ValueType::Bytes, _) => inner = STANDARD.decode(text).unwrap_or_default(),
        (ValueType::Time | ValueType::MicroTime, _) => inner = time::write(text),
        (ValueType::Quantity, Value::String(_)) => write_bytes(1, text.as_bytes(), &mut inner),
        (ValueType::Quantity | ValueType::Json, _) => write_bytes(1, value.to_string().as_bytes(), &mut inner),
        (ValueType::IntOrText, Value::String(_)) => {
            write_number(1, 1, &mut inner);
            write_bytes(3, text.as_bytes(), &mut inner);
        }
        (ValueType::IntOrText, _) => write_number(2, integer, &mut inner),
        (ValueType::Texts, _) => {
            let texts = value.as_array().into_iter().flatten().filter_map(Value::as_str);
            texts.for_each(|text| write_bytes(1, text.as_bytes(), &mut inner));
        }
        (ValueType::SchemaOrFlag, Value::Bool(flag)) => write_number(1, u64::from(*flag), &mut inner),
        (ValueType::SchemaOrFlag, _) => {
            // A schema allows values too.
            write_number(1, 1, &mut inner);
            write_bytes(2, &write(schema(), value), &mut inner);
        }
        (ValueType::SchemaOrList, Value::Array(list)) => {
            list.iter().for_each(|item| write_bytes(2, &write(schema(), item), &mut inner));
        }
        (ValueType::SchemaOrList, _) => write_bytes(1, &write(schema(), value), &mut inner),
        (ValueType::Unread | ValueType::Object(_), _) => inner = write(field.object(), value),
    }
    write_bytes(number, &inner, bytes);
}
