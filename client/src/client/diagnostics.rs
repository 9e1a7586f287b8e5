//! Calls for diagnosis: health reports, bug reports, log levels and metrics.

use std::time::Duration;

use bytes::Bytes;
use http::Method;
use serde_json::Value;

use super::{Client, TIMEOUT_DEFAULT};
use crate::{Error, LogLevels, MemberProbe};

/// # Monitoring and diagnostics
impl Client {
    /// Returns the member's health record, with a test write and pings of its peers. Takes up to five seconds.
    ///
    /// # Errors
    /// See [`Error`]. A failed write or ping is part of the result.
    pub async fn probe(&self) -> Result<MemberProbe, Error> {
        self.query(Method::GET, "/core/1.0/daemon/probe", ()).await
    }

    /// Returns the member's Raft state, settings and latest events for a bug report. The format is not stable.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn debug_state(&self) -> Result<Value, Error> {
        self.query(Method::GET, "/core/1.0/daemon/debug", ()).await
    }

    /// Samples the daemon's CPU usage for 1 to 60 whole seconds, and returns folded stacks for a flame graph.
    ///
    /// # Errors
    /// See [`Error`]. A daemon without a profiler responds with 404.
    pub async fn cpu_profile(&self, duration: Duration) -> Result<String, Error> {
        let path = format!("/core/1.0/daemon/profile?seconds={}", duration.as_secs());
        let client = self.timeout(duration.saturating_add(TIMEOUT_DEFAULT));
        let text = client.within_timeout(client.answer(Method::GET, &path, Bytes::new())).await?;
        Ok(String::from_utf8_lossy(&text).into_owned())
    }
}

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
