//! Calls that read and set a daemon's log levels.

use http::Method;

use super::Client;
use crate::{Error, LogLevels};

/// The route of the levels.
const LOG: &str = "/core/1.0/daemon/log";

impl Client {
    /// Returns the daemon's log levels.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn log_levels(&self) -> Result<LogLevels, Error> {
        self.query(Method::GET, LOG, ()).await
    }

    /// Sets the daemon's log levels until it restarts, and returns them.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn set_log_levels(&self, levels: &LogLevels) -> Result<LogLevels, Error> {
        self.query(Method::PUT, LOG, levels).await
    }
}
