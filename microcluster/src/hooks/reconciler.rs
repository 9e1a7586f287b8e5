//! Runs the hooks for the difference between the known members and the member list.
//!
//! The leader's requests for these hooks use the same record, so a change causes one successful call, whether it is on
//! time or late.

use std::collections::BTreeMap;
use std::error::Error as StdError;
use std::sync::Arc;
use std::time::Duration;

use microcluster_client::{Backoff, Hook, Name};
use tokio::time::{Instant, timeout_at};

use super::Runner;
use super::order_and_failures::Event;
use crate::db::{self, Consistency};
use crate::error::Chain;
use crate::membership::hooks::calls::HookError;
use crate::membership::hooks::known_members::{DueHook, read_members};
use crate::membership::tables::departures;
use crate::membership::tables::members::JoinId;
use crate::membership::upgrade::Replica;
use crate::node::Node;
use crate::state::{Need, State};
use crate::supervisor::{RetryPolicy, Task};

/// The member list, and the cluster's level.
const TABLES: [&str; 2] = ["core_cluster_members", "core_schema"];
pub(super) const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(30));

/// Why a change was not delivered.
#[derive(Debug, thiserror::Error)]
enum DeliveryError {
    #[error(transparent)]
    Hook(#[from] HookError),
    #[error(transparent)]
    Record(#[from] Box<dyn StdError + Send + Sync>),
    #[error(transparent)]
    Database(#[from] db::Error),
    #[error("the hook for another member is still running")]
    Busy,
}

impl Runner {
    /// Delivers the changes that this member has missed, until its database closes.
    pub async fn deliver_missed_changes(self, state: State, node: Arc<Node>, task: Arc<Task>) {
        if !self.is_reconciling() {
            return;
        }
        state.wait_for(Need::Started).await;
        task.set_policy(RetryPolicy::reported_elsewhere(BACKOFF));
        let mut changes = node.system_db.watch_rows(TABLES);
        loop {
            node.upgrades.wait_for(Replica::Connected).await;
            let retries = !task.is_backing_off();
            if self.reconcile(&state, &node, retries).await {
                task.succeeded();
            } else if retries {
                task.failed("a change of the members could not be delivered to the hooks");
            }
            tokio::select! {
                changed = changes.changed() => if changed.is_err() { return },
                () = task.retry_due() => {}
            }
        }
    }

    /// Runs the hook that the leader requests for a member, unless it has run already. Only the hook's own failure is
    /// an error: anything else leaves the call to the reconciler.
    pub(super) async fn announce(
        &self,
        state: &State,
        node: &Arc<Node>,
        hook: &Hook,
        join: JoinId,
    ) -> Result<(), HookError> {
        match self.deliver(state, node, join, matches!(hook, Hook::OnNewMember(_))).await {
            Err(DeliveryError::Hook(e)) if !matches!(e, HookError::Busy { .. }) => return Err(e),
            Err(e) => tracing::warn!(hook = hook.name(), error = %Chain(&e), "a hook is postponed"),
            Ok(()) => {}
        }
        Ok(())
    }

    /// Tries each due hook once, except those that have failed before unless it `retries`. Returns whether none is
    /// left.
    async fn reconcile(&self, state: &State, node: &Arc<Node>, retries: bool) -> bool {
        let (before, mut failures) = (node.known_members.failures.lock().clone(), BTreeMap::new());
        let due = match due(node).await {
            Ok(due) => due,
            Err(e) => {
                failures.insert(node.name.clone(), Chain(&*e).to_string());
                Vec::new()
            }
        };
        for (join, name) in due {
            if let Some(reason) = before.get(&name).filter(|_| !retries) {
                failures.insert(name, reason.clone());
            } else if !failures.contains_key(&name)
                && let Err(e) = self.deliver(state, node, join, false).await
            {
                failures.insert(name, Chain(&e).to_string());
            }
        }
        for (member, error) in failures.iter().filter(|(name, reason)| before.get(*name) != Some(*reason)) {
            tracing::warn!(%member, error, "cannot tell the application of a membership change; retrying");
        }
        let is_done = failures.is_empty();
        *node.known_members.failures.lock() = failures;
        is_done
    }

    /// Runs the hooks that are due for one member, as far as they can start within one hook timeout.
    async fn deliver(
        &self,
        state: &State,
        node: &Arc<Node>,
        join: JoinId,
        announces: bool,
    ) -> Result<(), DeliveryError> {
        let (known, deadline) = (&node.known_members, Instant::now() + self.timeout());
        let _guard = timeout_at(deadline, known.updates.lock()).await.map_err(|_| DeliveryError::Busy)?;
        let Some(mut record) = known.record() else { return Ok(()) };
        let rows = timeout_at(deadline, node.system_db.read(Consistency::Linearizable, read_members)).await;
        let (rows, abandoned) =
            rows.unwrap_or(Err(db::Error::Busy { detail: "this member cannot catch up with the leader" }))?;
        record.add_abandoned(&abandoned);
        let run = async |event| {
            if Instant::now() >= deadline {
                return Err(DeliveryError::Busy);
            }
            Ok(self.start_by(state, node.clone(), event, deadline).await?)
        };
        for change in record.changes(&rows, join, announces) {
            match change {
                DueHook::Left(join, departure) => {
                    let force = node.system_db.read(Consistency::Local, move |db| departures::was_forced(db, join));
                    run(Event::MemberLeft { force: force.await?, departure }).await?;
                    record.forget(join);
                }
                DueHook::Updated { join, before, after } => {
                    run(Event::OnMemberUpdate { before, after: after.clone() }).await?;
                    record.note(join, &after, true);
                }
                DueHook::Joined(join, member) => {
                    record.note(join, &member, false);
                    known.store(&record).await?;
                    run(Event::OnNewMember { member: member.clone() }).await?;
                    record.note(join, &member, true);
                }
            }
            known.store(&record).await?;
        }
        Ok(())
    }
}

/// The members for which the local replica shows a due hook. If it lags, its next change wakes the reconciler again.
async fn due(node: &Node) -> Result<Vec<(JoinId, Name)>, Box<dyn StdError + Send + Sync>> {
    node.known_members.load().await?;
    let Some(mut record) = node.known_members.record() else { return Ok(Vec::new()) };
    let (rows, abandoned) = node.system_db.read(Consistency::Local, read_members).await?;
    record.add_abandoned(&abandoned);
    Ok(record.due(&rows))
}
