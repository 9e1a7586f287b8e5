//! Returns the space of deleted rows to the file system, on one member at a time. This also clears the deleted rows
//! that SQLite has not overwritten.
//!
//! The members take turns in ten-minute slots, so one can wait for half an hour in a cluster of three, and five hours
//! in one of thirty. A member with a nearly full disk vacuums once 8 MiB and a quarter of the file are unused, and may
//! use its reserve for the copy. A vacuum that only clears deleted rows waits until the disk has twice the database's
//! size free, plus 112 MiB.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use microcluster_client::Backoff;
use tokio::sync::watch;

use crate::db::{AsInternal, Consistency, Database, DiskSpace, NodeId, StateSize};
use crate::error::Chain;
use crate::supervisor::{Attempt, FirstRun, Period, Periodic, RetryPolicy, Schedule, Task};

/// How often the size of the database is checked.
const CHECK_INTERVAL: Duration = Duration::from_mins(1);
/// The length of each member's time slot. With slots, the members do not all copy their databases concurrently.
const SLOT: Duration = Duration::from_mins(10);
/// A vacuum is due when at least this many bytes, and at least a quarter of the database, are unused.
const UNUSED_BYTES_MIN: u64 = 64 << 20;
/// The check interval and the threshold on a nearly full disk, where a member also does not wait for its slot.
const URGENT_INTERVAL: Duration = Duration::from_secs(2);
const URGENT_BYTES_MIN: u64 = 8 << 20;
/// The name of a vacuum in `status`.
const VACUUM: &str = "vacuum its database";

/// Vacuums the database when much of the file is unused or it may contain deleted rows, and it is this member's slot or
/// its disk is nearly full.
pub(crate) async fn vacuum_when_due(system_db: Database, id: NodeId, task: Arc<Task>) {
    task.repeat(Vacuum { space: system_db.internal().space(), system_db, id, task: &task }).await;
}

struct Vacuum<'a> {
    system_db: Database,
    id: NodeId,
    space: watch::Receiver<DiskSpace>,
    task: &'a Task,
}

impl Periodic for Vacuum<'_> {
    const SCHEDULE: Schedule = Schedule {
        first_run: FirstRun::WhenDue,
        // A run logs its own failure. A busy member may fail for a whole slot, so only a second one is a warning.
        policy: RetryPolicy {
            backoff: Backoff::new(URGENT_INTERVAL, CHECK_INTERVAL),
            warn_after: Duration::MAX,
            report_after: SLOT,
            is_warning: true,
        },
        ..Schedule::HOUSEKEEPING
    };

    fn period(&self) -> Period {
        Period::Aligned(CHECK_INTERVAL)
    }

    /// A nearly full disk and a storage error are urgent.
    async fn triggered(&mut self) -> bool {
        if self.task.is_backing_off() {
            self.task.retry_due().await;
        }
        tokio::time::sleep(URGENT_INTERVAL).await;
        let is_failing = self.system_db.internal().disk().is_failing(VACUUM);
        is_failing || self.space.wait_for(|space| *space < DiskSpace::Enough).await.is_ok()
    }

    async fn run(&mut self) -> Attempt {
        let (system_db, is_urgent) = (&self.system_db, *self.space.borrow() < DiskSpace::Enough);
        let disk = system_db.internal().disk();
        let nodes: Vec<NodeId> = system_db.status().nodes.into_keys().collect();
        let now = system_db.now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        if !is_urgent && !disk.is_failing(VACUUM) && !is_slot_of(now, &nodes, self.id) {
            return Attempt::Skipped;
        }
        let before = match system_db.internal().state_size().await {
            Ok(size) => size,
            Err(e) => {
                tracing::warn!(error = %Chain(&e), "cannot read the size of the database");
                return Attempt::Failed(format!("cannot read the size of the database: {}", Chain(&e)));
            }
        };
        if !is_worth_it(before, is_urgent) && !needs_clearing(system_db).await {
            disk.note_success(VACUUM);
            return Attempt::Succeeded;
        }
        let shrunk = system_db.internal().shrink().await;
        match &shrunk {
            Err(e) if e.is_storage_error() => {
                disk.note_failure(VACUUM, e);
                return shrunk.into();
            }
            Err(e) => tracing::warn!(error = %Chain(e), "cannot reclaim the space of deleted rows now"),
            Ok(()) => tracing::info!(bytes = before.bytes, unused = before.unused, "shrank the database file"),
        }
        disk.note_success(VACUUM);
        shrunk.into()
    }
}

/// After an error, the next run checks again.
async fn needs_clearing(system_db: &Database) -> bool {
    let origin = system_db.read(Consistency::Local, has_foreign_origin).await;
    let Ok(has_foreign_origin) = origin else { return false };
    system_db.internal().needs_clearing(has_foreign_origin).await
}

/// Whether the data comes from a version that kept deleted rows, or from a restored file.
fn has_foreign_origin(db: &rusqlite::Connection) -> rusqlite::Result<bool> {
    let sql = "SELECT EXISTS (SELECT 1 FROM core_cluster_uncleared) OR EXISTS (SELECT 1 FROM core_cluster_restores)";
    db.query_row(sql, (), |row| row.get(0))
}

fn is_worth_it(size: StateSize, is_urgent: bool) -> bool {
    size.unused >= if is_urgent { URGENT_BYTES_MIN } else { UNUSED_BYTES_MIN } && size.unused >= size.bytes / 4
}

/// Whether it is the slot of the member `id`. `now` is the time since the Unix epoch.
fn is_slot_of(now: Duration, nodes: &[NodeId], id: NodeId) -> bool {
    let slot = now.as_secs() / SLOT.as_secs() % (nodes.len().max(1) as u64);
    nodes.get(slot as usize).is_none_or(|node| *node == id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_member_has_its_own_slots() {
        let slots = |id| (0..6).filter(|slot| is_slot_of(SLOT * *slot, &[1, 4, 7], id)).collect::<Vec<_>>();
        assert_eq!([slots(1), slots(4), slots(7)], [vec![0, 3], vec![1, 4], vec![2, 5]]);
        assert!(is_slot_of(SLOT, &[], 1) && is_slot_of(SLOT, &[1], 1));
    }

    #[test]
    fn only_upgraded_and_restored_data_has_a_foreign_origin() {
        use crate::membership::tables::schema::INTERNAL;
        let (earlier, later) = INTERNAL.split_at(INTERNAL.iter().position(|sql| sql.contains("_uncleared")).unwrap());
        let origin = |scripts: &[&[&str]]| {
            let db = rusqlite::Connection::open_in_memory().unwrap();
            db.execute_batch("CREATE TABLE core_schema (kind, version)").unwrap();
            scripts.concat().iter().for_each(|script| db.execute_batch(script).unwrap());
            has_foreign_origin(&db).unwrap()
        };
        let member = ["INSERT INTO core_cluster_members (name, address, certificate, role, schema_internal, \
            schema_external, extensions, last_heartbeat) VALUES ('c1', '', '', 'voter', 0, 0, '', '')"];
        let restore = ["INSERT INTO core_cluster_restores (at, source) VALUES (0, '')"];
        assert!(origin(&[earlier, &member, later]));
        assert!(!origin(&[earlier, later, &member]));
        assert!(origin(&[earlier, later, &member, &restore]));
    }

    #[test]
    fn a_little_space_is_not_worth_a_copy() {
        let worth =
            |bytes: u64, unused: u64| is_worth_it(StateSize { bytes: bytes << 20, unused: unused << 20 }, false);
        assert_eq!([worth(100, 63), worth(100, 64), worth(1000, 64), worth(1000, 250)], [false, true, false, true]);
    }
}
