//! A row change in a change feed (change data capture).

mod stored_row;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::Timestamp;

/// A change to one row.
///
/// ```
/// use microcluster_client::{Change, ChangeKind};
/// use serde::Deserialize;
///
/// #[derive(Deserialize)]
/// struct Host {
///     zone: String,
/// }
///
/// let event = r#"{"number": 7, "at": "2026-01-31T12:00:00Z", "kind": "put", "table": "hosts", "key": "h1",
///                 "row": {"name": "h1", "zone": "east"}}"#;
/// let change: Change = serde_json::from_str(event)?;
/// assert_eq!((change.kind, change.key.get()), (ChangeKind::Put, r#""h1""#));
/// assert_eq!(change.row::<Host>()?.map(|host| host.zone), Some("east".to_owned()));
/// # Ok::<(), serde_json::Error>(())
/// ```
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Change {
    /// The sequence number. Numbers are consecutive and identical on all members.
    pub number: i64,
    /// When the change was made.
    pub at: Timestamp,
    /// The kind of change.
    pub kind: ChangeKind,
    /// The table of the row.
    pub table: String,
    /// The primary key of the row as JSON: a value, or a list of values if the key has several columns.
    #[cfg_attr(feature = "schema", schemars(with = "serde_json::Value"))]
    pub key: Box<RawValue>,
    /// The row after the change, as a JSON object. Absent for a deletion, and for a row larger than one
    /// megabyte, which must be read from its table.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schemars(with = "Option<serde_json::Value>"))]
    pub row: Option<Box<RawValue>>,
}

/// The kind of a row change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum ChangeKind {
    /// The row was inserted or updated.
    Put,
    /// The row was deleted, or its primary key changed.
    Delete,
}

impl Change {
    /// Creates a change.
    #[must_use]
    pub fn new(number: i64, at: Timestamp, kind: ChangeKind, table: String, key: Box<RawValue>) -> Change {
        Change { number, at, kind, table, key, row: None }
    }

    /// Deserializes the row. Returns `None` if the change carries no row.
    ///
    /// `T` can be the type that the database's `query_as` reads: a `bool` is decoded from 0 or 1, a `Vec<u8>` from a
    /// blob, and other sequences, maps and structs from JSON in the column.
    ///
    /// A row has the result of `json_set` or another JSON function as that JSON, not as a string. A `String` gets its
    /// text, as it does from any number. Only a JSON string or `null`, which `->` and `json_quote` can produce, is
    /// indistinguishable from plain text or NULL: store such a result as `(…) || ''`.
    ///
    /// # Errors
    /// Fails if the row does not match `T`.
    pub fn row<T: DeserializeOwned>(&self) -> Result<Option<T>, serde_json::Error> {
        // The conversions come second, so that they never change a row that is valid as plain JSON.
        let decode = |row: &str| serde_json::from_str(row).or_else(|_| stored_row::decode(row));
        self.row.as_ref().map(|row| decode(row.get())).transpose()
    }
}
