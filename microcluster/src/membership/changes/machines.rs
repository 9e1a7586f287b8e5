//! The writes to [`core_machines`](machines) around membership changes, and the leader's task that corrects the table.
//!
//! The application may reject a join and veto a removal. It cannot block any other change.

use std::sync::Arc;
use std::time::Duration;

use microcluster_client::Name;
use tokio::sync::watch;

use crate::db::{self, AsInternal, Consistency, Transaction};
use crate::membership::changes::MembershipChanges;
use crate::membership::tables::departures::Roster;
use crate::membership::tables::machines;
use crate::membership::tables::members::{self, JoinId};
use crate::supervisor::{Attempt, Period, Periodic, Schedule, Task};

/// Keeps the table in step with the members while this member leads, until the tasks are stopped.
pub(crate) async fn maintain_machines(membership: Arc<MembershipChanges>, task: Arc<Task>) {
    let changes = membership.system_db.internal().watch_unchecked(machines::TABLES);
    let raft = membership.system_db.status_watch();
    task.repeat(Maintenance { membership, changes, raft }).await;
}

struct Maintenance {
    membership: Arc<MembershipChanges>,
    changes: db::Watch,
    raft: watch::Receiver<db::Status>,
}

impl Periodic for Maintenance {
    // The pause bounds the writes if a trigger undoes each correction.
    const SCHEDULE: Schedule = Schedule { pause: Duration::from_millis(250), ..Schedule::ESSENTIAL };

    fn period(&self) -> Period {
        Period::Never
    }

    async fn triggered(&mut self) -> bool {
        tokio::select! {
            changed = self.changes.changed() => changed.is_ok(),
            changed = self.raft.changed() => changed.is_ok(),
        }
    }

    async fn run(&mut self) -> Attempt {
        if !self.membership.system_db.status().is_leader() {
            return Attempt::Succeeded;
        }
        self.membership.sync_machines().await.err().map_or(Attempt::Succeeded, Attempt::Failed)
    }
}

impl MembershipChanges {
    /// Adds and corrects the rows of all machines. A row that the application rejects does not delay the others.
    pub async fn sync_machines(&self) -> Result<(), String> {
        let outdated = self.system_db.read(Consistency::Local, machines::outdated).await;
        let mut outcome = Ok(());
        for name in outdated.map_err(|error| format!("cannot read core_machines: {error}"))? {
            let failure = format!("cannot write the row of {name:?} in core_machines");
            match self.system_db.local_transaction(move |tx| machines::sync(tx, &name)).await {
                Ok(()) => {}
                Err(error) if machines::is_rejection(&error) => outcome = Err(format!("{failure}: {error}")),
                Err(error) => return Err(format!("{failure}: {error}")),
            }
        }
        outcome
    }

    /// Runs a membership change. `body` gets whether to write the machine's row too. If that write fails, the change is
    /// repeated without it, because a savepoint would survive neither `RAISE(ROLLBACK)` nor a timeout.
    pub async fn change_with_machine<T: Send + 'static>(
        &self,
        body: impl Fn(&Transaction<'_>, bool) -> Result<T, db::Error> + Send + Sync + 'static,
    ) -> Result<T, db::Error> {
        let body = Arc::new(body);
        let first = Arc::clone(&body);
        let error = match self.system_db.local_transaction(move |tx| first(tx, true)).await {
            Err(error) if machines::is_rejection(&error) || matches!(error, db::Error::NoRoom { .. }) => error,
            outcome => return outcome,
        };
        let value = self.system_db.local_transaction(move |tx| body(tx, false)).await?;
        tracing::warn!(%error, "a membership change has left its row in core_machines as it was");
        Ok(value)
    }

    /// Deletes the row of a member's machine as its removal would, and rolls that back.
    pub(super) async fn try_deletion(&self, join: JoinId) -> Result<(), db::Error> {
        let tried = self.system_db.local_transaction(move |tx| {
            if !machines::has_table(tx)? {
                return Ok(());
            }
            let roster = Roster::read_in(tx)?;
            let Some(row) = roster.find(join).filter(|row| !roster.is_joining(row)) else { return Ok(()) };
            let trial = tx.savepoint()?;
            members::mark_leaving(&trial, row.id)?;
            machines::delete(&trial, row.identity.name.as_str())?;
            trial.rollback()
        });
        tried.await
    }

    /// Deletes the row of a machine that is not a member; returns whether there was one.
    pub(super) async fn delete_absent(&self, name: Name) -> Result<bool, db::Error> {
        let deleted = self.system_db.local_transaction(move |tx| {
            let is_member = members::all_in(tx)?.iter().any(|row| row.identity.name == name);
            Ok(!is_member && machines::delete(tx, name.as_str())?)
        });
        deleted.await
    }

    /// Words the rejection of a deletion. SQLite's message for a foreign key names no table.
    pub(super) async fn veto_reason(&self, error: db::Error) -> String {
        let reason = error.to_string();
        let tables = self.system_db.read(Consistency::Local, machines::restricting_tables).await.unwrap_or_default();
        if tables.is_empty() || !reason.ends_with("FOREIGN KEY constraint failed") {
            return reason;
        }
        format!("rows of {} still depend on it", tables.join(" or "))
    }
}
