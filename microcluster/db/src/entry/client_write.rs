//! What a client's write carries besides its SQL: the client's permissions and its idempotency key.

use microcluster_client::{SqlPermissions, TablePattern};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::error::Error;
use super::request::{Body, RequestId};
use super::seed::Seeded;

/// SQL that a client has sent. Members send it only once the cluster's level includes SQL permissions.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct ClientWrite {
    /// `None` for an unrestricted client. The leader enforces the permissions and removes them before it logs the
    /// request, so their rules can change without affecting how entries are applied.
    pub permissions: Option<Permissions>,
    pub key: Option<IdempotencyKey>,
    pub body: Body,
}

/// Identifies a write across a client's retries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct IdempotencyKey {
    /// A digest of the key's owner and name.
    pub name: [u8; 16],
    /// The number of a `NAME:NUMBER` key.
    pub number: Option<i64>,
    /// A digest of the statements.
    pub statements: i64,
    /// The id that the write had while keys were shared by all users, for a retry that spans the upgrade.
    pub shared_id: Option<RequestId>,
}

/// An idempotency key without a number was already used for different statements.
#[derive(Debug, thiserror::Error)]
#[error("this Idempotency-Key was already used for different statements; use a new key for each write")]
pub struct KeyReused;

/// What a client may do with a table. Each level includes the lower ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TableAccess {
    None,
    Read,
    Write,
    Schema,
}

/// The tables that a restricted client may use. All patterns are in lower case, and may end with `*`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Permissions {
    /// An entry with [`TableAccess::None`] names a [protected](Permissions::protect) table. Earlier versions decode
    /// such an entry, and ignore it.
    granted: Vec<(String, TableAccess)>,
    /// The tables of modules, which no grant covers.
    private: Vec<String>,
    /// An SQL comment that identifies these permissions.
    tag: String,
}

#[allow(missing_docs)]
impl Permissions {
    pub fn new(permissions: &SqlPermissions, private: Vec<String>) -> Permissions {
        let lists = [
            (&permissions.read, TableAccess::Read),
            (&permissions.write, TableAccess::Write),
            (&permissions.schema, TableAccess::Schema),
        ];
        let lower = |pattern: &TablePattern| pattern.as_str().to_ascii_lowercase();
        let granted: Vec<_> = lists
            .into_iter()
            .flat_map(|(patterns, access)| patterns.iter().map(move |pattern| (lower(pattern), access)))
            .collect();
        Permissions::tagging(granted, private)
    }

    /// Makes `tables`, whose names are in lower case, read-only unless a grant has their whole name.
    #[must_use]
    pub fn protect<'a>(mut self, tables: impl Iterator<Item = &'a String>) -> Permissions {
        let count = self.granted.len();
        self.granted.extend(tables.map(|table| (table.clone(), TableAccess::None)));
        if self.granted.len() == count { self } else { Permissions::tagging(self.granted, self.private) }
    }

    /// The highest access that `table`, a name in lower case, can have. It is limited only if the table is protected.
    pub fn limit(&self, table: &str) -> TableAccess {
        let mut named = self.granted.iter().filter(|(pattern, _)| pattern == table).map(|(_, access)| *access);
        let by_name = named.clone().fold(TableAccess::Read, TableAccess::max);
        if named.any(|access| access == TableAccess::None) { by_name } else { TableAccess::Schema }
    }

    fn tagging(granted: Vec<(String, TableAccess)>, private: Vec<String>) -> Permissions {
        let mut digest = Sha256::new();
        let all = granted.iter().map(|(pattern, access)| (pattern, *access));
        for (pattern, access) in all.chain(private.iter().map(|pattern| (pattern, TableAccess::None))) {
            digest.update(pattern.as_bytes());
            digest.update([0, access as u8]);
        }
        let digest = digest.finalize();
        let tag = format!("/*{:032x}*/", u128::from_be_bytes(std::array::from_fn(|index| digest[index])));
        Permissions { granted, private, tag }
    }

    /// The highest access that a grant gives to `table`, a name in lower case.
    pub fn granted(&self, table: &str) -> TableAccess {
        self.granted_by(table, "")
    }

    /// Like [`Permissions::granted`], but counts only the patterns that start with `prefix`.
    pub fn granted_by(&self, table: &str, prefix: &str) -> TableAccess {
        let matching =
            self.granted.iter().filter(|(pattern, _)| pattern.starts_with(prefix) && matches(pattern, table));
        matching.map(|(_, access)| *access).max().unwrap_or(TableAccess::None)
    }

    /// Whether `table`, a name in lower case, belongs to a module.
    pub fn is_private(&self, table: &str) -> bool {
        self.private.iter().any(|pattern| matches(pattern, table))
    }

    /// Whether no table may be written.
    pub fn is_read_only(&self) -> bool {
        self.granted.iter().all(|(_, access)| *access < TableAccess::Write)
    }

    /// The error for a write of a client that [may only read](Permissions::is_read_only).
    pub fn read_only() -> Error {
        Error::Forbidden { message: "permission denied: your SQL permissions are read-only".to_owned() }
    }

    /// The text under which a connection caches `sql`. SQLite calls the authorizer only when it compiles a statement,
    /// so clients with different permissions must not share one.
    pub fn tagged(&self, sql: &str) -> String {
        format!("{}{sql}", self.tag)
    }
}

fn matches(pattern: &str, table: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == table, |prefix| table.starts_with(prefix))
}

impl Body {
    /// The SQL, without the [`Seeded`] and the [`ClientWrite`] around it.
    pub fn sql(&self) -> &Body {
        match self {
            Body::Seeded(seeded) => seeded.body.sql(),
            Body::Client(write) => &write.body,
            body => body,
        }
    }

    /// Like [`Body::sql`], for replacing it.
    pub fn sql_mut(&mut self) -> &mut Body {
        match self {
            Body::Seeded(seeded) => seeded.body.sql_mut(),
            Body::Client(write) => &mut write.body,
            body => body,
        }
    }

    pub fn permissions(&self) -> Option<&Permissions> {
        self.client()?.permissions.as_ref()
    }

    pub fn key(&self) -> Option<&IdempotencyKey> {
        self.client()?.key.as_ref()
    }

    fn client(&self) -> Option<&ClientWrite> {
        match self {
            Body::Seeded(seeded) => seeded.body.client(),
            Body::Client(write) => Some(write),
            _ => None,
        }
    }

    /// The body as it is logged.
    pub fn without_permissions(self) -> Body {
        match self {
            Body::Seeded(seeded) => {
                Body::Seeded(Box::new(Seeded { body: seeded.body.without_permissions(), ..*seeded }))
            }
            Body::Client(write) if write.key.is_none() => write.body,
            Body::Client(write) => Body::Client(Box::new(ClientWrite { permissions: None, ..*write })),
            body => body,
        }
    }
}
