//! Calls whose duration grows with the database. By default, they time out only without progress.

use std::time::Duration;

use bytes::Bytes;
use http::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::{Call, Client, RawResponse, TIMEOUT_INIT};
use crate::{Error, StepProgress};

/// How often a waiting call asks for the progress.
const INTERVAL: Duration = Duration::from_secs(30);

impl Client {
    /// Lists the running steps of snapshots, verifications, backups, restores and vacuums on all reachable members.
    /// Also works while the daemon is joining.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn progress(&self) -> Result<Vec<StepProgress>, Error> {
        self.query(Method::GET, "/core/1.0/database/progress", ()).await
    }

    pub(super) async fn long_post<T: DeserializeOwned>(&self, path: &str, body: impl Serialize) -> Result<T, Error> {
        self.unless_stalled(self.without_default_timeout().query(Method::POST, path, body)).await
    }

    pub(super) async fn long_get(&self, path: &str) -> Result<RawResponse, Error> {
        self.unless_stalled(self.without_default_timeout().query_raw(Method::GET, path, Bytes::new())).await
    }

    fn without_default_timeout(&self) -> Client {
        self.timeout(self.timeout.unwrap_or(Duration::MAX))
    }

    async fn unless_stalled<T>(&self, call: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        tokio::select! {
            biased;
            done = call => done,
            Err(error) = self.stalled(), if self.timeout.is_none() => Err(error),
        }
    }

    /// Fails once the cluster has shown no progress for [`TIMEOUT_INIT`].
    fn stalled(&self) -> Call<'_, ()> {
        Box::pin(async move {
            let (mut last, mut changed_at) = (0, Instant::now());
            while changed_at.elapsed() < TIMEOUT_INIT {
                tokio::time::sleep(INTERVAL).await;
                let count: u64 = self.progress().await.map_or(last, |all| all.iter().map(|step| step.done_bytes).sum());
                if count != last {
                    (last, changed_at) = (count, Instant::now());
                }
            }
            Err(Error::Timeout { server: self.server().clone(), after: TIMEOUT_INIT })
        })
    }
}
