//! Table change notifications: tracks the last write to each table, and wakes the callers that wait for the next one.

use std::collections::HashMap;
use std::panic::RefUnwindSafe;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use crate::entry::{Error, Scope};
use crate::state::execution::authorizer::{SEQUENCES, is_cluster_table};
use crate::state::execution::written_tables::Written;

/// The limit of remembered tables. Above it every table counts as written.
const TABLES_MAX: usize = 4096;

/// The log index of the last write to each table.
#[derive(Debug, Default)]
pub struct TableClock(Mutex<Times>);

#[derive(Debug, Default)]
struct Times {
    tables: HashMap<Arc<str>, u64>,
    everything: u64,
    /// The last change of the schema.
    schema: u64,
    /// The last write to any table.
    any: u64,
    /// The last write to anything but the cluster's own tables.
    application: u64,
    /// The last entry that was noted.
    noted: u64,
    /// The watches of each table. A write wakes only those of its tables.
    waiting: HashMap<String, Vec<Arc<Notify>>>,
}

// What the lock guards is valid at every moment.
impl RefUnwindSafe for TableClock {}

impl TableClock {
    /// Notes what the entries up to `index` have written. By now, `applied` must have this index.
    pub fn advance(&self, index: u64, written: Written) {
        let mut times = self.0.lock();
        let is_general = written.everything || written.schema;
        let writes = is_general || !written.tables.is_empty();
        if writes {
            times.any = index;
        }
        if is_general || written.tables.iter().any(|table| !is_cluster_table(table)) {
            times.application = index;
        }
        times.noted = index;
        let wake = |waiting: &Vec<Arc<Notify>>| waiting.iter().for_each(|one| one.notify_one());
        if written.everything || times.tables.len() > TABLES_MAX {
            times.everything = index;
            times.tables.clear();
            times.waiting.values().for_each(wake);
            return;
        }
        if written.schema {
            times.schema = index;
            times.waiting.values().for_each(wake);
        }
        // SQLite does not report when AUTOINCREMENT writes to this table.
        let sequences = writes.then_some(SEQUENCES);
        let tables = written.tables.iter().map(|table| &**table).chain(sequences);
        tables.filter_map(|table| times.waiting.get(table)).for_each(wake);
        for table in written.tables {
            times.tables.insert(table, index);
        }
    }

    /// Whether the entries after `since` have written only the cluster's own tables. `None` until the entries up to
    /// `until` are noted.
    pub(crate) fn has_only_cluster_writes(&self, since: u64, until: u64) -> Option<bool> {
        let times = self.0.lock();
        (times.noted >= until).then_some(times.application <= since)
    }

    /// The index at which the schema may have changed last. `None` until the entries up to `until` are noted.
    pub(crate) fn last_schema_change(&self, until: u64) -> Option<u64> {
        let times = self.0.lock();
        (times.noted >= until).then_some(times.schema.max(times.everything))
    }

    fn last(&self, tables: &[String], follows_schema: bool) -> u64 {
        let times = self.0.lock();
        let last = tables.iter().filter_map(|table| match table.as_str() {
            SEQUENCES => Some(times.any),
            table => times.tables.get(table).copied(),
        });
        last.max().unwrap_or(0).max(times.everything).max(if follows_schema { times.schema } else { 0 })
    }

    fn add(&self, tables: &[String], one: &Arc<Notify>) {
        let mut times = self.0.lock();
        for table in tables {
            times.waiting.entry(table.clone()).or_default().push(Arc::clone(one));
        }
    }

    fn remove(&self, tables: &[String], one: &Arc<Notify>) {
        let mut times = self.0.lock();
        for table in tables {
            if let Some(waiting) = times.waiting.get_mut(table) {
                waiting.retain(|other| !Arc::ptr_eq(other, one));
                if waiting.is_empty() {
                    times.waiting.remove(table);
                }
            }
        }
    }
}

/// A subscription to changes in a set of tables. Created by [`Database::watch`](crate::Database::watch).
#[derive(Debug)]
pub struct Watch {
    tables: Vec<String>,
    follows_schema: bool,
    clock: Arc<TableClock>,
    applied: watch::Receiver<u64>,
    closed: CancellationToken,
    written: Arc<Notify>,
    seen: u64,
}

impl Watch {
    pub(crate) fn new(
        mut tables: Vec<String>,
        scope: Scope,
        clock: Arc<TableClock>,
        applied: watch::Receiver<u64>,
        closed: CancellationToken,
    ) -> Watch {
        let written = Arc::new(Notify::new());
        if tables.is_empty() {
            // No table has this name, so only a change of the schema wakes the watch.
            tables.push(String::new());
        }
        // A user's definitions cannot change the cluster's tables. Their watchers would each load the new schema.
        let follows_schema = scope == Scope::User || !tables.iter().all(|table| is_cluster_table(table));
        clock.add(&tables, &written);
        let seen = *applied.borrow();
        Watch { tables, follows_schema, clock, applied, closed, written, seen }
    }

    /// Waits until a write to one of the tables has been committed since the last call, or since the watch was created.
    /// Returns a log index; a subsequent read sees all writes up to that index.
    ///
    /// Several writes may be coalesced into one notification, but none is missed. Schema changes, and some writes that
    /// change nothing, also trigger a notification.
    ///
    /// # Errors
    /// [`Error::ShuttingDown`] if the database was closed.
    pub async fn changed(&mut self) -> Result<u64, Error> {
        loop {
            // Reads the applied index first, so that later writes count for the next call.
            let applied = *self.applied.borrow();
            if self.clock.last(&self.tables, self.follows_schema) > self.seen {
                self.seen = applied;
                return Ok(applied);
            }
            tokio::select! {
                () = self.written.notified() => {}
                () = self.closed.cancelled() => return Err(Error::ShuttingDown),
            }
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.clock.remove(&self.tables, &self.written);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_watch_wakes_up_for_its_tables_alone() {
        let clock = Arc::new(TableClock::default());
        let applied = watch::Sender::new(5);
        let write = |index, tables: &[&str]| {
            let written = Written {
                tables: tables.iter().map(|table| Arc::from(*table)).collect(),
                everything: tables.is_empty(),
                schema: false,
            };
            applied.send_replace(index);
            clock.advance(index, written);
        };
        write(6, &["t"]);
        let closed = CancellationToken::new();
        let mut watch = Watch::new(vec!["t".into()], Scope::User, clock.clone(), applied.subscribe(), closed.clone());
        let is_quiet = |watch: &mut Watch| futures_util::FutureExt::now_or_never(watch.changed()).is_none();
        assert!(is_quiet(&mut watch), "the write came before the watch");
        write(7, &["u"]);
        assert!(is_quiet(&mut watch));
        write(8, &["t", "u"]);
        write(9, &["u"]);
        assert_eq!(watch.changed().await.unwrap(), 9);
        assert!(is_quiet(&mut watch));
        write(10, &[]);
        assert_eq!(watch.changed().await.unwrap(), 10);
        closed.cancel();
        assert!(matches!(watch.changed().await, Err(Error::ShuttingDown)));
    }

    #[test]
    fn a_definition_wakes_all_watches_but_those_of_the_cluster_for_its_own_tables() {
        let (clock, applied) = (Arc::new(TableClock::default()), watch::Sender::new(5));
        let mut watches =
            [(Scope::User, "core_schema"), (Scope::Core, "t"), (Scope::Core, "core_schema")].map(|(scope, table)| {
                Watch::new(vec![table.into()], scope, clock.clone(), applied.subscribe(), Default::default())
            });
        applied.send_replace(6);
        clock.advance(6, Written { schema: true, ..Written::default() });
        let woken = watches.each_mut().map(|watch| futures_util::FutureExt::now_or_never(watch.changed()).is_some());
        assert_eq!(woken, [true, true, false]);
    }
}
