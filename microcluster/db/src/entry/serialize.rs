//! Converts the fields of an application's struct to SQL values with serde. It is the inverse of `deserialize.rs`.

use std::any::type_name;
use std::collections::BTreeMap;
use std::fmt::Display;

use serde::ser::{self, Impossible, Serialize, SerializeMap, SerializeStruct, Serializer};

use super::error::Error;
use super::value::Value;

/// A field as its column stores it.
pub(super) struct Field {
    pub value: Value,
    /// The value stands for another type, such as a `bool` or a list, which only the field's type can tell.
    pub is_encoded: bool,
}

/// The values of a struct's fields, or of a map's entries.
pub(super) fn to_fields(row: &impl Serialize) -> Result<BTreeMap<String, Field>, Error> {
    let message = match row.serialize(Converter::Row) {
        Ok(Converted::Fields(fields)) => return Ok(fields),
        Ok(Converted::Value(_) | Converted::Encoded(_)) | Err(Stop::NeedsJson) => {
            "named parameters need a struct or a map".to_owned()
        }
        Err(Stop::Failed(message)) => message,
    };
    Err(Error::Sql { message })
}

fn to_field(field: &(impl Serialize + ?Sized)) -> Result<Field, Stop> {
    match field.serialize(Converter::Field) {
        Ok(Converted::Value(value)) => Ok(Field { value, is_encoded: false }),
        Ok(Converted::Encoded(value)) => Ok(Field { value, is_encoded: true }),
        Ok(Converted::Fields(_)) | Err(Stop::NeedsJson) => {
            let json = serde_json::to_string(field).map_err(|error| Stop::Failed(error.to_string()))?;
            Ok(Field { value: Value::Text(json), is_encoded: true })
        }
        Err(failure) => Err(failure),
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Converter {
    Row,
    Field,
}

enum Converted {
    Value(Value),
    Encoded(Value),
    Fields(BTreeMap<String, Field>),
}

#[derive(Debug, thiserror::Error)]
enum Stop {
    /// The value has several parts, so its column stores JSON.
    #[error("the value is stored as JSON")]
    NeedsJson,
    #[error("{0}")]
    Failed(String),
}

impl ser::Error for Stop {
    fn custom<T: Display>(message: T) -> Self {
        Stop::Failed(message.to_string())
    }
}

macro_rules! values {
    ($($method:ident $type:ty => $convert:expr,)*) => {$(
        fn $method(self, value: $type) -> Result<Converted, Stop> {
            Ok(Converted::Value($convert(value)?))
        }
    )*};
}

fn integer(number: impl TryInto<i64>) -> Result<Value, Stop> {
    let too_large = |_| Stop::Failed("it is outside the range of SQLite's integers; store it as text".to_owned());
    number.try_into().map(Value::Integer).map_err(too_large)
}

fn real(number: f64) -> Result<Value, Stop> {
    if number.is_nan() { Err(Stop::Failed("SQLite would store a NaN as NULL".to_owned())) } else { plain(number) }
}

fn plain(value: impl Into<Value>) -> Result<Value, Stop> {
    Ok(value.into())
}

fn variant_with_data<T>(name: &str, variant: &str) -> Result<T, Stop> {
    Err(Stop::Failed(format!("a column stores only a variant's name, but {name}::{variant} has data")))
}

type Unused = Impossible<Converted, Stop>;

impl Serializer for Converter {
    type Ok = Converted;
    type Error = Stop;
    type SerializeSeq = Unused;
    type SerializeTuple = Unused;
    type SerializeTupleStruct = Unused;
    type SerializeTupleVariant = Unused;
    type SerializeMap = Fields;
    type SerializeStruct = Fields;
    type SerializeStructVariant = Unused;

    values! {
        serialize_i8 i8 => integer, serialize_i16 i16 => integer, serialize_i32 i32 => integer,
        serialize_i64 i64 => integer, serialize_i128 i128 => integer, serialize_u8 u8 => integer,
        serialize_u16 u16 => integer, serialize_u32 u32 => integer, serialize_u64 u64 => integer,
        serialize_u128 u128 => integer, serialize_f64 f64 => real,
        serialize_str &str => plain, serialize_bytes &[u8] => plain,
    }

    fn serialize_bool(self, flag: bool) -> Result<Converted, Stop> {
        Ok(Converted::Encoded(flag.into()))
    }

    fn serialize_f32(self, number: f32) -> Result<Converted, Stop> {
        self.serialize_f64(number.into())
    }

    fn serialize_char(self, character: char) -> Result<Converted, Stop> {
        self.serialize_str(character.encode_utf8(&mut [0; 4]))
    }

    fn serialize_none(self) -> Result<Converted, Stop> {
        Ok(Converted::Value(Value::Null))
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<Converted, Stop> {
        value.serialize(self)
    }

    fn serialize_unit(self) -> Result<Converted, Stop> {
        self.serialize_none()
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<Converted, Stop> {
        self.serialize_none()
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Result<Converted, Stop> {
        self.serialize_str(variant)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &'static str, value: &T) -> Result<Converted, Stop> {
        value.serialize(self)
    }

    /// Makes a blob of a `Vec<u8>`. The type of the items decides, because an empty vector shows serde none of them.
    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, items: I) -> Result<Converted, Stop> {
        if type_name::<I::Item>() != type_name::<&u8>() {
            return Err(Stop::NeedsJson);
        }
        let byte = |item: I::Item| match to_field(&item)?.value {
            Value::Integer(number) => u8::try_from(number).map_err(ser::Error::custom),
            _ => Err(Stop::NeedsJson),
        };
        items.into_iter().map(byte).collect::<Result<_, _>>().map(Value::Blob).map(Converted::Encoded)
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Unused, Stop> {
        Err(Stop::NeedsJson)
    }

    fn serialize_tuple(self, _: usize) -> Result<Unused, Stop> {
        Err(Stop::NeedsJson)
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Unused, Stop> {
        Err(Stop::NeedsJson)
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Fields, Stop> {
        if self == Converter::Row { Ok(Fields::default()) } else { Err(Stop::NeedsJson) }
    }

    fn serialize_struct(self, _: &'static str, _: usize) -> Result<Fields, Stop> {
        self.serialize_map(None)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        _: u32,
        variant: &'static str,
        _: &T,
    ) -> Result<Converted, Stop> {
        variant_with_data(name, variant)
    }

    fn serialize_tuple_variant(
        self,
        name: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Unused, Stop> {
        variant_with_data(name, variant)
    }

    fn serialize_struct_variant(
        self,
        name: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Unused, Stop> {
        variant_with_data(name, variant)
    }
}

/// The fields of a row so far.
#[derive(Default)]
struct Fields {
    values: BTreeMap<String, Field>,
    /// The key of a map, until its value follows.
    key: String,
}

impl Fields {
    fn add(&mut self, name: String, field: &(impl Serialize + ?Sized)) -> Result<(), Stop> {
        let value = to_field(field).map_err(|e| Stop::Failed(format!("the field {name:?} cannot be bound: {e}")))?;
        if self.values.contains_key(&name) {
            return Err(Stop::Failed(format!("two fields are named {name:?}; rename one")));
        }
        self.values.insert(name, value);
        Ok(())
    }
}

impl SerializeStruct for Fields {
    type Ok = Converted;
    type Error = Stop;

    fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, field: &T) -> Result<(), Stop> {
        self.add(name.to_owned(), field)
    }

    fn end(self) -> Result<Converted, Stop> {
        Ok(Converted::Fields(self.values))
    }
}

impl SerializeMap for Fields {
    type Ok = Converted;
    type Error = Stop;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Stop> {
        let Value::Text(key) = to_field(key)?.value else {
            return Err(Stop::Failed("the keys of named parameters must be strings".to_owned()));
        };
        self.key = key;
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, field: &T) -> Result<(), Stop> {
        let name = std::mem::take(&mut self.key);
        self.add(name, field)
    }

    fn end(self) -> Result<Converted, Stop> {
        Ok(Converted::Fields(self.values))
    }
}
