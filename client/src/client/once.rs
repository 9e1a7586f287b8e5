//! A request that is repeated until its outcome is known, and runs at most once.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Method};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout};

use super::query::json_body;
use super::{Call, Client};
use crate::key_headers::{KEY, OPERATION, REJECTION_BY_OLD_DAEMON, REQUIRE_KEY, random_key};
use crate::{Backoff, Error};

const DEADLINE_DEFAULT: Duration = Duration::from_secs(300);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));
/// A 429 that asks for a longer pause is returned to the caller.
const THROTTLING_MAX: Duration = Duration::from_secs(10);

/// One request with an idempotency key: see [`Client::once`].
#[derive(Debug)]
#[must_use]
pub struct OnceRequest {
    client: Client,
    key: Option<String>,
    deadline: Duration,
}

/// # Retrying safely
impl Client {
    /// Prepares one request to a route that is tracked, or whose handler uses the extractor `Once`. It is repeated
    /// after timeouts, outages and unknown outcomes, on the next member if the client has [several](Client::any). Its
    /// handler still takes effect at most once. Other routes, and daemons before 0.1.16, reject it without running it.
    ///
    /// ```no_run
    /// # async fn example(client: microcluster_client::Client) -> Result<(), microcluster_client::Error> {
    /// let id: i64 = client.once().query(http::Method::POST, "/1.0/disks", "sdb").await?;
    /// # Ok(())
    /// # }
    /// ```
    #[doc(alias("idempotency", "retry"))]
    pub fn once(&self) -> OnceRequest {
        let key = self.headers.get(KEY).map(|key| String::from_utf8_lossy(key.as_bytes()).into_owned());
        OnceRequest { client: self.clone(), key, deadline: DEADLINE_DEFAULT }
    }
}

impl OnceRequest {
    /// Sets the key: up to 255 visible ASCII characters. By default it is random. Choose one if a later call, or
    /// another process, must be able to repeat this request.
    pub fn key(self, key: impl Into<String>) -> Self {
        OnceRequest { key: Some(key.into()), ..self }
    }

    /// Limits the time of all attempts together. Default: 5 minutes. The client's timeout applies to each attempt.
    /// Stay below the time for which the daemon keeps records, by default a day.
    pub fn deadline(self, deadline: Duration) -> Self {
        OnceRequest { deadline, ..self }
    }

    /// Sends the request like [`Client::query`], and returns the result of its one execution.
    ///
    /// # Errors
    /// The handler's error; 500 if it was interrupted; 409 if its lock is taken; 422 if the key belongs to another
    /// request. If an attempt may have run and its outcome is still [unknown](Error::outcome_unknown), 504 with the
    /// key.
    pub async fn query<T: DeserializeOwned>(
        self,
        method: Method,
        path: &str,
        body: impl Serialize,
    ) -> Result<T, Error> {
        let body = self.repeat(method, path, json_body(path, &body)?).await?;
        self.client.metadata(path, &body)
    }

    fn repeat<'a>(&'a self, method: Method, path: &'a str, body: Bytes) -> Call<'a, Bytes> {
        Box::pin(async move {
            let invalid = |reason: &str| Error::Request { path: path.into(), source: reason.into() };
            let key = self.key.clone().or_else(random_key).ok_or_else(|| invalid("cannot generate a random key"))?;
            let header = HeaderValue::try_from(&key).map_err(|_| invalid("the key has control characters"))?;
            let client =
                self.client.with_own_turn().header(KEY, header).header(REQUIRE_KEY, HeaderValue::from_static("1"));
            let (started_at, mut backoff, mut may_have_run) = (Instant::now(), BACKOFF, false);
            let left = || self.deadline.saturating_sub(started_at.elapsed());
            loop {
                let attempt = client.within_timeout(attempt(&client, method.clone(), path, body.clone()));
                let error = match timeout(left(), attempt).await {
                    Ok(Ok(outcome)) => {
                        self.client.adopt_turn(&client);
                        return outcome;
                    }
                    Ok(Err(error)) => error,
                    Err(_) => Error::Timeout { server: client.server().clone(), after: self.deadline },
                };
                may_have_run |= error.outcome_unknown();
                // An attempt without time for its response would turn a definite error into an unknown outcome.
                match pause(&error, &mut backoff).filter(|pause| *pause * 2 < left()) {
                    Some(pause) => tokio::time::sleep(pause).await,
                    None if may_have_run => return Err(unknown(&error, &key)),
                    None => return Err(error),
                }
                client.skip_member();
            }
        })
    }
}

/// The inner result is the request's outcome. An outer error concerns only this attempt.
async fn attempt(client: &Client, method: Method, path: &str, body: Bytes) -> Result<Result<Bytes, Error>, Error> {
    let response = client.send(method, path, body).await?;
    let is_outcome = response.headers().contains_key(OPERATION);
    match client.content(response).await {
        Err(error @ Error::Status { .. }) if is_outcome => Ok(Err(error)),
        Err(Error::Status { code: 400, message, .. }) if message == REJECTION_BY_OLD_DAEMON => {
            let message = "idempotency keys are not available until all members run version 0.1.16 or later".to_owned();
            Err(Error::Status { code: 503, message, retry_after: None })
        }
        content => content.map(Ok),
    }
}

/// The time until the next attempt. `None` if that would fail in the same way.
fn pause(error: &Error, backoff: &mut Backoff) -> Option<Duration> {
    match error {
        Error::Status { code: 429, retry_after, .. } => {
            Some(backoff.next_delay().max(retry_after.unwrap_or_default())).filter(|pause| *pause <= THROTTLING_MAX)
        }
        Error::Status { code: 408 | 502..=504, .. }
        | Error::Unreachable { .. }
        | Error::Interrupted { .. }
        | Error::Timeout { .. } => Some(backoff.next_delay()),
        _ => None,
    }
}

/// A rejection of the last attempt says nothing about an earlier one, which may even be on its way still.
fn unknown(last: &Error, key: &str) -> Error {
    let message = format!("the request may have run; repeat it with the key {key} for its outcome. Last error: {last}");
    Error::Status { code: 504, message, retry_after: None }
}
