//! Calls that gather evidence for health reports and bug reports.

use std::time::Duration;

use bytes::Bytes;
use http::Method;
use serde_json::Value;

use super::{Client, TIMEOUT_DEFAULT};
use crate::{Error, MemberProbe};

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
