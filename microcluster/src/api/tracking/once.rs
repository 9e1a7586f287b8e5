//! Short writes that take effect exactly once, because their record is a part of their transaction.

use std::any::type_name;
use std::fmt;
use std::sync::{Arc, OnceLock};

use axum::extract::{FromRequestParts, Request};
use axum::response::Response;
use futures_util::future::BoxFuture;
use http::StatusCode;
use http::request::Parts;
use microcluster_client::Envelope;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::key::RequestKey;
use super::replay::{self, StoredHead, StoredResponse};
use crate::api::route::Handler;
use crate::cluster::request_records::{NewRecord, Reply};
use crate::config::OperationLimits;
use crate::db::{Database, Transaction, TransactionBehavior};
use crate::error::{Error, Result};
use crate::state::State;

/// An extractor for a transaction that takes effect exactly once, however often a client repeats the request with the
/// same `Idempotency-Key`. The key and the result are stored in that transaction, without another commit.
///
/// ```
/// use microcluster::{Json, Once, Result};
///
/// async fn order_add(once: Once, Json(item): Json<String>) -> Result<Json<i64>> {
///     let id = once.transaction(move |tx| {
///         tx.execute("INSERT INTO orders (item) VALUES (?1)", [&item])?;
///         Ok(tx.last_insert_rowid())
///     });
///     Ok(Json(id.await?))
/// }
/// ```
///
/// **The rest of the handler runs for each repetition.** So put all writes into the closure, and all checks that they
/// would change. For other effects, use [`Action::tracked`](crate::Action::tracked) instead.
#[doc(alias("idempotency", "exactly_once"))]
#[must_use]
pub struct Once {
    database: Database,
    request: KeyedWrite,
}

/// In the request's extensions. `None` without a key.
#[derive(Clone)]
struct KeyedWrite(Option<Arc<PendingRecord>>);

struct PendingRecord {
    record: NewRecord,
    /// The operation's ID, and whether an earlier request has run it.
    outcome: OnceLock<(u64, bool)>,
}

/// Returns its result in an envelope.
type Closure = Box<dyn Fn(&Transaction<'_>) -> Result<Vec<u8>> + Send + Sync>;

impl Once {
    /// Uses this handle instead of [`State::database`], for example one with the
    /// [caller's SQL permissions](crate::Caller::database).
    pub fn with_database(self, database: Database) -> Once {
        Once { database, ..self }
    }

    /// Runs `body` like [`Database::try_transaction`], or returns the result of an earlier request with the same key.
    /// Without a key, nothing is stored.
    ///
    /// # Errors
    /// The closure's error, which rolls back its writes. One with a 4xx status other than 408 and 429 is stored like a
    /// result. Also 422 if the key belongs to another request, 429 if the caller has too many records, and 500 if the
    /// result exceeds 64 KiB as JSON.
    pub async fn transaction<T, F>(self, body: F) -> Result<T>
    where
        T: Serialize + DeserializeOwned + Send + 'static,
        F: Fn(&Transaction<'_>) -> Result<T> + Send + Sync + 'static,
    {
        let closure = move |tx: &Transaction<'_>| {
            let json = serde_json::to_vec(&Envelope::success(body(tx)?))?;
            // A result that cannot be read back must fail before the commit.
            result_in::<T>(&json).map(|_| json)
        };
        result_in(&self.run(Box::new(closure)).await?)
    }

    fn run(self, closure: Closure) -> BoxFuture<'static, Result<Vec<u8>>> {
        Box::pin(async move {
            let (database, behavior) = (self.database, TransactionBehavior::Immediate);
            let Some(pending) = self.request.0 else {
                return database.transaction_with_behavior(behavior, closure).await;
            };
            let shared = Arc::clone(&pending);
            let recorded = database.transaction_with_behavior(behavior, move |tx| record(tx, &shared.record, &closure));
            let (outcome, result) = recorded.await?;
            pending.outcome.get_or_init(|| outcome);
            result
        })
    }
}

/// Whether [`Once`] is among a handler's extractors `T`.
pub(crate) fn takes_once<H: axum::handler::Handler<T, State>, T>(_handler: &H) -> bool {
    type_name::<T>().contains(type_name::<Once>())
}

pub(super) async fn run(handler: Handler, mut request: Request, state: State) -> Result<Response> {
    let record = RequestKey::take(&mut request)?.new_record(&mut request).await?;
    let pending = record.map(|record| Arc::new(PendingRecord { record, outcome: OnceLock::new() }));
    request.extensions_mut().insert(KeyedWrite(pending.clone()));
    let response = handler(request, state).await;
    // If a step after the transaction has failed for now, the client should repeat the request.
    Ok(match pending.and_then(|pending| pending.outcome.get().copied()).filter(|_| is_final(response.status())) {
        Some((id, is_replayed)) => replay::marked(response, id, is_replayed),
        None => response,
    })
}

/// The value for [`PendingRecord::outcome`], and the closure's result.
type Recorded = ((u64, bool), Result<Vec<u8>>);

fn record(tx: &Transaction<'_>, new: &NewRecord, closure: &Closure) -> Result<Recorded> {
    let vacancy = match new.admit(tx)? {
        Ok(vacancy) => vacancy,
        Err(obstacle) => {
            let earlier = replay::earlier(*obstacle, new, false)?;
            let (id, StoredResponse { status, head, body }) = (earlier.record.id, StoredResponse::of(earlier)?);
            let error = || Error::new(status, head.error.unwrap_or_else(|| status.to_string()));
            return Ok(((id, true), if status.is_success() { Ok(body) } else { Err(error()) }));
        }
    };
    let (id, savepoint) = (vacancy.id, tx.savepoint()?);
    let result = match closure(tx) {
        Ok(json) => savepoint.commit().map(|()| Ok(json))?,
        // Without a record, a delayed attempt could succeed after the client has seen this rejection.
        Err(error) if is_final(error.status()) && savepoint.rollback().is_ok() => Err(error),
        Err(error) => return Err(error),
    };
    new.insert(tx, vacancy, Some(&reply(&result)?))?;
    Ok(((id, false), result))
}

fn reply(result: &Result<Vec<u8>>) -> Result<Reply> {
    let (status, error, body) = match result {
        Ok(json) => (StatusCode::OK, None, json.clone()),
        Err(error) => {
            let envelope = Envelope::error(error.status().as_u16(), error.to_string());
            (error.status(), Some(error.to_string()), serde_json::to_vec(&envelope)?)
        }
    };
    let headers = vec![("content-type".to_owned(), "application/json".to_owned())];
    let reply = StoredResponse { status, head: StoredHead { headers, error }, body }.into_reply();
    if reply.content.is_none() && result.is_ok() {
        return Err(Error::internal(format!(
            "nothing was changed, because the transaction's result exceeds the {} bytes that are stored for a key; \
             return less, such as an ID",
            OperationLimits::RESPONSE_BYTES_MAX
        )));
    }
    Ok(reply)
}

fn result_in<T: DeserializeOwned>(envelope: &[u8]) -> Result<T> {
    #[derive(Deserialize)]
    struct Success<T> {
        metadata: T,
    }
    let unreadable = |cause| Error::internal("the result of a transaction cannot be read from JSON").caused_by(cause);
    Ok(serde_json::from_slice::<Success<T>>(envelope).map_err(unreadable)?.metadata)
}

fn is_final(status: StatusCode) -> bool {
    !status.is_server_error() && !matches!(status, StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS)
}

impl FromRequestParts<State> for Once {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, state: &State) -> Result<Once> {
        let misplaced = || Error::internal("`Once` must be an argument of an endpoint's handler, and appear only once");
        Ok(Once { request: parts.extensions.remove().ok_or_else(misplaced)?, database: state.database()? })
    }
}

impl fmt::Debug for Once {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Once").field("has_key", &self.request.0.is_some()).finish_non_exhaustive()
    }
}
