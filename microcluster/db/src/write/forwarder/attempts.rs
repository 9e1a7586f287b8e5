//! The loop of every write, plain or in a transaction: collects its preconditions, makes an attempt, and decides what
//! follows if the write has not run.

use super::{BUSY, Forwarder};
use crate::entry::{Error, Precondition};
use crate::state::Level;
use crate::write::WriteContext;
use crate::write::authorization::Authorization;
use crate::write::durations::RETRY_DELAY;
use crate::write::task_scope::revoked;

/// What has become of one attempt. After an error, there is no further one.
pub(in crate::write) enum Attempted<W, T> {
    Ran(T),
    /// The write has certainly not run, and comes back for the next attempt.
    Returned(W, Cause),
}

/// Why a write has not run.
pub(in crate::write) enum Cause {
    /// Later writes have overtaken it, or it was logged in another term than that of its first run.
    Displaced,
    /// The precondition at this position was false. Only for 0.2.0: without a position, and then it was no fence.
    Unmet(Option<usize>),
}

impl Forwarder {
    /// The caller with the fence that applies to the current task's next write, if any does.
    pub(in crate::write) fn fenced(&self, caller: &WriteContext) -> Option<Box<WriteContext>> {
        let fence = caller.fence.clone().or_else(|| caller.task_fence())?;
        let fence = if self.shared.has_version(Level::EXACT_GUARDS) { fence } else { fence.logged() };
        Some(Box::new(WriteContext { fence: Some(fence), ..caller.clone() }))
    }

    /// Attempts `write` until it has run, its fence is closed, or its caller has lost its access.
    pub(in crate::write) async fn until_run<W, T, F: Future<Output = Result<Attempted<W, T>, Error>>>(
        &self,
        caller: &WriteContext,
        mut write: W,
        attempt: impl Fn(W, Vec<Precondition>) -> F,
    ) -> Result<T, Error> {
        self.await_time(caller).await?;
        let (authorization, mut reauthorized_at) = (Authorization::current(), None);
        let fence = caller.fence.as_ref().filter(|fence| !fence.is_logged());
        loop {
            if self.cancelled.is_cancelled() {
                return Err(Error::ShuttingDown);
            }
            self.await_migrations(caller).await?;
            self.check_write(authorization.as_deref(), caller.scope).await?;
            caller.check_access()?;
            let premises =
                authorization.as_ref().map(|it| it.begin_write(self.serial(), caller.scope).ok_or_else(revoked));
            let premises = premises.transpose()?.unwrap_or_default();
            self.learn(&premises);
            let queries = premises.into_iter().chain(fence.map(|fence| fence.query()));
            let preconditions = Precondition::list(caller.needs_migrations(), queries);
            let last = preconditions.len().checked_sub(1);
            let attempted = attempt(write, preconditions).await;
            if let Some(authorization) = &authorization {
                match &attempted {
                    Ok(Attempted::Returned(..)) => authorization.end_write(caller.scope, Some(&BUSY)),
                    attempted => authorization.end_write(caller.scope, attempted.as_ref().err()),
                }
            }
            let cause;
            (write, cause) = match attempted? {
                Attempted::Ran(value) => return Ok(value),
                Attempted::Returned(write, cause) => (write, cause),
            };
            match (cause, fence, &authorization) {
                (Cause::Displaced, ..) => {}
                (Cause::Unmet(at), Some(fence), _) if at == last => return Err(fence.rejection()),
                (Cause::Unmet(_), _, Some(it)) => self.reauthorize(it, caller, &mut reauthorized_at).await?,
                // This member may have yet to apply the restore.
                (Cause::Unmet(_), _, None) => Box::pin(tokio::time::sleep(RETRY_DELAY)).await,
            }
        }
    }
}
