//! Handles that run a client's SQL with its [`Permissions`], and writes with an idempotency key.

use std::sync::Arc;

use sha2::{Digest, Sha256};

use super::{Consistency, Database};
use crate::db::entry::{Body, ClientWrite, Error, IdempotencyKey, Permissions, QueryResult, Statement, Value};
use crate::db::state::{NumberedWrite, Read, Reader, query};

/// An idempotency key as a client has sent it.
pub(crate) struct SentKey<'a> {
    /// Identifies the user. Keys of different owners are unrelated.
    pub owner: &'a str,
    pub name: &'a str,
    pub number: Option<u64>,
}

impl Database {
    /// Returns a handle whose SQL is limited to `permissions`. All members must know SQL permissions.
    pub(crate) fn restricted(&self, permissions: Permissions) -> Database {
        let mut database = self.clone();
        database.caller.permissions = Some(Arc::new(permissions));
        database
    }

    /// Returns a handle for the daemon's own reads.
    pub(crate) fn unrestricted(&self) -> Database {
        let mut database = self.clone();
        database.caller.permissions = None;
        database
    }

    pub(crate) fn is_restricted(&self) -> bool {
        self.caller.permissions.is_some()
    }

    /// Whether the handle may only read. Its SQL never goes to the leader, where it would delay writes.
    pub(crate) fn is_read_only(&self) -> bool {
        self.caller.permissions.as_ref().is_some_and(|permissions| permissions.is_read_only())
    }

    pub(super) fn check_may_write(&self) -> Result<(), Error> {
        if self.is_read_only() { Err(Permissions::read_only()) } else { Ok(()) }
    }

    /// Submits `body` with the handle's permissions and with `key`.
    pub(super) async fn submit_for_client(
        &self,
        body: Body,
        key: Option<IdempotencyKey>,
    ) -> Result<(u64, Vec<QueryResult>), Error> {
        self.check_may_write()?;
        let write = ClientWrite { permissions: self.caller.permissions.as_deref().cloned(), key, body };
        self.inner.forwarder.submit(&self.caller, Body::Client(Box::new(write))).await
    }

    /// Applies `body` unless its owner has sent `key` before. All members must know SQL permissions.
    pub(super) async fn submit_keyed(&self, key: &SentKey<'_>, body: Body) -> Result<Vec<QueryResult>, Error> {
        let shared = key.number.map(|number| NumberedWrite::new(key.name, number, &body)).transpose()?;
        let name = postcard::to_stdvec(&(key.owner, key.name, key.number.is_some())).map_err(Error::other)?;
        let statements = postcard::to_stdvec(&body).map_err(Error::other)?;
        let key = IdempotencyKey {
            name: digest(&name),
            number: key.number.map(u64::cast_signed),
            statements: i64::from_be_bytes(digest(&statements)),
            // Only admins could send keys before, and a restricted client must not get their results.
            shared_id: shared.filter(|_| !self.is_restricted()).map(NumberedWrite::id),
        };
        Ok(self.submit_for_client(body, Some(key)).await?.1)
    }

    /// Runs `sql` on the local replica if it only reads, as [`query::read`] does for an unrestricted handle.
    pub(super) async fn read_restricted(&self, sql: &str, parameters: Vec<Value>) -> Result<Read, Error> {
        let (permissions, text, is_read_only) = (self.caller.permissions.clone(), sql.to_owned(), self.is_read_only());
        let read = move |reader: &Reader| {
            reader.restricted(permissions.as_ref(), &text, |sql| match query::read_on(reader, sql, &parameters)? {
                Read::Writes if is_read_only => Err(Permissions::read_only()),
                read => Ok(read),
            })
        };
        self.read_sql(sql, move |readers, operation| readers.with_operation(operation, &read)).await
    }

    /// Runs the `parts` of a read-only client on one snapshot of the local replica.
    pub(super) async fn read_parts(&self, parts: Vec<Statement>) -> Result<Vec<QueryResult>, Error> {
        self.reach(Consistency::Linearizable).await?;
        let permissions = self.caller.permissions.clone();
        let first = parts.first().map(|part| part.sql.clone()).unwrap_or_default();
        self.read_sql(&first, move |readers, operation| {
            readers.with_operation(operation, |reader| {
                reader.in_transaction(|_| reader.read_parts(permissions.as_ref(), &parts))
            })
        })
        .await
    }
}

/// The first `N` bytes of the SHA-256.
fn digest<const N: usize>(bytes: &[u8]) -> [u8; N] {
    let digest = Sha256::digest(bytes);
    std::array::from_fn(|index| digest[index])
}
