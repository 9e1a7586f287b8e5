//! The consistency levels of reads, and what a read waits for at each level.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use super::Database;
use crate::entry::{Error, Scope};
use crate::support::internal_handle::Internal;

/// A read stalls once it has waited this long for the local replica to apply what is committed.
const STALL: Duration = Duration::from_millis(50);

/// The consistency level of a read: how stale its result may be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Consistency {
    /// Reads the local replica as it is, so the result may be stale. Works without a network or a quorum.
    Local,
    /// Sees every write that was acknowledged on any member before the read started. Requires a quorum.
    Linearizable,
    /// Waits until the local replica has applied the log up to this index. The member must have been in contact with a
    /// leader since it started. Pass the [`Database::seen_index`] of any member to get read-your-writes and monotonic
    /// reads across members, without a round trip to the leader.
    AtLeast(u64),
}

impl Database {
    /// A read barrier: waits until a quorum has confirmed the leader and this member has applied every write that was
    /// acknowledged before the call.
    ///
    /// # Errors
    /// [`Error::NoQuorum`], or [`Error::Busy`] if this member lags, after the request timeout. The time in which the
    /// member applies a long write does not count. In a handler, [`Error::Cancelled`] if the caller has lost its
    /// access by then.
    pub async fn linearize(&self) -> Result<(), Error> {
        self.reach_index(None).await?;
        if let Some(check) = self.check_read() {
            check.await?;
        }
        Ok(())
    }

    /// Returns a log index that covers every write and read that this member has served. A later read with
    /// [`Consistency::AtLeast`] and this index, on any member, sees a state that is at least as recent.
    ///
    /// A restarted member serves such a read only after it has contacted the leader.
    pub fn seen_index(&self) -> u64 {
        self.inner.forwarder.completed_index().max(*self.inner.shared.applied.borrow())
    }

    pub(crate) async fn reach(&self, consistency: Consistency) -> Result<(), Error> {
        self.caller.wait_for_writes().await;
        match consistency {
            Consistency::Local => Ok(()),
            Consistency::Linearizable => self.reach_index(None).await,
            Consistency::AtLeast(index) => self.reach_index(Some(index)).await,
        }
    }

    /// Waits until this member has applied `index`, or the leader's read index for `None`. Boxed, so that the future of
    /// a local read stays small.
    fn reach_index(&self, index: Option<u64>) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let deadline = Instant::now() + self.inner.timings.request;
            if let Some(shortage) = &*self.inner.shared.shortage.borrow()
                && index.is_none_or(|index| index > *self.inner.shared.applied.borrow())
            {
                return Err(shortage.rejection());
            }
            let index = match index {
                Some(index) => self.inner.forwarder.compared().await.map(|()| index)?,
                None => self.inner.forwarder.read_index().await?,
            };
            if let Some(on_stall) = &self.on_stall
                && *self.inner.shared.applied.borrow() < index
                && timeout(STALL, self.applied(index, deadline)).await.is_err()
            {
                on_stall.notify_one();
            }
            self.applied(index, deadline).await?;
            if self.caller.scope == Scope::User {
                self.inner.forwarder.clock_compared().await;
            }
            self.inner.shared.divergence.check(self.caller.scope)
        })
    }

    pub(super) async fn applied(&self, index: u64, deadline: Instant) -> Result<(), Error> {
        self.inner.consensus.applied(index, deadline, self.inner.timings.writes.migration).await
    }
}

/// Prepares linearizable reads.
impl Internal<Database> {
    /// Waits as a read with this consistency does.
    pub async fn reach_consistency(&self, consistency: Consistency) -> Result<(), Error> {
        self.0.reach(consistency).await
    }

    /// Returns a handle that notifies `on_stall` when a read has waited for 50 ms for this member to catch up.
    pub fn reporting_stalls(&self, on_stall: Arc<Notify>) -> Database {
        Database { on_stall: Some(on_stall), ..self.0.clone() }
    }

    /// A breakpoint for tests: this member applies no entry until the result is dropped, as during a large write.
    #[cfg(feature = "test-util")]
    pub fn hold_writer(&self) -> Box<dyn Send> {
        Box::new(self.inner.shared.gate.enter_as_writer())
    }

    /// Confirms that the leader has a quorum, and returns the index that a linearizable read would wait for.
    pub fn read_index(&self) -> BoxFuture<'_, Result<u64, Error>> {
        Box::pin(self.inner.forwarder.read_index())
    }
}
