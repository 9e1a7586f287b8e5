//! What a client's write carries besides its SQL: the client's permissions and its idempotency key.

use serde::{Deserialize, Serialize};

use super::permissions::Permissions;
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
