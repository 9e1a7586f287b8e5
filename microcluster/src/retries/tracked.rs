//! A tracked request: one commit claims its key and its lock before the handler starts, and another stores the
//! response.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{HttpBody, to_bytes};
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use futures_util::FutureExt;
use microcluster_client::internal::key_headers::{KEY, LOCK_GROUP, RECOVERY, REQUIRE_KEY};
use microcluster_client::internal::{CallScope, Effect};
use microcluster_client::{OperationState, Outcome};

use super::executions::Execution;
use super::key::{RecordedRequest, RequestKey};
use super::locks::HeldLocks;
use super::replay::{self, Provenance, StoredResponse};
use crate::api::context::RequestContext;
use crate::api::disconnect::Disconnect;
use crate::api::route::Handler;
use crate::config::OperationLimits;
use crate::db::{self, TransactionBehavior};
use crate::error::{Error, Result};
use crate::membership::tables::request_records::{self, Ending, KeyRecord, NewRecord, Obstacle, Reply};
use crate::retries::unknown_outcome;
use crate::state::State;
use crate::tasks::panic_message;

/// How often a waiting repetition checks that its member still has a quorum.
const RECHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The shortest time between two of its reads, while other records change.
const READ_PAUSE: Duration = Duration::from_millis(20);

pub(super) async fn run(handler: Handler, mut request: Request, state: State) -> Result<Response> {
    let key = RequestKey::take(&mut request)?;
    let route = Arc::clone(&key.route);
    let Some(mut tracked) = key.recorded(&mut request).await? else {
        let _listed = state.components().running_handlers.enter(&route, &request);
        return Ok(handler(request, state.clone()).await);
    };
    let mut locks = HeldLocks::of_caller(&tracked.context, request.headers_mut());
    tracked.record.lock = route.tracking.lock().map(|lock| locks.claim(lock));
    let obstacle = if tracked.key.is_repetition {
        Obstacle::Known(tracked.key.find(&state).await?.ok_or_else(never_started)?)
    } else {
        let execution = state.components().executions.begin(state.stopping());
        match tracked.claim(&execution).await? {
            Ok(id) => {
                locks.pass_on(&tracked.context);
                return Ok(tracked.execute(id, execution, handler, request).await);
            }
            Err(obstacle) => *obstacle,
        }
    };
    drop(request);
    tracked.replay(obstacle).await
}

impl RecordedRequest {
    /// Inserts the record, which claims the key and the lock. After an error the handler never starts. If the record
    /// was committed despite the error, `executions` deletes it.
    async fn claim(&self, execution: &Execution<'_>) -> Result<Result<u64, Box<Obstacle>>> {
        let record = NewRecord { process: execution.process(), run: execution.run, ..self.record.clone() };
        let claim = move |tx: &db::Transaction<'_>| match record.admit(tx)? {
            Ok(vacancy) => {
                let id = vacancy.id;
                record.insert(tx, vacancy, None).map(|()| Ok(id))
            }
            Err(obstacle) => Ok(Err(obstacle)),
        };
        // The application's handle waits its turn for the write lock, and confirms the caller's access under it.
        let database = self.context.state.database()?;
        let claimed = CallScope::enter(None, database.transaction_with_behavior(TransactionBehavior::Immediate, claim));
        claimed.await.map_err(|error| match error {
            db::Error::OutcomeUnknown { .. } | db::Error::TooLong { .. } | db::Error::Cancelled { .. } => {
                Error::unavailable("the request has not started, because it cannot be recorded now; try again")
                    .retry_after(1)
                    .caused_by(error)
            }
            error => error.into(),
        })
    }

    async fn execute(&self, id: u64, mut execution: Execution<'_>, handler: Handler, mut request: Request) -> Response {
        let (state, route) = (&self.context.state, &self.key.route);
        let member = state.name().map(|name| name.to_string()).unwrap_or_default();
        // Remove these headers, because a handler that passes its request on would otherwise wait for its own record.
        for name in [KEY, REQUIRE_KEY, RECOVERY, LOCK_GROUP] {
            request.headers_mut().remove(name);
        }
        // The fence is applied twice: the state carries it to other tasks, and the scope covers database handles that
        // are older than the request.
        let fence = request_records::fence(id);
        let fenced = state.for_tracked_run(execution.run, fence.clone(), execution.cancellation.clone());
        if let Some(context) = request.extensions_mut().get_mut::<RequestContext>() {
            context.state = fenced.clone();
        }
        let _listed = state.components().running_handlers.enter(route, &request);
        execution.start();
        // A panic drops all that the handler held, so no half-changed value remains.
        let returned = AssertUnwindSafe(fence.scope(async { handler(request, fenced).await })).catch_unwind().await;
        let interrupted = |cause| replay::interrupted(id, &member, cause);
        let (mut response, ending) = match returned {
            Ok(response) => match self.context.revocation.as_ref().and_then(|it| it.interruption(response.status())) {
                Some(cause) => (interrupted(cause).into_response(), Ending::Interrupted(cause)),
                None => {
                    let (response, reply) = self.to_reply(self.with_safe_status(response).await).await;
                    (response, Ending::Responded(reply))
                }
            },
            Err(panic) => {
                let (panic, cause) = (panic_message(&*panic), "its handler panicked");
                tracing::error!(path = &*route.path, panic, "a handler panicked");
                (interrupted(cause).caused_by(panic.to_owned()).into_response(), Ending::Interrupted(cause))
            }
        };
        if execution.finish(state, ending).await.is_err() {
            response = interrupted("an admin abandoned it, or removed the member").into_response();
        }
        Provenance { id, member, is_replayed: false }.mark(response)
    }

    /// Turns a status that invites a repetition into a 504 if the request may have had an effect, before it is stored.
    async fn with_safe_status(&self, response: Response) -> Response {
        let status = response.status();
        match &self.context.calls {
            Some(calls) if calls.is_misreported_by(status) => {
                unknown_outcome::instead_of(response, self.key.route.errors.is_some()).await
            }
            _ => response,
        }
    }

    async fn to_reply(&self, response: Response) -> (Response, Reply) {
        let only_status = Reply { status: response.status().as_u16(), content: None };
        let limit = OperationLimits::RESPONSE_BYTES_MAX;
        if self.key.key.is_none() || response.body().size_hint().upper().is_none_or(|bytes| bytes > limit as u64) {
            return (response, only_status);
        }
        let (head, body) = response.into_parts();
        match to_bytes(body, limit).await {
            Ok(body) => {
                let reply = StoredResponse::new(&head, &body).into_reply();
                (Response::from_parts(head, body.into()), reply)
            }
            Err(cause) => {
                let message = format!("the request has finished with {}, but its response has failed", head.status);
                let error = Error::internal(message).caused_by(cause).with_outcome(Outcome::FinishedWithoutBody);
                (error.into_response(), only_status)
            }
        }
    }

    async fn replay(&self, obstacle: Obstacle) -> Result<Response> {
        let mut earlier = self.earlier(obstacle).await?;
        let (id, access) = (earlier.record.id, self.context.revocation()?);
        // From here on, no error may say that the request was not executed.
        let effect = Effect::begin_in(self.context.calls.clone());
        if earlier.record.state == OperationState::Running {
            let disconnect = Disconnect::of(&self.context);
            let ended = tokio::select! {
                ended = access.guard(self.ended(id)) => ended??,
                // Unlike a handler, a repetition delays no shutdown, and does not outlast its client.
                () = self.context.state.stopping().cancelled() => return StoredResponse::of(earlier)?.into_response(),
                () = disconnect.disconnected() => return StoredResponse::of(earlier)?.into_response(),
            };
            let Some(ended) = ended else {
                effect.withdraw();
                return Err(never_started());
            };
            earlier = ended;
        }
        // A layer may have moved this request out of the scope in which reads confirm its access.
        access.confirm().await?;
        let provenance = Provenance::of_replay(&earlier);
        Ok(provenance.mark(StoredResponse::of(earlier).and_then(StoredResponse::into_response).into_response()))
    }

    /// Waits until the record has an outcome. `None` if it is deleted instead.
    async fn ended(&self, id: u64) -> Result<Option<KeyRecord>> {
        let state = &self.context.state;
        let mut changes = state.node()?.system_db.watch_rows([request_records::TABLE]);
        loop {
            let Some(found) = self.key.find(state).await?.filter(|found| found.record.id == id) else {
                return Ok(None);
            };
            if found.record.state != OperationState::Running {
                return self.earlier(Obstacle::Known(found)).await.map(Some);
            }
            tokio::time::sleep(READ_PAUSE).await;
            tokio::time::timeout(RECHECK_INTERVAL, changes.changed()).await.unwrap_or(Ok(0))?;
        }
    }
}

fn never_started() -> Error {
    Error::unavailable("an earlier attempt with this key was withdrawn before it started; try again").retry_after(1)
}
