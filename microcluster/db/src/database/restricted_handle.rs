//! Handles that run a client's SQL with its [`Permissions`].

use std::sync::Arc;

use super::{Consistency, Database};
use crate::entry::{Error, Permissions, QueryResult, Statement};
use crate::state::reads::local_queries;
use crate::state::{Read, Reader};
use crate::support::internal_handle::Internal;

impl Database {
    /// Returns a handle for the daemon's own reads.
    pub(crate) fn unrestricted(&self) -> Database {
        let mut database = self.clone();
        database.caller.permissions = None;
        database
    }

    /// Whether the handle may only read. Its SQL never goes to the leader, where it would delay writes.
    pub(super) fn is_read_only(&self) -> bool {
        self.caller.permissions.as_deref().is_some_and(Permissions::is_read_only)
    }

    pub(super) fn check_may_write(&self) -> Result<(), Error> {
        if self.is_read_only() { Err(Permissions::read_only()) } else { Ok(()) }
    }

    /// Runs a text on the local replica if it only reads, as [`local_queries::read`] does for an unrestricted
    /// handle.
    pub(super) async fn read_restricted(&self, text: &Arc<Statement>) -> Result<Read, Error> {
        let (permissions, own, is_read_only) = (self.caller.permissions.clone(), Arc::clone(text), self.is_read_only());
        let read = move |reader: &Reader| {
            reader.restricted(permissions.as_ref(), &own.sql, |sql| {
                match local_queries::read_on(reader, sql, &own.parameters)? {
                    Read::Writes if is_read_only => Err(Permissions::read_only()),
                    read => Ok(read),
                }
            })
        };
        self.read_sql(&text.sql, move |readers, work_unit| readers.with_work_unit(work_unit, &read)).await
    }

    /// Runs the `parts` of a read-only client on one snapshot of the local replica.
    pub(super) async fn read_parts(&self, parts: Vec<Statement>) -> Result<Vec<QueryResult>, Error> {
        self.reach(Consistency::Linearizable).await?;
        let permissions = self.caller.permissions.clone();
        let first = parts.first().map(|part| part.sql.clone()).unwrap_or_default();
        self.read_sql(&first, move |readers, work_unit| {
            readers.with_work_unit(work_unit, |reader| {
                reader.in_transaction(|_| reader.read_parts(permissions.as_ref(), &parts))
            })
        })
        .await
    }
}

/// Limits a handle to a user's permissions.
impl Internal<Database> {
    /// Returns a handle whose SQL is limited to `permissions`. All members must know SQL permissions.
    pub fn restricted(&self, permissions: Permissions) -> Database {
        let mut database = self.0.clone();
        database.caller.permissions = Some(Arc::new(permissions.protect(self.inner.journals.iter())));
        database
    }

    /// The permissions of a restricted handle.
    pub fn permissions(&self) -> Option<&Permissions> {
        self.caller.permissions.as_deref()
    }
}
