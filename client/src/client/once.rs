//! A request that is repeated until its outcome is known, and runs at most once.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Method};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout};

use super::operation_progress::OnProgress;
use super::query::json_body;
use super::{Call, Client, RawResponse};
use crate::key_headers::{EXECUTED_BY, KEY, REPLAYED, REQUIRE_KEY, random_key};
use crate::{Backoff, Error, OperationList, OperationRecord, Outcome, path_segment};

const DEADLINE_DEFAULT: Duration = Duration::from_mins(5);
/// The routes that run SQL. They keep a key for only ten minutes.
const SQL_PATHS: [&str; 2] = ["/core/internal/sql", "/core/control/sql"];
/// The longest deadline on those routes. It is half of a key's lifetime, so that a delayed attempt still finds its key.
const SQL_DEADLINE_MAX: Duration = Duration::from_mins(5);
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
    on_progress: Option<OnProgress>,
}

/// The final response to a [`OnceRequest`].
#[derive(Debug)]
#[non_exhaustive]
pub struct OnceResponse<T> {
    /// What the cluster knows about the request.
    pub outcome: Outcome,
    /// Whether an earlier attempt has run the request.
    pub is_replayed: bool,
    /// The member that has run it. `None` on a route without records.
    pub member: Option<String>,
    /// The handler's result, or the error that describes the outcome.
    pub result: Result<T, Error>,
}

/// # Retrying safely
impl Client {
    /// Prepares one request that is safe to repeat: to a route that is tracked or `idempotent()`, whose handler uses
    /// the extractor `Once`, or that runs SQL. It is repeated after timeouts, outages and unknown outcomes, on the next
    /// member if the client has [several](Client::any), but never after a final [`Outcome`]. Other routes reject it
    /// without running it.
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
        OnceRequest { client: self.clone(), key, deadline: DEADLINE_DEFAULT, on_progress: None }
    }
}

impl OnceRequest {
    /// Sets the key: up to 255 visible ASCII characters. By default it is random. Choose one if a later call, or
    /// another process, must be able to repeat this request.
    pub fn key(self, key: impl Into<String>) -> Self {
        OnceRequest { key: Some(key.into()), ..self }
    }

    /// Limits the time of all attempts together. Default: 5 minutes. The client's timeout applies to each attempt.
    /// Stay below the time for which the daemon keeps records, by default a day. On the SQL route, the deadline is at
    /// most 5 minutes, because its keys expire after 10.
    pub fn deadline(self, deadline: Duration) -> Self {
        OnceRequest { deadline, ..self }
    }

    /// Calls `show` about once a second while a tracked request is running. The record has the handler's
    /// [progress](OperationRecord::progress), and the ID for [`Client::cancel_operation`]. Progress does not extend the
    /// [deadline](OnceRequest::deadline).
    ///
    /// ```no_run
    /// # async fn example(client: microcluster_client::Client) -> Result<(), microcluster_client::Error> {
    /// let request = client.once().deadline(std::time::Duration::from_hours(1)).on_progress(|operation| {
    ///     if let Some(progress) = &operation.progress {
    ///         println!("{progress}");
    ///     }
    /// });
    /// request.query(http::Method::POST, "/1.0/disks/sdb/wipe", ()).await
    /// # }
    /// ```
    ///
    /// The client reads the record from the Core API. If it has no access to that, `show` is never called.
    pub fn on_progress(self, show: impl FnMut(&OperationRecord) + Send + Sync + 'static) -> Self {
        OnceRequest { on_progress: Some(OnProgress(Box::new(show))), ..self }
    }

    /// Sends the request like [`Client::query`], and returns the result of its one execution.
    ///
    /// # Errors
    /// The handler's error; 500 if it was interrupted; 409 if its lock is taken; 422 if the key belongs to another
    /// request. If an attempt may have run and its outcome is still [unknown](Error::outcome_unknown), 504 with the
    /// key. [`Error::outcome`] tells an interrupted or undone request from a handler's error with the same status.
    pub async fn query<T: DeserializeOwned>(
        self,
        method: Method,
        path: &str,
        body: impl Serialize,
    ) -> Result<T, Error> {
        self.response(method, path, body).await?.result
    }

    /// Like [`OnceRequest::query`], but separates the request's final outcome from the errors of single attempts.
    ///
    /// ```no_run
    /// # use microcluster_client::{Client, Error, Outcome};
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let response = client.once().response::<()>(http::Method::POST, "/1.0/disks", "sdb").await?;
    /// if response.outcome == Outcome::Interrupted {
    ///     eprintln!("check the disk on {:?}", response.member);
    /// }
    /// response.result
    /// # }
    /// ```
    ///
    /// # Errors
    /// Only those that are not recorded, so that a later call with the same key can get another result.
    pub async fn response<T: DeserializeOwned>(
        mut self,
        method: Method,
        path: &str,
        body: impl Serialize,
    ) -> Result<OnceResponse<T>, Error> {
        let OnceResponse { outcome, is_replayed, member, result } =
            self.send(method, path, json_body(path, &body)?).await?;
        let result = result.and_then(|body| self.client.metadata(path, &body));
        Ok(OnceResponse { outcome, is_replayed, member, result })
    }

    fn deadline_on(&self, path: &str) -> Duration {
        let is_sql = SQL_PATHS.contains(&path.split('?').next().unwrap_or_default());
        if is_sql { self.deadline.min(SQL_DEADLINE_MAX) } else { self.deadline }
    }

    fn send<'a>(&'a mut self, method: Method, path: &'a str, body: Bytes) -> Call<'a, OnceResponse<Bytes>> {
        Box::pin(async move {
            let invalid = |reason: &str| Error::Request { path: path.into(), source: reason.into() };
            let key = self.key.clone().or_else(random_key).ok_or_else(|| invalid("cannot generate a random key"))?;
            let header =
                HeaderValue::from_bytes(key.as_bytes()).map_err(|_| invalid("the key has control characters"))?;
            let client =
                self.client.with_own_cursor().header(KEY, header).header(REQUIRE_KEY, HeaderValue::from_static("1"));
            let on_progress = self.on_progress.take();
            let attempts = self.repeat(&client, &key, method, path, body);
            match on_progress {
                Some(on_progress) => client.with_progress(on_progress, attempts).await,
                None => attempts.await,
            }
        })
    }

    /// `client` sends `key`.
    async fn repeat(
        &self,
        client: &Client,
        key: &str,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<OnceResponse<Bytes>, Error> {
        let (started_at, mut backoff, mut may_have_run) = (Instant::now(), BACKOFF, false);
        let deadline = self.deadline_on(path);
        let left = || deadline.saturating_sub(started_at.elapsed());
        loop {
            let server = client.server().clone();
            let attempt = client.within_timeout(attempt(client, method.clone(), path, body.clone()));
            let error = match timeout(left(), attempt).await {
                Ok(Ok(response)) => {
                    self.client.adopt_cursor(client);
                    return Ok(response);
                }
                Ok(Err(error)) => error,
                Err(_) => Error::Timeout { server, after: deadline },
            };
            may_have_run |= error.outcome_unknown();
            // Stop if the next attempt would have too little time for its response, because its timeout would turn
            // a definite error into an unknown outcome.
            match pause(&error, &mut backoff).filter(|pause| *pause * 2 < left()) {
                Some(pause) => tokio::time::sleep(pause).await,
                None if may_have_run => return Err(unknown(&error, key)),
                None => return Err(error),
            }
        }
    }
}

/// An error concerns only this attempt.
async fn attempt(client: &Client, method: Method, path: &str, body: Bytes) -> Result<OnceResponse<Bytes>, Error> {
    // The client leaves a member that does not respond by itself.
    let response = client.send(method, path, body).await?;
    final_response(client, response).await.inspect_err(|_| client.skip_member())
}

async fn final_response(client: &Client, response: RawResponse) -> Result<OnceResponse<Bytes>, Error> {
    let headers = response.headers();
    let (outcome, is_replayed) = (Outcome::of(response.status(), headers), headers.contains_key(REPLAYED));
    let member = headers.get(EXECUTED_BY).and_then(|name| name.to_str().ok()).map(str::to_owned);
    let result = match client.content(response).await {
        Err(error @ Error::Status { .. }) if outcome.is_some() => Err(error),
        content => Ok(content?),
    };
    Ok(OnceResponse { outcome: outcome.unwrap_or(Outcome::Finished), is_replayed, member, result })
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

/// The error for a request that an earlier attempt may have run. A rejection of the last attempt proves nothing,
/// because the earlier one may still be on its way.
fn unknown(last: &Error, key: &str) -> Error {
    let message = format!("the request may have run; repeat it with the key {key} for its outcome. Last error: {last}");
    Error::status(504, message)
}

/// The records of tracked requests.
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

    /// Asks the handler of a running operation to stop, and does not wait for that. The handler keeps its lock and can
    /// still write, so that it can undo its work. Users other than admins can cancel only their own operations.
    ///
    /// # Errors
    /// See [`Error`]; 404 if there is no such operation, 409 if it is no longer running, 503 until all members have
    /// 0.3.0.
    pub async fn cancel_operation(&self, id: u64) -> Result<OperationRecord, Error> {
        self.query(Method::POST, &format!("/core/1.0/operations/{id}/cancel"), ()).await
    }

    /// Marks a running operation as interrupted, which frees its lock. Its handler can no longer write to the database.
    /// It is asked to stop, but may continue.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sql_is_not_repeated_until_its_key_can_expire() {
        let hour = Duration::from_hours(1);
        let request = Client::unix("unused").once().deadline(hour);
        for path in ["/core/internal/sql", "/core/internal/sql?target=n2", "/core/control/sql"] {
            assert!(request.deadline_on(path) < Duration::from_mins(10), "{path}");
        }
        assert_eq!(request.deadline_on("/1.0/sql"), hour);
    }
}
