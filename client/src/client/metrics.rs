//! The call that scrapes a daemon's metrics.

use bytes::Bytes;
use http::Method;

use super::Client;
use crate::Error;

impl Client {
    /// Returns the metrics of the daemon and its application in the Prometheus text format.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn metrics(&self) -> Result<String, Error> {
        let text = self.within_timeout(self.answer(Method::GET, "/core/1.0/metrics", Bytes::new())).await?;
        Ok(String::from_utf8_lossy(&text).into_owned())
    }
}
