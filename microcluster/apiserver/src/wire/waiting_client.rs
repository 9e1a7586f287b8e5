//! Whether the client of a write still waits for the response. Once it has given up, it may send newer writes, which
//! another attempt of the old one would overwrite.

use std::time::Duration;

use futures_util::future::OptionFuture;
use microcluster::Disconnect;
use tokio::time::{Instant, sleep_until};

use super::api_error::{ApiError, Result};

/// In the extensions of a request that may write.
#[derive(Clone, Debug)]
pub(crate) struct WaitingClient {
    received_at: Instant,
    deadline: Option<Instant>,
    /// `None` for an in-process client, which drops its request instead of disconnecting.
    request: Option<Disconnect>,
}

impl WaitingClient {
    pub fn new(request: Option<Disconnect>) -> WaitingClient {
        WaitingClient { received_at: Instant::now(), deadline: None, request }
    }

    /// Applies the request's `timeout` parameter.
    pub fn with_timeout(&self, timeout: Option<Duration>) -> WaitingClient {
        WaitingClient { deadline: timeout.and_then(|timeout| self.received_at.checked_add(timeout)), ..self.clone() }
    }

    /// Fails if the client has given up.
    pub fn check(&self) -> Result<()> {
        let has_left = self.request.as_ref().is_some_and(Disconnect::is_disconnected);
        if has_left || self.deadline.is_some_and(|deadline| deadline <= Instant::now()) {
            Err(abandoned())
        } else {
            Ok(())
        }
    }

    /// Runs `work` until the client gives up.
    pub async fn limit<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let left = self.request.as_ref().map(Disconnect::disconnected);
        tokio::select! {
            biased;
            Some(()) = OptionFuture::from(left) => Err(abandoned()),
            Some(()) = OptionFuture::from(self.deadline.map(sleep_until)) => Err(abandoned()),
            done = work => done,
        }
    }
}

fn abandoned() -> ApiError {
    ApiError::timeout(
        "the request's timeout has expired, or its client has disconnected; it may still be applied, so check before \
         you retry",
    )
}
