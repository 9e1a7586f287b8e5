//! Stands in for a stream that has expired or was lost with its member.
//!
//! After an HTTP error, Python's driver would send the same baton forever. So the stream continues like a transaction
//! that has timed out: statements fail until the client rolls back.

use microcluster::db::TransactionControl;

use super::Stream;
use crate::error::{Code, Error};
use crate::request::Sql;

const LOST: &str = "the stream has lost its transaction and its pragmas, because it was idle for too long, its access \
                    was revoked, or its member stopped (send ROLLBACK to continue)";

impl Stream {
    /// Fails if the stream is lost, unless the statement is `ROLLBACK`.
    pub(super) fn check_lost(&self, sql: &Sql) -> Result<(), Error> {
        let control = || self.stored.text(sql).ok().and_then(TransactionControl::parse);
        match self.is_lost && control() != Some(TransactionControl::Rollback) {
            true => Err(Error::new(Code::TransactionClosed, LOST)),
            false => Ok(()),
        }
    }

    /// Like [`Stream::check_lost`], and returns whether the statement has made a lost stream usable again.
    pub(super) fn recovers(&mut self, sql: &Sql) -> Result<bool, Error> {
        self.check_lost(sql).map(|()| std::mem::take(&mut self.is_lost))
    }
}
