//! Table change notifications: tracks the last write to each table, and wakes the callers that wait for the next one.

use std::collections::HashMap;
use std::fmt::Debug;
use std::panic::{AssertUnwindSafe, Location, RefUnwindSafe};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot, watch};
use tokio_util::sync::CancellationToken;

use super::table_sources::TableSources;
use super::wake_loop::WakeLoop;
use crate::entry::{Error, Scope};
use crate::state::execution::authorizer::{CORE_PREFIX, SEQUENCES, is_cluster_table};
use crate::state::execution::written_tables::Written;

/// The limit of remembered tables. Above it every table counts as written.
const TABLES_MAX: usize = 4096;

/// The log index of the last write to each table.
#[derive(Debug, Default)]
pub struct TableClock(Mutex<Times>);

#[derive(Debug, Default)]
struct Times {
    /// The last write to each table that may have changed a row.
    changed: HashMap<Arc<str>, u64>,
    everything: u64,
    /// The last change of the schema.
    schema: u64,
    /// The last write to any table.
    any: u64,
    /// The last write to anything but the cluster's own tables.
    application: u64,
    /// The last entry that was noted.
    noted: u64,
    /// The callers that wait for the next entry to be noted.
    awaiting_note: Vec<oneshot::Sender<()>>,
    /// The watches of each table. A write wakes only those of its tables.
    waiting: HashMap<String, Vec<Arc<Notify>>>,
}

// What the lock guards is valid at every moment.
impl RefUnwindSafe for TableClock {}

impl TableClock {
    /// Notes what the entries up to `index` have written. By now, `applied` must have this index.
    pub fn advance(&self, index: u64, written: Written) {
        let mut times = self.0.lock();
        let is_general = written.everything || written.schema || written.has_unknown_empty_write;
        let writes = is_general || !written.tables.is_empty();
        if writes {
            times.any = index;
        }
        if is_general || written.tables.iter().any(|table| !is_cluster_table(table)) {
            times.application = index;
        }
        times.noted = index;
        // Dropping the senders wakes their receivers.
        times.awaiting_note.clear();
        let wake = |waiting: &Vec<Arc<Notify>>| waiting.iter().for_each(|one| one.notify_one());
        if written.everything || times.changed.len() > TABLES_MAX {
            times.everything = index;
            times.changed.clear();
            times.waiting.values().for_each(wake);
            return;
        }
        if written.schema {
            times.schema = index;
            times.waiting.values().for_each(wake);
        }
        // SQLite does not report when AUTOINCREMENT writes to this table.
        let sequences = writes.then_some(SEQUENCES);
        let tables = written.changed.iter().map(|table| &**table).chain(sequences);
        tables.filter_map(|table| times.waiting.get(table)).for_each(wake);
        times.changed.extend(written.changed.into_iter().map(|table| (table, index)));
    }

    /// Whether the entries after `since` have written only the cluster's own tables. `None` until the entries up to
    /// `until` are noted.
    pub(crate) fn has_only_cluster_writes(&self, since: u64, until: u64) -> Option<bool> {
        let times = self.0.lock();
        (times.noted >= until).then_some(times.application <= since)
    }

    /// The index at which a row of these tables, given in lower case, may have changed last. Waits until the entries up
    /// to `until` are noted, which the writer thread does just after it has published their index.
    pub(crate) async fn last_row_change(&self, tables: &[String], until: u64) -> u64 {
        loop {
            let noted = {
                let mut times = self.0.lock();
                if times.noted >= until {
                    return times.last_change(tables, true);
                }
                let (sender, noted) = oneshot::channel();
                times.awaiting_note.push(sender);
                noted
            };
            noted.await.ok();
        }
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

impl Times {
    fn last_change(&self, tables: &[String], follows_schema: bool) -> u64 {
        let schema = if follows_schema { self.schema } else { 0 };
        // Even an insert that is ignored can raise an AUTOINCREMENT counter.
        latest(&self.changed, self.any, tables).max(self.everything).max(schema)
    }
}

fn latest(indexes: &HashMap<Arc<str>, u64>, any: u64, tables: &[String]) -> u64 {
    let index = |table: &String| if table == SEQUENCES { Some(any) } else { indexes.get(table.as_str()).copied() };
    tables.iter().filter_map(index).max().unwrap_or(0)
}

/// A subscription to changes in a set of tables. Created by [`Database::watch_rows`](crate::Database::watch_rows).
#[derive(Debug)]
pub struct Watch {
    /// The watched names, and the tables behind them.
    tables: Vec<String>,
    /// `None` for the daemon's own watches, which name only tables.
    names: Option<Names>,
    follows_schema: bool,
    /// `None` for the daemon's own watches.
    wake_loop: Option<WakeLoop>,
    clock: Arc<TableClock>,
    applied: watch::Receiver<u64>,
    closed: CancellationToken,
    written: Arc<Notify>,
    seen: u64,
}

/// What a watch needs from its database to find the tables behind its names.
pub(crate) trait WatchedSchema: Debug + Send + Sync {
    /// `None` if the schema cannot be read.
    fn table_sources(&self) -> Option<Arc<TableSources>>;
    /// Waits until the replica has all acknowledged changes of the schema, or cannot get them.
    fn catch_up(&self) -> BoxFuture<'static, ()>;
}

/// The names that an application watches.
#[derive(Debug)]
struct Names {
    all: Vec<String>,
    /// Those that must exist, and that no schema has had so far. A rebuild may remove a table for a while.
    unknown: Vec<String>,
    schema: AssertUnwindSafe<Box<dyn WatchedSchema>>,
    /// The schema from which the watch has its tables.
    sources: Option<Arc<TableSources>>,
}

impl Watch {
    #[track_caller]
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
        // A user's definitions change no rows of the daemon's tables, whose watchers would each load the schema.
        let follows_schema = scope == Scope::User || !tables.iter().all(|table| table.starts_with(CORE_PREFIX));
        clock.add(&tables, &written);
        let seen = *applied.borrow();
        let is_own = scope == Scope::Core || tables.iter().all(|it| is_cluster_table(it) || it.starts_with("feed_"));
        let wake_loop = (!is_own).then_some(WakeLoop::new(Location::caller()));
        Watch { tables, names: None, follows_schema, wake_loop, clock, applied, closed, written, seen }
    }

    /// Also watches the tables behind views and shadow tables. With `must_exist`, an unknown name is an error.
    pub(crate) fn resolving(mut self, schema: impl WatchedSchema + 'static, must_exist: bool) -> Watch {
        if self.wake_loop.is_some() {
            let is_checked = |name: &&String| must_exist && !name.is_empty() && !name.starts_with("sqlite_");
            let unknown = self.tables.iter().filter(is_checked).cloned().collect();
            let schema: Box<dyn WatchedSchema> = Box::new(schema);
            let schema = AssertUnwindSafe(schema);
            self.names = Some(Names { all: self.tables.clone(), unknown, schema, sources: None });
        }
        self
    }

    /// Also reports the writes after this log index that precede the watch.
    pub(crate) fn since(mut self, index: u64) -> Watch {
        self.seen = index;
        self
    }

    /// Waits until a change of a watched table has been committed since the last call, or since the watch was created.
    /// Returns a log index; a subsequent read sees all writes up to that index.
    ///
    /// Several writes may be coalesced into one notification, but none is missed. Schema changes and restores also
    /// trigger a notification. Cancel safe.
    ///
    /// # Errors
    /// [`Error::Sql`] if a watched name is neither a table nor a view. [`Error::ShuttingDown`] if the database was
    /// closed.
    pub async fn changed(&mut self) -> Result<u64, Error> {
        self.check_names().await?;
        if let Some(wake_loop) = &mut self.wake_loop {
            wake_loop.begin_wait(&self.tables);
        }
        loop {
            // Reads the applied index first, so that later writes count for the next call.
            let applied = *self.applied.borrow();
            let changed = self.clock.0.lock().last_change(&self.tables, self.follows_schema);
            if changed > self.seen {
                if let Some(wake_loop) = &mut self.wake_loop {
                    wake_loop.end_wait(&self.tables);
                }
                self.seen = applied;
                return Ok(applied);
            }
            tokio::select! {
                () = self.written.notified() => {}
                () = self.closed.cancelled() => return Err(Error::ShuttingDown),
            }
        }
    }

    async fn check_names(&mut self) -> Result<(), Error> {
        self.resolve();
        let Some(names) = self.names.as_ref().filter(|names| names.first_unknown().is_some()) else { return Ok(()) };
        // Another member may just have created the table.
        self.closed.run_until_cancelled(names.schema.catch_up()).await.ok_or(Error::ShuttingDown)?;
        self.resolve();
        let Some(name) = self.names.as_ref().and_then(Names::first_unknown) else { return Ok(()) };
        let message =
            format!("cannot watch {name:?}, which is not a table or view; correct the name, or create it first");
        Err(Error::Sql { message })
    }

    /// Finds the tables behind the names. That is due only after a change of the schema, which notifies the watch. The
    /// clock has the last write to every table, so one that is added late misses nothing.
    fn resolve(&mut self) {
        let Some(names) = self.names.as_mut().filter(|_| !self.closed.is_cancelled()) else { return };
        let sources = names.schema.table_sources();
        let tables = match &sources {
            Some(sources) if names.sources.as_ref().is_some_and(|known| Arc::ptr_eq(known, sources)) => return,
            Some(sources) => {
                names.unknown.retain(|name| !sources.contains(name));
                sources.resolve(&names.all)
            }
            // In doubt, every write notifies.
            None => vec![SEQUENCES.to_owned()],
        };
        names.sources = sources;
        self.clock.remove(&self.tables, &self.written);
        self.clock.add(&tables, &self.written);
        self.tables = tables;
    }
}

impl Names {
    fn first_unknown(&self) -> Option<&String> {
        self.unknown.first().filter(|_| self.sources.is_some())
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.clock.remove(&self.tables, &self.written);
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[tokio::test]
    async fn a_watch_wakes_up_for_its_tables_alone() {
        let clock = Arc::new(TableClock::default());
        let applied = watch::Sender::new(5);
        let write = |index, tables: &[&str]| {
            let written = Written {
                changed: tables.iter().map(|table| Arc::from(*table)).collect(),
                everything: tables.is_empty(),
                ..Written::default()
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
        assert_matches!(watch.changed().await, Err(Error::ShuttingDown));
    }

    #[test]
    fn the_last_change_is_known_as_soon_as_its_entry_is_noted() {
        let clock = TableClock::default();
        let tables = ["t".to_owned()];
        let mut last_change = Box::pin(clock.last_row_change(&tables, 7));
        for (index, expected) in [(6, None), (7, Some(7))] {
            assert_eq!(futures_util::FutureExt::now_or_never(&mut last_change), None);
            clock.advance(index, Written { everything: true, ..Written::default() });
            assert_eq!(futures_util::FutureExt::now_or_never(&mut last_change), expected);
        }
    }

    #[test]
    fn a_definition_wakes_all_watches_but_those_of_the_cluster_for_its_own_tables() {
        let (clock, applied) = (Arc::new(TableClock::default()), watch::Sender::new(5));
        let mut watches =
            [(Scope::User, "core_schema"), (Scope::Core, "t"), (Scope::Core, "core_machines")].map(|(scope, table)| {
                Watch::new(vec![table.into()], scope, clock.clone(), applied.subscribe(), Default::default())
            });
        applied.send_replace(6);
        clock.advance(6, Written { schema: true, ..Written::default() });
        let woken = watches.each_mut().map(|watch| futures_util::FutureExt::now_or_never(watch.changed()).is_some());
        assert_eq!(woken, [true, true, false]);
    }
}
