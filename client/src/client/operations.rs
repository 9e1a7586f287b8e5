//! The records of tracked requests.

use std::time::Duration;

use http::Method;

use super::Client;
use crate::{Error, OperationList, OperationRecord, path_segment};

impl Client {
    /// Lists up to `limit` operations, or only those with this idempotency key. Users other than admins see only their
    /// own.
    ///
    /// # Errors
    /// See [`Error`]; 400 unless `limit` is between 1 and 10,000.
    pub async fn operations(&self, key: Option<&str>, limit: u32) -> Result<OperationList, Error> {
        let key = key.map(|key| format!("&key={}", path_segment(key))).unwrap_or_default();
        self.query(Method::GET, &format!("/core/1.0/operations?limit={limit}{key}"), ()).await
    }

    /// Marks a running operation as interrupted, which frees its lock. Its handler can no longer write to the database,
    /// but is not stopped.
    ///
    /// # Errors
    /// See [`Error`]; 404 if there is no such operation, 409 if it has finished.
    pub async fn abandon_operation(&self, id: u64) -> Result<OperationRecord, Error> {
        self.query(Method::POST, &format!("/core/1.0/operations/{id}/abandon"), ()).await
    }

    /// Deletes the records of a caller's requests that finished at least `older_than` ago, and returns their number.
    /// Their keys then run again. `owner` is `user NAME`, `members`, `anonymous` or `client DIGEST`. The default
    /// timeout is [`TIMEOUT_INIT`](crate::TIMEOUT_INIT).
    ///
    /// # Errors
    /// See [`Error`]; 404 if that caller has no records.
    pub async fn delete_operations(&self, owner: &str, older_than: Duration) -> Result<u64, Error> {
        let (owner, seconds) = (path_segment(owner), older_than.as_secs() + u64::from(older_than.subsec_nanos() > 0));
        let path = format!("/core/1.0/operations?owner={owner}&older_than_seconds={seconds}");
        self.with_hook_timeout().query(Method::DELETE, &path, ()).await
    }
}
