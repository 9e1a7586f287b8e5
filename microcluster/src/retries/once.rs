//! Short writes that take effect exactly once, because their record is a part of their transaction.
//!
//! The daemon finds `Once` among a handler's arguments, also inside another extractor as a field or a type argument. It
//! recognises a field by its alignment, so outside a GET, any extractor that is aligned to 512 bytes counts as `Once`.

use std::any::type_name;
use std::fmt;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::{Arc, LazyLock, OnceLock};

use axum::extract::{FromRequestParts, Request};
use axum::response::{IntoResponse, Response};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http::StatusCode;
use http::request::Parts;
use microcluster_client::internal::key_headers::OUTCOME;
use microcluster_client::{Envelope, Outcome};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::key::{RecordedRequest, RequestKey};
use super::replay::{self, Provenance, StoredHead, StoredResponse};
use crate::api::route::Handler;
use crate::config::OperationLimits;
use crate::db::{Database, Fence, Transaction, TransactionBehavior};
use crate::error::{Error, Result};
use crate::membership::tables::request_records::{Certainty, NewRecord, Obstacle, RecordState, Reply};
use crate::retries::unknown_outcome;
use crate::state::State;
use crate::tasks::panic_message;

/// Rejects the writes that a repetition would make again.
static OTHER_WRITES: LazyLock<Fence> = LazyLock::new(|| {
    Fence::prohibition(
        "the handler writes outside its `Once`, so a repetition of the request would write again; move all writes into \
         the closure of `once.transaction`, or use `tracked()` instead",
    )
});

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
/// would change. If the request has a key, any other write of the handler fails. For other effects, use
/// [`Action::tracked`](crate::Action::tracked) instead.
///
/// Steps such as `wait_for_job` can follow the closure. If one fails with 500, the response has the outcome
/// `finished-without-body`, which tells the client that the transaction is committed. A task that the handler spawns is
/// not covered, and starts again for each repetition.
///
/// After a restore in place, a write whose record the file lacks is `undone` if the file is a backup of this cluster
/// since its last recovery, or the tables of `restore --undo`. With any other file, it is `possibly-undone`. Another
/// cluster's backup brings the records of its own `Once` writes, except those of its users.
#[doc(alias("idempotency", "exactly_once"))]
#[must_use]
pub struct Once {
    database: Database,
    request: KeyedWrite,
    /// In an array, because a packed struct cannot contain a type that has `repr(align)` itself or in a plain field.
    _marker: [Marker; 0],
}

/// Gives [`Once`] the alignment by which [`OnceEvidence::of`] finds it.
#[repr(align(512))]
struct Marker;

/// In the request's extensions. `None` without a key.
#[derive(Clone)]
struct KeyedWrite(Option<Arc<PendingRecord>>);

struct PendingRecord {
    request: RecordedRequest,
    /// Set once the key has a record. The second value says whether a restore has undone the write.
    outcome: OnceLock<(Provenance, Option<Certainty>)>,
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
    /// result exceeds 64 KiB as JSON. After a restore, 409 if it has undone the earlier request's write, and 500 if it
    /// may have; the client then gets this error whatever the handler returns.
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
        let (Once { database, request, .. }, behavior) = (self, TransactionBehavior::Immediate);
        Box::pin(async move {
            let Some(pending) = request.0 else {
                return database.transaction_with_behavior(behavior, closure).await;
            };
            let shared = Arc::clone(&pending);
            let body = move |tx: &Transaction<'_>| record(tx, &shared.request.record, &closure);
            match Fence::exempt(database.transaction_with_behavior(behavior, body)).await? {
                Recorded::New(provenance, result) => {
                    pending.outcome.get_or_init(|| (provenance, None));
                    result
                }
                Recorded::Rejected(obstacle) => pending.replay(*obstacle).await,
            }
        })
    }
}

impl PendingRecord {
    async fn replay(&self, obstacle: Obstacle) -> Result<Vec<u8>> {
        let earlier = self.request.earlier(obstacle).await?;
        let undone = if let RecordState::Undone(certainty) = earlier.state { Some(certainty) } else { None };
        self.outcome.get_or_init(|| (Provenance::of_replay(&earlier), undone));
        let StoredResponse { status, head, body } = StoredResponse::of(earlier)?;
        if status.is_success() {
            Ok(body)
        } else {
            Err(Error::new(status, head.error.unwrap_or_else(|| status.to_string())))
        }
    }
}

/// What shows that [`Once`] is among a handler's extractors. Released applications rely on each of the two signs.
///
/// A trait for tuples of extractors would not find it inside other types, and its bound would break the callers that
/// are generic over axum's `Handler`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnceEvidence {
    None,
    /// A type is aligned at least like each of its fields, so this finds it in an application's own extractor. An
    /// unrelated extractor can have that alignment too.
    Alignment,
    /// It is an extractor, or the type argument of one, which may keep it on the heap.
    TypeName,
}

impl OnceEvidence {
    /// `T` is the tuple of the handler's extractors.
    pub fn of<H: axum::handler::Handler<T, State>, T>(_handler: &H) -> OnceEvidence {
        if type_name::<T>().contains(type_name::<Once>()) {
            OnceEvidence::TypeName
        } else if align_of::<T>() >= align_of::<Once>() {
            OnceEvidence::Alignment
        } else {
            OnceEvidence::None
        }
    }
}

pub(super) async fn run(handler: Handler, mut request: Request, state: State) -> Result<Response> {
    let recorded = RequestKey::take(&mut request)?.recorded(&mut request).await?;
    let pending = recorded.map(|request| Arc::new(PendingRecord { request, outcome: OnceLock::new() }));
    request.extensions_mut().insert(KeyedWrite(pending.clone()));
    let Some(pending) = pending else { return Ok(handler(request, state).await) };
    let RecordedRequest { key, context, .. } = &pending.request;
    let returned = AssertUnwindSafe(OTHER_WRITES.clone().scope(handler(request, state))).catch_unwind().await;
    let outcome = pending.outcome.get();
    let mut response = match returned {
        Ok(response) => response,
        Err(panic) if outcome.is_none() => resume_unwind(panic),
        Err(panic) => Error::hidden(format!("the handler panicked: {}", panic_message(&*panic))).into_response(),
    };
    let is_stopped = |status| context.revocation.as_ref().is_some_and(|access| access.interruption(status).is_some());
    Ok(match (outcome, response.status()) {
        (Some((provenance, Some(certainty))), _) => {
            provenance.mark(replay::undone(&format!("operation {}", provenance.id), *certainty).into_response())
        }
        // The transaction is committed, but the caller has lost its access since. A 400 or a 401 would hide the commit.
        (Some(_), status) if !status.is_success() && is_stopped(status) => {
            unknown_outcome::instead_of(response, key.route.errors.is_some()).await
        }
        (Some((provenance, None)), status) if is_final(status) => provenance.mark(response),
        // Keep a temporary error unmarked, so that the client repeats the request.
        (_, status) if matches!(status.as_u16(), 408 | 429 | 502..=504) => response,
        // No client repeats this error, so it has to say that the transaction is committed.
        (Some((provenance, None)), _) => {
            response.headers_mut().insert(OUTCOME, Outcome::FinishedWithoutBody.into());
            provenance.mark(response)
        }
        (None, _) => response,
    })
}

/// What the transaction of a request with a key has done.
enum Recorded {
    /// It has run the closure, and stored this result.
    New(Provenance, Result<Vec<u8>>),
    Rejected(Box<Obstacle>),
}

fn record(tx: &Transaction<'_>, new: &NewRecord, closure: &Closure) -> Result<Recorded> {
    let vacancy = match new.admit(tx)? {
        Ok(vacancy) => vacancy,
        Err(obstacle) => return Ok(Recorded::Rejected(obstacle)),
    };
    let savepoint = tx.savepoint()?;
    let result = match closure(tx) {
        Ok(json) => savepoint.commit().map(|()| Ok(json))?,
        // Record a final error too. Otherwise a delayed attempt could succeed after the client has seen the error.
        Err(error) if is_final(error.status()) && savepoint.rollback().is_ok() => Err(error),
        Err(error) => return Err(error),
    };
    let provenance = Provenance { id: vacancy.id, member: vacancy.member.clone(), is_replayed: false };
    new.insert(tx, vacancy, Some(&reply(&result)?))?;
    Ok(Recorded::New(provenance, result))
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
        let request = parts.extensions.remove().ok_or_else(misplaced)?;
        Ok(Once { request, database: state.database()?, _marker: [] })
    }
}

impl fmt::Debug for Once {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Once").field("has_key", &self.request.0.is_some()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An application's extractor whose name starts like that of the SDK's.
    struct OnceADay;

    impl FromRequestParts<State> for OnceADay {
        type Rejection = Error;

        async fn from_request_parts(_: &mut Parts, _: &State) -> Result<OnceADay> {
            Ok(OnceADay)
        }
    }

    #[test]
    fn the_extractor_is_found_wherever_a_handler_has_it() {
        assert_eq!(OnceEvidence::of(&async |_: Once| ()), OnceEvidence::TypeName);
        assert_eq!(OnceEvidence::of(&async |_: State, _: Result<Once>, _: Request| ()), OnceEvidence::TypeName);
        assert_eq!(OnceEvidence::of(&async |_: (State, Once), _: String| ()), OnceEvidence::TypeName);
        assert_eq!(OnceEvidence::of(&async |_: OnceADay, _: State, _: Request| ()), OnceEvidence::None);
        assert_eq!(OnceEvidence::of(&async || ()), OnceEvidence::None);
    }

    #[test]
    fn the_extractor_fits_in_a_packed_struct() {
        #[repr(C, packed)]
        struct Packed(Once);
        assert_eq!(size_of::<Packed>(), size_of::<Once>());
    }
}
