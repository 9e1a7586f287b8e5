//! What a write of a transaction gave when it was applied, in a form that its member can compare.

use serde::{Deserialize, Serialize};

use super::statement::QueryResult;
use super::value::Value;

/// The result of one statement. Receipts are sent between members, and never logged or stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// The CRC-32C of the count or of the returned rows.
    pub checksum: u32,
    /// `last_insert_rowid()` after the statement.
    pub rowid: i64,
}

impl Receipt {
    /// Members of different versions compare the checksum, so it must not change.
    pub(crate) fn of(result: &QueryResult, rowid: i64) -> Receipt {
        let mut checksum = 0;
        let mut add = |kind: u8, number: u64, bytes: &[u8]| {
            for part in [&[kind][..], &number.to_le_bytes(), bytes] {
                checksum = crc32c::crc32c_append(checksum, part);
            }
        };
        match result {
            QueryResult::Changed { rows_affected } => add(0, *rows_affected, &[]),
            QueryResult::Rows { rows, .. } => rows.iter().flatten().for_each(|value| match value {
                Value::Null => add(1, 0, &[]),
                Value::Integer(integer) => add(2, integer.cast_unsigned(), &[]),
                Value::Real(real) => add(3, real.to_bits(), &[]),
                Value::Text(text) => add(4, text.len() as u64, text.as_bytes()),
                Value::Blob(bytes) => add(5, bytes.len() as u64, bytes),
            }),
        }
        Receipt { checksum, rowid }
    }
}
