//! How often `object_store` retries a request, and which failures it retries.

use std::time::Duration;

use object_store::client::{HttpError, HttpErrorKind};
use object_store::{BackoffConfig, RetryConfig};

use super::error::S3Error;

/// How long a request is retried after transient errors.
pub(super) const RETRY_TRANSIENT: RetryConfig =
    RetryConfig { backoff: BACKOFF, max_retries: usize::MAX, retry_timeout: Duration::from_mins(2) };
const BACKOFF: BackoffConfig =
    BackoffConfig { init_backoff: Duration::from_millis(100), max_backoff: Duration::from_secs(5), base: 3.0 };
/// For callers that report failures and have a retry loop of their own.
pub(super) const FAIL_FAST: RetryConfig =
    RetryConfig { backoff: BACKOFF, max_retries: 2, retry_timeout: Duration::from_secs(5) };
/// The library retries every error of the kind `Request`. All requests of this client are safe to repeat.
pub(super) fn http_error(is_retried: bool, error: S3Error) -> HttpError {
    HttpError::new(if is_retried { HttpErrorKind::Request } else { HttpErrorKind::Unknown }, error)
}
