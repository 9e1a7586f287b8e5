//! The statements and transactions that are running in a cluster.

use serde::{Deserialize, Serialize};

/// A running statement or transaction, from `GET /core/1.0/database/activity`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct RunningStatement {
    /// Identifies it, for cancellation.
    pub id: String,
    /// The member that runs it.
    pub member: String,
    /// What it is.
    pub kind: StatementKind,
    /// The request or job that started it. Empty if unknown.
    pub client: String,
    /// How long it has been running, in milliseconds.
    pub elapsed_ms: u64,
    /// The start of the current SQL statement, without string and blob literals.
    pub sql: String,
}

/// The kind of a [`RunningStatement`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum StatementKind {
    /// A query. It delays no write.
    Read,
    /// A write that the leader executes. It holds the cluster's write lock.
    Write,
    /// A transaction that holds the cluster's write lock.
    Transaction,
    /// A committed write that the member applies. It cannot be cancelled.
    Apply,
    /// A kind from a later version.
    #[default]
    #[serde(other)]
    Unknown,
}
