//! JSON, stored as text.

use microcluster::db::Value;
use serde::{Deserialize, Serialize};
use sqlx_core::decode::Decode;
use sqlx_core::error::BoxDynError;
use sqlx_core::types::{Json, JsonValue};

use crate::sqlite::type_info::DataType;
use crate::sqlite::{Sqlite, SqliteValueRef};

sql_type!(impl[T] for Json<T>: Text);
encode!(impl[T: Serialize] for Json<T>: |json| json.encode_to_string()?);

impl<'r, T: Deserialize<'r> + 'r> Decode<'r, Sqlite> for Json<T> {
    fn decode(value: SqliteValueRef<'r>) -> Result<Self, BoxDynError> {
        // A column declared as `JSON` has numeric affinity, so it stores the document `1` as a number.
        match *value.value {
            Value::Integer(number) => Ok(Json(T::deserialize(JsonValue::from(number))?)),
            Value::Real(number) => Ok(Json(T::deserialize(JsonValue::from(number))?)),
            _ => Json::decode_from_bytes(value.borrowed_bytes()?),
        }
    }
}
