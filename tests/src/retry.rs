//! Retries requests as a correct client does, so that an election or a timeout on a busy machine fails no test.

use std::time::{Duration, Instant};

use microcluster_client::Error;

use crate::DEADLINE;

const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// Whether the daemon has rejected a request for now, without any effect. Every request may then be repeated.
pub(crate) fn is_rejected_for_now(error: &Error) -> bool {
    matches!(error.code(), Some(429 | 503))
}

/// Like [`is_rejected_for_now`], or the request has timed out and may have had its effect.
pub(crate) fn is_transient(error: &Error) -> bool {
    is_rejected_for_now(error) || matches!(error, Error::Status { code: 504, .. } | Error::Timeout { .. })
}

/// Repeats a request while it fails with an error that `may_retry` accepts, for up to [`DEADLINE`].
pub(crate) async fn retried<T, F: Future<Output = Result<T, Error>>>(
    may_retry: fn(&Error) -> bool,
    request: impl Fn() -> F,
) -> Result<T, Error> {
    let (started, mut backoff) = (Instant::now(), BACKOFF_MIN);
    loop {
        match request().await {
            Err(error) if may_retry(&error) && started.elapsed() < DEADLINE => tokio::time::sleep(backoff).await,
            result => return result,
        }
        backoff = BACKOFF_MAX.min(backoff * 2);
    }
}
