//! Confirms a request's [`Authorization`] on the local replica: after a read, and before a write is sent again.

use std::panic::resume_unwind;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::{Instant, timeout};

use super::Forwarder;
use crate::entry::{Error, Failure, Premise, Scope};
use crate::support::tasks;
use crate::write::WriteContext;
use crate::write::authorization::{Authorization, Denial, Requirement};
use crate::write::durations::RETRY_DELAY;
use crate::write::task_scope::{Requester, revoked};

/// A premise that takes longer is evaluated on a blocking thread.
pub(super) const INLINE_MAX: Duration = Duration::from_millis(1);
const LATE: Error = Error::Busy { detail: "the caller's access cannot be confirmed in time" };

/// A check of a request's access that needs a query.
pub type AccessCheck = BoxFuture<'static, Result<(), Error>>;

impl Forwarder {
    /// The check that the current task has to pass before it uses what it has just read. Usually there is none.
    pub fn check_read(self: &Arc<Self>, scope: Scope) -> Option<AccessCheck> {
        self.check_read_of(&Authorization::current()?, scope)
    }

    pub fn check_read_of(self: &Arc<Self>, authorization: &Arc<Authorization>, scope: Scope) -> Option<AccessCheck> {
        if authorization.is_current(self.serial(), scope, |premise| self.is_known(premise))
            && authorization.has_current_checks(self.shared.visible.load(Ordering::Acquire))
        {
            return None;
        }
        let (this, authorization) = (Arc::clone(self), Arc::clone(authorization));
        Some(Box::pin(async move { this.confirm(&authorization, scope).await }))
    }

    /// Repeats the application's checks that are due before a write. The leader cannot do that.
    pub(super) async fn check_write(&self, authorization: Option<&Authorization>, scope: Scope) -> Result<(), Error> {
        let last_index = self.shared.visible.load(Ordering::Acquire);
        match authorization.filter(|authorization| !authorization.has_current_checks(last_index)) {
            Some(authorization) => Box::pin(self.confirm(authorization, scope)).await,
            None => Ok(()),
        }
    }

    /// Notes that a write of the current task has completed, and so may have removed its own access.
    pub(in crate::write) fn note_write(&self, scope: Scope) {
        let Some(authorization) = Authorization::current() else { return };
        let index = self.completed_index();
        authorization.for_each(scope, &mut |one| _ = one.written_at.fetch_max(index, Ordering::Relaxed));
    }

    /// Evaluates a write's premises about the cluster's tables, unless they are known. The leader's own result does not
    /// come back, so it would otherwise evaluate them in every write of a user who never reads.
    pub(super) fn learn(&self, premises: &[Arc<Premise>]) {
        for premise in premises.iter().filter(|premise| premise.is_of_cluster && !self.is_known(premise)) {
            let applied = *self.shared.applied.borrow();
            // Any other result leaves the decision to the leader.
            if applied >= self.shared.access_index.current()
                && matches!(self.shared.readers.with(INLINE_MAX, |reader| reader.upholds(premise)), Ok(true))
            {
                premise.note_held(applied);
            }
        }
    }

    /// Catches up with the leader, and confirms the authorization. `first_at` is when a write first needed that.
    pub(super) fn reauthorize<'a>(
        &'a self,
        authorization: &'a Authorization,
        caller: &'a WriteContext,
        first_at: &'a mut Option<Instant>,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let caught_up = async {
                match *first_at {
                    None => *first_at = Some(Instant::now()),
                    Some(at) if at.elapsed() > self.timeout => return Err(Failure::AccessChanged.into()),
                    Some(_) => tokio::time::sleep(RETRY_DELAY).await,
                }
                let index = self.read_index().await?;
                self.consensus().applied(index, Instant::now() + self.timeout, caller.timeouts.queue).await
            };
            caught_up.await.inspect_err(|_| authorization.is_unconfirmed.store(true, Ordering::Relaxed))?;
            self.confirm(authorization, caller.scope).await
        })
    }

    /// Checks each requirement on the latest state, which is at least as new as any that the request has read.
    async fn confirm(&self, authorization: &Authorization, scope: Scope) -> Result<(), Error> {
        let mut all = Vec::new();
        authorization.for_each(scope, &mut |one| all.push(one));
        for one in all {
            if !one.enter(self.serial()) {
                return Err(Error::ShuttingDown);
            }
            let requirements = one.requirements.lock().clone();
            for (position, requirement) in requirements.into_iter().enumerate() {
                if one.denial().is_some() || !one.applies(&requirement) || self.is_known(&requirement.premise) {
                    continue;
                }
                let renewed = self.current_premise(&requirement).await;
                match renewed.inspect_err(|_| one.is_unconfirmed.store(true, Ordering::Relaxed))? {
                    Some(premise) => one.renew(self.serial(), position, premise),
                    None => one.deny(requirement.denial),
                }
            }
            let checks = one.checks.lock().clone();
            for check in checks {
                if one.denial().is_some() {
                    break;
                }
                let passes = check.passes(&self.shared, authorization, one.written_at.load(Ordering::Relaxed));
                let passes = timeout(self.timeout, passes).await.unwrap_or(Err(LATE));
                if !passes.inspect_err(|_| one.is_unconfirmed.store(true, Ordering::Relaxed))? {
                    one.deny(Denial::Permission);
                }
            }
            if one.denial().is_some() {
                return Err(revoked());
            }
        }
        Ok(())
    }

    /// The premise under which the requirement is met now, if it is.
    async fn current_premise(&self, requirement: &Requirement) -> Result<Option<Arc<Premise>>, Error> {
        let Requirement { premise, review, .. } = requirement;
        let applied = *self.shared.applied.borrow();
        if self.evaluate(premise).await? {
            premise.note_held(applied);
            return Ok(Some(Arc::clone(premise)));
        }
        let Some(review) = review else { return Ok(None) };
        let reviewed = Requester::with_key(Requester::current_key()).scope(review.review());
        timeout(self.timeout, reviewed).await.unwrap_or(Err(LATE))
    }

    async fn evaluate(&self, premise: &Arc<Premise>) -> Result<bool, Error> {
        let (shared, premise, limit) = (Arc::clone(&self.shared), Arc::clone(premise), self.timeout);
        let within = move |limit| match shared.readers.with(limit, |reader| reader.upholds(&premise)) {
            Err(Error::TooLong { .. }) => Ok(None),
            result => result.map(Some),
        };
        if let Ok(Some(holds)) = within(INLINE_MAX) {
            return Ok(holds);
        }
        tasks::caught(move || within(limit)).await.unwrap_or_else(|panic| resume_unwind(panic))?.ok_or(LATE)
    }

    pub(super) fn serial(&self) -> u64 {
        self.shared.access_index.database
    }

    fn is_known(&self, premise: &Premise) -> bool {
        premise.is_known(self.shared.access_index.current(), self.shared.visible.load(Ordering::Acquire))
    }
}
