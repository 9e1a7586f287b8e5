//! Conversions between Rust types and SQLite values. Values are stored as sqlx's own SQLite driver stores them.
//!
//! | Rust type | stored as | also read from |
//! |---|---|---|
//! | `bool`, `i8` to `i64`, `u8` to `u32`; `u64` (read only) | `INTEGER` | |
//! | `f32`, `f64` | `REAL` | |
//! | `&str`, `String`, `Text<T>` | `TEXT` | |
//! | `&[u8]`, `[u8; N]`, `Vec<u8>` | `BLOB` | `TEXT` |
//! | `Json<T>`, `JsonValue` (feature `json`) | `TEXT` | |
//! | `Uuid` (feature `uuid`) | `BLOB` of 16 bytes | |
//! | `Hyphenated`, `Simple` (feature `uuid`) | `TEXT` | |
//! | `DateTime<Tz>` (feature `chrono`) | `TEXT` in RFC 3339 | SQLite's formats, Unix time, Julian days |
//! | `NaiveDateTime`, `NaiveDate`, `NaiveTime` (feature `chrono`) | `TEXT` | SQLite's formats |
//! | `OffsetDateTime` (feature `time`) | `TEXT` in RFC 3339 | SQLite's formats, Unix time |
//! | `PrimitiveDateTime`, `Date`, `Time` (feature `time`) | `TEXT` | SQLite's formats |
//!
//! `Option<T>` maps `None` to NULL. `Box`, `Arc`, `Rc` and `Cow` behave like their contents.

use std::borrow::Cow;
use std::fmt::Display;
use std::rc::Rc;
use std::str::FromStr;
use std::sync::Arc;

use sqlx_core::decode::Decode;
use sqlx_core::encode::{Encode, IsNull};
use sqlx_core::error::BoxDynError;
use sqlx_core::types::Text;

use super::type_info::DataType;
use super::{Sqlite, SqliteArgumentsBuffer, SqliteValueRef};

/// Implements `Type`, with the type's own kind and the other kinds that it reads.
macro_rules! sql_type {
    ($(impl[$($generics:tt)*])? for $type:ty: $kind:ident $(| $other:ident)*) => {
        impl<$($($generics)*)?> sqlx_core::types::Type<$crate::Sqlite> for $type {
            fn type_info() -> $crate::sqlite::SqliteTypeInfo {
                $crate::sqlite::SqliteTypeInfo(DataType::$kind)
            }

            fn compatible(info: &$crate::sqlite::SqliteTypeInfo) -> bool {
                matches!(info.0, DataType::$kind $(| DataType::$other)*)
            }
        }
    };
}

/// Implements `Encode` with an expression that converts into a `db::Value`, and may use `?`.
macro_rules! encode {
    ($(impl[$($generics:tt)*])? for $type:ty: |$this:ident| $value:expr) => {
        impl<$($($generics)*)?> sqlx_core::encode::Encode<'_, $crate::Sqlite> for $type {
            fn encode_by_ref(
                &self,
                buffer: &mut $crate::sqlite::SqliteArgumentsBuffer,
            ) -> Result<sqlx_core::encode::IsNull, BoxDynError> {
                let $this = self;
                Ok(buffer.push($value))
            }
        }
    };
}

/// Implements `Decode` with an expression that returns a `Result`.
macro_rules! decode {
    ($(impl[$($generics:tt)*])? for $type:ty: |$value:ident| $result:expr) => {
        impl<$($($generics)*)?> sqlx_core::decode::Decode<'_, $crate::Sqlite> for $type {
            fn decode($value: $crate::sqlite::SqliteValueRef<'_>) -> Result<Self, BoxDynError> {
                $result
            }
        }
    };
}

#[cfg(feature = "chrono")]
mod chrono;
#[cfg(feature = "json")]
mod json;
#[cfg(feature = "time")]
mod time;
#[cfg(any(feature = "chrono", feature = "time"))]
mod timestamp;
#[cfg(feature = "uuid")]
mod uuid;

macro_rules! small_integers {
    ($($type:ty),*) => {$(
        sql_type!(for $type: Integer);
        encode!(for $type: |number| i64::from(*number));
        decode!(for $type: |value| Ok(value.integer().try_into()?));
    )*};
}

small_integers!(i8, i16, i32, u8, u16, u32);

sql_type!(for i64: Integer);
encode!(for i64: |number| *number);
decode!(for i64: |value| Ok(value.integer()));

// Not `Encode`, because half of its values do not fit.
sql_type!(for u64: Integer);
decode!(for u64: |value| Ok(value.integer().try_into()?));

sql_type!(for bool: Boolean | Integer);
encode!(for bool: |flag| *flag);
decode!(for bool: |value| Ok(value.integer() != 0));

sql_type!(for f32: Real);
encode!(for f32: |number| f64::from(*number));
decode!(for f32: |value| Ok(value.real() as f32));

sql_type!(for f64: Real);
encode!(for f64: |number| *number);
decode!(for f64: |value| Ok(value.real()));

/// Implements `Encode` for types that can give up their allocation to `$owned`.
macro_rules! encode_without_copy {
    ($owned:ty: $($type:ty),*) => {$(
        impl Encode<'_, Sqlite> for $type {
            fn encode(self, buffer: &mut SqliteArgumentsBuffer) -> Result<IsNull, BoxDynError> {
                Ok(buffer.push(<$owned>::from(self)))
            }

            fn encode_by_ref(&self, buffer: &mut SqliteArgumentsBuffer) -> Result<IsNull, BoxDynError> {
                Ok(buffer.push(<$owned>::from(&**self)))
            }
        }
    )*};
}

sql_type!(for str: Text);
sql_type!(for String: Text);
encode_without_copy!(String: String, Box<str>, Cow<'_, str>);
encode!(for &str: |text| *text);
encode!(for Arc<str>: |text| &**text);
encode!(for Rc<str>: |text| &**text);
decode!(for String: |value| Ok(value.text()?.into_owned()));

impl<'r> Decode<'r, Sqlite> for &'r str {
    fn decode(value: SqliteValueRef<'r>) -> Result<Self, BoxDynError> {
        value.borrowed_text()
    }
}

sql_type!(for [u8]: Blob | Text);
sql_type!(for Vec<u8>: Blob | Text);
sql_type!(impl[const N: usize] for [u8; N]: Blob | Text);
encode_without_copy!(Vec<u8>: Vec<u8>, Box<[u8]>, Cow<'_, [u8]>);
encode!(for &[u8]: |bytes| bytes.to_vec());
encode!(for Arc<[u8]>: |bytes| bytes.to_vec());
encode!(for Rc<[u8]>: |bytes| bytes.to_vec());
encode!(impl[const N: usize] for [u8; N]: |bytes| bytes.to_vec());
decode!(for Vec<u8>: |value| Ok(value.bytes()?.into_owned()));
decode!(impl[const N: usize] for [u8; N]: |value| Ok(value.borrowed_bytes()?.try_into()?));

impl<'r> Decode<'r, Sqlite> for &'r [u8] {
    fn decode(value: SqliteValueRef<'r>) -> Result<Self, BoxDynError> {
        value.borrowed_bytes()
    }
}

sql_type!(impl[T] for Text<T>: Text);
encode!(impl[T: Display] for Text<T>: |text| text.0.to_string());

impl<T: FromStr> Decode<'_, Sqlite> for Text<T>
where
    BoxDynError: From<T::Err>,
{
    fn decode(value: SqliteValueRef<'_>) -> Result<Self, BoxDynError> {
        value.text().and_then(|text| text.parse::<T>().map(Text).map_err(BoxDynError::from))
    }
}

sqlx_core::impl_encode_for_option!(Sqlite);
