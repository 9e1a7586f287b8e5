//! Plans how a restore keeps its [`Counter`]s from repeating a number.
//!
//! The plan takes the file's numbers from the file, but the cluster's only when the log entry is applied, because
//! writes continue until then. Both go into the [pending jumps](pending_jumps), which keep the higher one.
//!
//! With a clock that is obviously wrong, feed numbers skip at least one billion instead of continuing from the time. If
//! the file lacks the table of a feed or a counter, the number skips ahead when a migration creates or renames it.

use std::path::PathBuf;
use std::time::SystemTime;

use rusqlite::Connection;

use super::RestoreError;
use crate::db::{ApplicationFileError, AsInternal, Consistency, Counter, Statement};
use crate::membership::tables::pending_jumps::{self, PendingJump};
use crate::node::Node;
use crate::tasks::blocking;

/// Whose clients use the restored tables, and so which numbers they may know.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Clients {
    /// Those of a service whose last state is imported, so the file has all numbers that they know.
    New,
    /// This cluster's.
    Own,
    /// Also those of the file's cluster, which may have issued many numbers after the backup.
    Inherited,
}

/// The counters of a restore, and what decides their jumps.
pub(super) struct Numbers {
    pub counters: Vec<Counter>,
    /// The jumps that were pending in the file's cluster.
    pub pending: Vec<PendingJump>,
    pub clients: Clients,
    /// Whether migrations follow the restore.
    pub is_upgrading: bool,
}

/// The parts of the restore's log entry.
#[derive(Default)]
pub(super) struct Plan {
    pub counters: Vec<Counter>,
    pub statements: Vec<Statement>,
    /// Warnings about counters that may repeat a number.
    pub doubts: Vec<String>,
}

impl Numbers {
    pub async fn plan(self, node: &Node, file: PathBuf) -> Result<Plan, RestoreError> {
        let counters = self.counters.clone();
        let in_cluster = node.system_db.read(Consistency::Local, move |db| {
            Ok(counters.iter().map(|counter| !matches!(counter.internal().newest_in(db), Ok(None))).collect::<Vec<_>>())
        });
        let in_cluster = in_cluster.await?;
        let now = node.system_db.now();
        let plan = move || -> Result<Plan, ApplicationFileError> {
            let file = Connection::open(file)?;
            Ok(self.with_pending_jumps(&file, &in_cluster, now)?)
        };
        Ok(blocking("counters", plan).await??)
    }

    /// `in_cluster` says for each counter whether the cluster has its table.
    fn with_pending_jumps(&self, file: &Connection, in_cluster: &[bool], now: SystemTime) -> rusqlite::Result<Plan> {
        let mut plan = Plan::default();
        for (counter, &is_in_cluster) in self.counters.iter().zip(in_cluster) {
            let counter = counter.internal();
            let in_file = counter.newest_in(file)?;
            let pending = pending_jumps::newest(&self.pending, counter);
            // A history jumps in an import too, because the bootstrap may have subscribed to it.
            let is_in_use = is_in_cluster && (self.clients != Clients::New || counter.follows_time());
            if self.clients == Clients::New && !is_in_use && pending.is_none() {
                continue;
            }
            plan.counters.push(counter.reporting_to(pending_jumps::record(counter, "?1")));
            let newest = in_file.max(pending);
            let least = match self.clients {
                Clients::Inherited => counter.far_above(newest.unwrap_or(0), now),
                Clients::New | Clients::Own if newest.is_none() && !is_in_use => continue,
                Clients::New | Clients::Own => newest.unwrap_or(0).saturating_add(1),
            };
            if counter.lacks_row_in(file) {
                plan.doubts.push(format!(
                    "the backup has no row for the counter {}, so it starts again; insert the row, with a value above \
                     the numbers that the cluster has issued",
                    counter.newest_expression()
                ));
            }
            plan.statements.push(Statement::new(pending_jumps::record(counter, &least.to_string())));
            let has_tables = in_file.is_some() && (!self.is_upgrading || counter.can_jump_in(file));
            if has_tables || counter.creates_its_table() {
                plan.statements.extend(pending_jumps::run(counter).into_iter().map(Statement::new));
            }
        }
        Ok(plan)
    }
}
