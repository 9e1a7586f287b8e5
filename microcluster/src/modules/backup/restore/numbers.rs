//! Plans how a restore keeps its [`Counter`]s from repeating a number.
//!
//! The plan takes the file's numbers from the file, but the cluster's only when the log entry is applied, because
//! writes continue until then. Both go into the [pending jumps](pending_jumps), which keep the higher one.
//!
//! With a clock that is obviously wrong, feed numbers skip at least one billion instead of continuing from the time. If
//! the file lacks the table of a feed or a counter, the number skips ahead when a migration creates or renames it.
//!
//! `AUTOINCREMENT` jumps in the file itself. It is also raised after the migrations, which may rebuild its tables.

use std::path::PathBuf;
use std::time::SystemTime;

use rusqlite::Connection;

use super::RestoreError;
use crate::db::{ApplicationFileError, AsInternal, Autoincrement, Consistency, Counter, SchemaUpdate, Statement};
use crate::membership::tables::empty_schema::schema_alone;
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
    /// Whether a counter that cannot jump is only a warning.
    pub accepts_repeats: bool,
}

/// What the plan knows about the cluster and the release.
struct Present {
    /// For each counter whether the cluster has its table, and the highest number that it has issued.
    counters: Vec<(bool, Option<i64>)>,
    autoincrement: Vec<Autoincrement>,
    /// The migrations of the application, and then those of its modules.
    migrations: Vec<SchemaUpdate>,
    now: SystemTime,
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
        let (counters, now, upgrades) = (self.counters.clone(), node.system_db.now(), &node.upgrades);
        let migrations = upgrades.external_schema.iter().chain(upgrades.module_schemas.values().flatten());
        let migrations = migrations.cloned().collect();
        let present = node.system_db.read(Consistency::Local, move |db| {
            let pending = PendingJump::all(db)?;
            let state = |counter: &Counter| {
                let newest = counter.internal().newest_in(db).unwrap_or(Some(0));
                (newest.is_some(), newest.max(pending_jumps::newest(&pending, counter)))
            };
            let (counters, autoincrement) = (counters.iter().map(state).collect(), Autoincrement::all(db)?);
            Ok(Present { counters, autoincrement, migrations, now })
        });
        let present = present.await?;
        let plan = move || -> Result<Plan, RestoreError> {
            let file = Connection::open(file).map_err(ApplicationFileError::from)?;
            let mut plan = self.of_counters(&file, &present)?;
            self.add_autoincrement(&mut plan, &file, &present).map_err(ApplicationFileError::from)?;
            Ok(plan)
        };
        blocking("counters", plan).await?
    }

    fn of_counters(&self, file: &Connection, present: &Present) -> Result<Plan, RestoreError> {
        let mut plan = Plan::default();
        for (counter, &(is_in_cluster, issued)) in self.counters.iter().zip(&present.counters) {
            let counter = counter.internal();
            let in_file = counter.newest_in(file).map_err(ApplicationFileError::from)?;
            let pending = pending_jumps::newest(&self.pending, counter);
            // A history jumps in an import too, because the bootstrap may have subscribed to it.
            let is_in_use = is_in_cluster && (self.clients != Clients::New || counter.follows_time());
            if self.clients == Clients::New && !is_in_use && pending.is_none() {
                continue;
            }
            plan.counters.push(counter.reporting_to(pending_jumps::record(counter, "?1")));
            let newest = in_file.max(pending);
            let least = match self.clients {
                Clients::Inherited => counter.far_above(newest.unwrap_or(0), present.now),
                Clients::New | Clients::Own if newest.is_none() && !is_in_use => continue,
                Clients::New | Clients::Own => newest.unwrap_or(0).saturating_add(1),
            };
            plan.statements.push(Statement::new(pending_jumps::record(counter, &least.to_string())));
            let has_tables = in_file.is_some() && (!self.is_upgrading || counter.can_jump_in(file));
            let lacks_numbers = match self.clients {
                Clients::New => false,
                Clients::Own => issued.max(pending) > in_file,
                Clients::Inherited => true,
            };
            let target = least.max(issued.unwrap_or(0).saturating_add(1));
            if has_tables && lacks_numbers && misses_row(counter, file, target) == Some(true) {
                let problem =
                    format!("the jump of the counter {} changes no row of the file", counter.newest_expression());
                let remedy = format!("insert its row with `microctl sql`, so that it issues no number below {target}");
                // The jump waits if a missing migration inserts the row, or may do so.
                let after_migrations = match self.is_upgrading {
                    true => schema_alone(&present.migrations).and_then(|new| misses_row(counter, &new, target)),
                    false => Some(true),
                };
                match after_migrations {
                    Some(false) => continue,
                    None => {
                        plan.doubts.push(format!("{problem}; unless a migration does, {remedy}"));
                        continue;
                    }
                    Some(true) if self.accepts_repeats => plan.doubts.push(format!("{problem}; {remedy}")),
                    Some(true) => return Err(RestoreError::Numbers { problem, remedy }),
                }
            }
            if has_tables || counter.creates_its_table() {
                plan.statements.extend(pending_jumps::run(counter).into_iter().map(Statement::new));
            }
        }
        Ok(plan)
    }

    /// The log entry itself raises the file's tables to the cluster's numbers.
    fn add_autoincrement(&self, plan: &mut Plan, file: &Connection, present: &Present) -> rusqlite::Result<()> {
        let step = match self.clients {
            Clients::New => return Ok(()),
            Clients::Own => 0,
            Clients::Inherited => Autoincrement::FAR,
        };
        if step > 0 {
            let transaction = file.unchecked_transaction()?;
            Autoincrement::jump_in(&transaction, step)?;
            transaction.commit()?;
        }
        for table in present.autoincrement.iter().filter(|_| self.is_upgrading) {
            let (counter, newest) = (table.counter(), Counter::new(table.newest_query(), [""; 0]));
            plan.counters.push(newest.internal().reporting_to(pending_jumps::record(&counter, "?1")));
            let in_file = newest.internal().newest_in(file)?.unwrap_or(0).max(step);
            if in_file > 0 {
                let least = in_file.saturating_add(1).to_string();
                plan.statements.push(Statement::new(pending_jumps::record(&counter, &least)));
            }
        }
        Ok(())
    }
}

/// Whether the jump changes no row of `db`, which stays as it is. `None` if the jump fails there.
fn misses_row(counter: &Counter, db: &Connection, least: i64) -> Option<bool> {
    let rolled_back = db.unchecked_transaction().ok()?;
    // A counter may update `sqlite_sequence`, which gets the rows of empty tables during the restore.
    Autoincrement::jump_in(&rolled_back, 0).ok()?;
    counter.internal().try_on(&rolled_back, least).ok()
}
