//! The caller of a write: its permissions, its deadlines, and how operators recognise it.

use std::fmt::Write as _;
use std::sync::Arc;

use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::fencing::Fence;
use super::task_scope::{Requester, TaskScope, revoked};
use crate::entry::{Claimant, Error, Permissions, Precondition, Scope, Terms, Write};
use crate::state::TablesRead;
use crate::state::activity::tagged;
use crate::support::client_key::ClientKey;
use crate::timeouts::{UNCONTENDED_MAX, WriteTimeouts};

/// What a database handle adds to each of its writes.
#[derive(Clone)]
pub(crate) struct WriteContext {
    pub scope: Scope,
    /// Set for a restricted client.
    pub permissions: Option<Arc<Permissions>>,
    /// The condition on all writes.
    pub fence: Option<Fence>,
    pub timeouts: WriteTimeouts,
    /// Set for a session.
    pub order: Option<WriteOrder>,
    /// Set for the handle of a member job or a cache, which may pass it to another task.
    pub tables_read: Option<Arc<TablesRead>>,
    /// Set for the handles that migrate or correct restored tables.
    pub accepts_unmigrated: bool,
    /// Set for a queued transaction of a [repeated access check](super::repeated_check): its commit only rolls back.
    pub is_dry_run: bool,
}

impl WriteContext {
    /// The application, without restrictions.
    pub fn application(timeouts: WriteTimeouts) -> WriteContext {
        WriteContext {
            scope: Scope::User,
            permissions: None,
            fence: None,
            timeouts,
            order: None,
            tables_read: None,
            accepts_unmigrated: false,
            is_dry_run: false,
        }
    }

    /// Whether this caller waits for the migrations that follow a restore.
    pub fn needs_migrations(&self) -> bool {
        self.scope == Scope::User && !self.accepts_unmigrated
    }

    /// The record of the tables that this caller reads.
    pub fn tables_read(&self) -> Option<Arc<TablesRead>> {
        (self.scope == Scope::User).then(|| self.tables_read.clone().or_else(TablesRead::current)).flatten()
    }

    /// Waits until each earlier write of the session has committed, or never will.
    pub async fn wait_for_writes(&self) {
        if let Some(order) = &self.order {
            order.wait_for_writes().await;
        }
    }

    /// The [fence of the current task](Fence::scope), if that applies to this caller.
    pub fn task_fence(&self) -> Option<Fence> {
        TaskScope::current(|task| task.fence.clone()).filter(|_| self.scope == Scope::User)
    }

    /// Only for 0.2.0: adds a logged fence, and returns whether that adds a result.
    pub fn guard(&self, write: &mut Write) -> bool {
        self.fence.as_ref().is_some_and(|fence| fence.guard(write))
    }

    /// Only for 0.2.0: the error of a guarded request, as the caller sees it.
    pub fn explain(&self, error: Error) -> Error {
        match &self.fence {
            Some(fence) => fence.explain(error),
            None => error,
        }
    }

    /// Admits a new write of the current task, unless its client's access was revoked. The cluster's own writes are
    /// never affected.
    pub fn check_access(&self) -> Result<(), Error> {
        let is_admitted = || Requester::current(|requester| Some(requester.writes.as_ref()?.admit())).unwrap_or(true);
        if self.scope == Scope::User && !is_admitted() {
            return Err(revoked());
        }
        Ok(())
    }

    /// The tag of the current task's writes.
    pub(super) fn tag(&self) -> Option<u32> {
        Requester::current(|requester| requester.writes.as_ref()?.tag()).filter(|_| self.scope == Scope::User)
    }

    pub fn client(&self) -> String {
        match (client(), self.tag()) {
            (client, Some(tag)) => tagged(&client, tag),
            (client, None) if client.is_empty() && self.scope == Scope::Core => "the cluster".to_owned(),
            (client, None) => client,
        }
    }

    /// The client whose share of the budgets the current task uses. The cluster's own writes may use all of them.
    pub fn account(&self) -> Option<ClientKey> {
        Requester::current_key().filter(|_| self.scope == Scope::User)
    }

    pub fn claimant(&self) -> Claimant {
        match self.scope {
            // The leader holds the writes of all other claimants back.
            Scope::User if self.accepts_unmigrated => Claimant::Cluster,
            _ if TaskScope::current(|task| Some(task.is_periodic)) == Some(true) => Claimant::Periodic,
            Scope::Core => Claimant::Cluster,
            Scope::User => Claimant::Client(Requester::current_key().unwrap_or(ClientKey::APPLICATION)),
        }
    }

    pub fn terms(&self, preconditions: Vec<Precondition>) -> Terms {
        let WriteTimeouts { execution, queue, .. } = self.timeouts;
        let claimant = self.claimant();
        let queue = if claimant == Claimant::Periodic { queue + UNCONTENDED_MAX } else { queue };
        Terms { client: self.client(), execution, queue, claimant, preconditions }
    }
}

/// The description of the current task's requester, or an empty string.
pub(crate) fn client() -> String {
    /// Enough for most descriptions, so that the string need not grow.
    const CAPACITY: usize = 96;
    let describe = |requester: &Requester| {
        let (description, mut text) = (requester.description.as_ref()?, String::with_capacity(CAPACITY));
        write!(text, "{description}").ok().map(|()| text)
    };
    Requester::current(describe).unwrap_or_default()
}

/// The writes of one session that may still commit.
#[derive(Clone)]
pub(crate) struct WriteOrder(TaskTracker);

/// Delays the session's next statement until it is dropped.
pub(super) type Unsettled = TaskTrackerToken;

impl Default for WriteOrder {
    fn default() -> WriteOrder {
        let tracker = TaskTracker::new();
        // A closed tracker still counts new tokens, and lets its waiters go whenever it has none.
        tracker.close();
        WriteOrder(tracker)
    }
}

impl WriteOrder {
    pub(super) async fn wait_for_writes(&self) {
        if !self.0.is_empty() {
            Box::pin(self.0.wait()).await;
        }
    }

    pub(super) fn begin_write(&self) -> Unsettled {
        self.0.token()
    }
}
