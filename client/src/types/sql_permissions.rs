//! SQL permissions for users who are not admins.

use serde::{Deserialize, Serialize};

use super::lenient;
use crate::TablePattern;

/// What a group may do with the application's tables. Each permission includes those before it.
///
/// ```
/// use microcluster_client::{SqlPermissions, TablePattern};
///
/// let permissions = SqlPermissions::default().read([TablePattern::all()]).write(["orders".parse()?]);
/// # let _ = permissions;
/// # Ok::<(), microcluster_client::TablePatternError>(())
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct SqlPermissions {
    /// The tables and views that may be read.
    #[serde(default, deserialize_with = "lenient::null_default")]
    pub read: Vec<TablePattern>,
    /// The tables whose rows may also be inserted, updated and deleted.
    #[serde(default, deserialize_with = "lenient::null_default")]
    pub write: Vec<TablePattern>,
    /// The tables and views that may also be created, altered and dropped, with their indexes and triggers.
    #[serde(default, deserialize_with = "lenient::null_default")]
    pub schema: Vec<TablePattern>,
}

/// The SQL permissions of one group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct SqlGrant {
    /// A group of the cluster, or an OIDC group as `ISSUER:GROUP`.
    pub group: String,
    /// What its users may do.
    pub permissions: SqlPermissions,
}

impl SqlPermissions {
    /// Allows reading these tables.
    #[must_use]
    pub fn read(mut self, tables: impl IntoIterator<Item = TablePattern>) -> Self {
        add(&mut self.read, tables);
        self
    }

    /// Allows reading and writing these tables.
    #[must_use]
    pub fn write(mut self, tables: impl IntoIterator<Item = TablePattern>) -> Self {
        add(&mut self.write, tables);
        self
    }

    /// Allows reading and writing these tables, and changing their schema.
    #[must_use]
    pub fn schema(mut self, tables: impl IntoIterator<Item = TablePattern>) -> Self {
        add(&mut self.schema, tables);
        self
    }

    /// Returns all patterns of the three lists.
    pub fn patterns(&self) -> impl Iterator<Item = &TablePattern> {
        self.read.iter().chain(&self.write).chain(&self.schema)
    }

    /// Whether nothing is allowed.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.patterns().next().is_none()
    }
}

impl SqlGrant {
    /// Creates a grant.
    #[must_use]
    pub fn new(group: String, permissions: SqlPermissions) -> Self {
        SqlGrant { group, permissions }
    }
}

fn add(patterns: &mut Vec<TablePattern>, more: impl IntoIterator<Item = TablePattern>) {
    patterns.extend(more);
    patterns.sort();
    patterns.dedup();
}
