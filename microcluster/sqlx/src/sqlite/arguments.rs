//! The values that a query binds.

use microcluster::db::Value;
use sqlx_core::arguments::Arguments;
use sqlx_core::encode::{Encode, IsNull};
use sqlx_core::error::BoxDynError;

use super::Sqlite;

/// The values of a query's parameters. `?` takes the next value, and `?N` and `$N` take value N.
#[derive(Debug, Clone, Default)]
pub struct SqliteArguments(pub(super) SqliteArgumentsBuffer);

/// The target of [`Encode`]. An implementation for your own type delegates to that of a built-in type.
#[derive(Debug, Clone, Default)]
pub struct SqliteArgumentsBuffer(pub(super) Vec<Value>);

impl SqliteArgumentsBuffer {
    pub(super) fn push(&mut self, value: impl Into<Value>) -> IsNull {
        self.0.push(value.into());
        IsNull::No
    }
}

impl Arguments for SqliteArguments {
    type Database = Sqlite;

    fn reserve(&mut self, additional: usize, _bytes: usize) {
        self.0.0.reserve(additional);
    }

    fn add<'t, T: Encode<'t, Sqlite>>(&mut self, value: T) -> Result<(), BoxDynError> {
        let length = self.len();
        if value.encode(&mut self.0).inspect_err(|_| self.0.0.truncate(length))?.is_null() {
            self.0.0.push(Value::Null);
        }
        Ok(())
    }

    fn len(&self) -> usize {
        self.0.0.len()
    }
}

sqlx_core::impl_into_arguments_for_arguments!(SqliteArguments);
