//! The pool of read-only connections. A read sees a consistent snapshot and never waits for the writer.

mod cached_view;
mod permissions;
mod raw_connection;
mod read_set;
mod read_transaction;

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use rusqlite::config::DbConfig;
use rusqlite::{Connection, OpenFlags, Statement, StatementStatus};
use tokio::sync::{Semaphore, watch};

use super::table_sources::TableSources;
use super::table_watch::TableClock;
use super::tables_read::TablesRead;
use crate::entry::{Error, Scope};
use crate::sql::{Directive, may_have_mistake, mistake};
use crate::state::disk::corruption::Corruption;
use crate::state::execution::authorizer::{Guard, Mode};
use crate::state::execution::determinism::{self, Deadline};
use crate::state::execution::statement_cache::{CacheSize, STATEMENTS_CACHED};
use crate::state::position::read_applied_index;
use crate::state::work_unit::{self, WorkUnit, vfs};
use cached_view::{CachedView, Idle};
use read_transaction::Pinned;

pub(crate) use read_transaction::ReadTransaction;

/// A running read checks its deadline after this many steps of SQLite's virtual machine. With values of many megabytes,
/// some steps take more than 10 ms.
const STEPS_PER_CHECK: i32 = 500;

/// Reads with more time than this can sort large values.
const SHORT_READ_MAX: Duration = Duration::from_millis(100);
/// The memory for pages of a read, in KiB. SQLite also sorts in it, and writes one run after the other to a temporary
/// file. Then it needs a row of each run at the same time, so with few large runs it needs the least memory.
const PAGES_KIB: u32 = 2_000;
const PAGES_FOR_SORTING_KIB: u32 = 16_000;
/// Maximum number of concurrent reads with that memory. Hundreds of reads may run.
const SORTING_MAX: usize = 2;
/// A read gets that memory only if its client can spare this much: pages, the rows to sort, and as much again.
const SORTING_BYTES: usize = (PAGES_FOR_SORTING_KIB as usize * 4) << 10;
/// How long the read of all names in the schema may take.
const SCHEMA_READ_TIMEOUT: Duration = Duration::from_secs(1);

/// Provides read-only connections to the present state file.
pub struct Readers {
    pool: Mutex<Pool>,
    kept_view: CachedView,
    pinned: Pinned,
    tables: OnceLock<Arc<TableClock>>,
    corruption: Arc<Corruption>,
    /// The present state file, for those that keep connections of their own.
    switched: watch::Sender<PathBuf>,
    /// A place for each read with memory for sorting.
    sorting: Semaphore,
    /// With the generation of the pool in which they were read.
    table_sources: Mutex<Option<(u64, Arc<TableSources>)>>,
}

struct Pool {
    path: PathBuf,
    generation: u64,
    idle: Idle,
}

/// One read-only connection.
pub struct Reader {
    connection: Connection,
    guard: Guard,
    generation: u64,
    cache_size: CacheSize,
    /// A read has run to its end, so the schema and its statistics are loaded completely.
    is_initialised: Cell<bool>,
    /// A stopped read may have left the connection half-initialised. It must be closed.
    is_spent: Cell<bool>,
    /// How many functions, collations and modules it has, once [`Reader::lend`] has counted them.
    definitions: Cell<Option<usize>>,
    /// The application may have defined something on it, so no other read may use it.
    is_customised: Cell<bool>,
}

impl Readers {
    /// A pool of connections to `path`, which asks `corruption` for a check if the file seems corrupt.
    pub fn new(path: PathBuf, corruption: Arc<Corruption>) -> Readers {
        let (sorting, switched) = (Semaphore::new(SORTING_MAX), watch::Sender::new(path.clone()));
        let pool = Mutex::new(Pool { path, generation: 0, idle: Idle::default() });
        let (kept_view, pinned, tables, table_sources) = Default::default();
        Readers { pool, kept_view, pinned, tables, corruption, switched, sorting, table_sources }
    }

    /// Lets read transactions find out which tables were written since they began.
    pub(crate) fn follow(&self, tables: Arc<TableClock>) {
        self.tables.get_or_init(|| tables);
    }

    /// Opens new connections on `path`. Running reads continue on their file.
    pub fn switch(&self, path: PathBuf) {
        let mut pool = self.pool.lock();
        pool.path.clone_from(&path);
        pool.generation += 1;
        pool.idle.clear();
        drop(pool);
        self.switched.send_replace(path);
        self.unpin_all();
        self.pause_view();
        self.resume_view();
    }

    /// Called by the writer thread after a change of the schema, before its entry counts as applied. An idle connection
    /// would compile the next statement with the schema that it knows, and could report an error.
    pub fn forget_schema(&self) {
        let mut pool = self.pool.lock();
        pool.generation += 1;
        pool.idle.clear();
    }

    /// Called by the writer thread before a transaction. Ends the view that is kept for reads.
    pub fn pause_view(&self) {
        if let Some(reader) = self.kept_view.pause() {
            self.put_back(reader);
        }
    }

    /// Called by the writer thread after a commit and its part of a checkpoint.
    pub fn resume_view(&self) {
        self.kept_view.resume();
    }

    /// Removes the connections that a burst has left in the pool. Dropping them blocks.
    pub fn take_expired(&self) -> Vec<Reader> {
        self.pool.lock().idle.take_expired()
    }

    /// Closes all idle connections, and keeps no view any more.
    pub fn close_idle(&self) {
        self.unpin_all();
        self.pool.lock().idle.clear();
        self.kept_view.close();
    }

    /// The tables behind each name of the schema, read once after each change of it. `None` if that read fails.
    pub(crate) fn table_sources(&self) -> Option<Arc<TableSources>> {
        let generation = self.pool.lock().generation;
        if let Some((_, sources)) = self.table_sources.lock().as_ref().filter(|(known, _)| *known == generation) {
            return Some(Arc::clone(sources));
        }
        let read = self.with(SCHEMA_READ_TIMEOUT, |reader| Ok(reader.engine_query(TableSources::load)?));
        let sources = Arc::new(read.inspect_err(|error| tracing::debug!(%error, "cannot read the schema")).ok()?);
        *self.table_sources.lock() = Some((generation, Arc::clone(&sources)));
        Some(sources)
    }

    /// The present state file.
    pub fn path(&self) -> PathBuf {
        self.pool.lock().path.clone()
    }

    /// Changes when the state file is replaced.
    pub fn watch_path(&self) -> watch::Receiver<PathBuf> {
        self.switched.subscribe()
    }

    /// Calls `open` with the path of the state file, and again if a snapshot, a restore or a vacuum has replaced and
    /// deleted the file meanwhile. `open` must read from the file, because SQLite opens the write-ahead log only then.
    pub fn connect<T>(&self, open: impl Fn(&Path) -> T) -> T {
        loop {
            let path = self.path();
            let opened = open(&path);
            if self.pool.lock().path == path {
                return opened;
            }
        }
    }

    /// Runs `read` on a connection, and interrupts its SQL when it takes longer than `limit`.
    pub fn with<T>(&self, limit: Duration, read: impl FnOnce(&Reader) -> Result<T, Error>) -> Result<T, Error> {
        self.with_work_unit(&WorkUnit::new(limit), read)
    }

    /// As [`Readers::with`], with the deadline and the cancellation of `work_unit`.
    pub fn with_work_unit<T>(
        &self,
        work_unit: &WorkUnit,
        read: impl FnOnce(&Reader) -> Result<T, Error>,
    ) -> Result<T, Error> {
        self.run(self.take_for(work_unit)?, work_unit, read)
    }

    /// As [`Readers::with`], on a new connection.
    pub fn with_new<T>(
        &self,
        work_unit: &WorkUnit,
        read: impl FnOnce(&Reader) -> Result<T, Error>,
    ) -> Result<T, Error> {
        self.run(self.open_for(work_unit)?, work_unit, read)
    }

    fn run<T>(
        &self,
        reader: Reader,
        work_unit: &WorkUnit,
        read: impl FnOnce(&Reader) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let (mut read, mut value) = (Some(read), None);
        self.run_erased(reader, work_unit, &mut |reader| {
            value = read.take().map(|read| read(reader)).transpose()?;
            Ok(())
        })?;
        value.ok_or_else(|| Error::Fatal("a read did not run".to_owned()))
    }

    /// Not generic, so that it is compiled once instead of for each query.
    fn run_erased(
        &self,
        reader: Reader,
        work_unit: &WorkUnit,
        read: &mut dyn FnMut(&Reader) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let result = self.run_on(&reader, work_unit, read);
        // A connection with an open transaction is closed, because it would pin the write-ahead log.
        if reader.connection.is_autocommit() {
            self.put_back(reader);
        }
        self.kept_view.note_read(|| self.take());
        result
    }

    fn run_on<T>(
        &self,
        reader: &Reader,
        work_unit: &WorkUnit,
        read: impl FnOnce(&Reader) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let limit = work_unit.timeout();
        let sorting = self
            .sorting
            .try_acquire()
            .ok()
            .filter(|_| limit > SHORT_READ_MAX && work_unit.has_memory_for(SORTING_BYTES));
        if sorting.is_some() {
            reader.set_page_memory(PAGES_FOR_SORTING_KIB)?;
        }
        reader.guard.set_mode(Mode::Read);
        let allocated = work_unit::allocated_bytes();
        let result = work_unit.run(|| read(reader));
        let is_intact = result.is_ok() || reader.is_initialised.get() && work_unit.is_only_late();
        reader.is_initialised.set(is_intact);
        let has_usual_memory = sorting.is_none() || is_intact && reader.set_page_memory(PAGES_KIB).is_ok();
        reader.is_spent.set(!is_intact || !has_usual_memory);
        reader.cache_size.limit(&reader.connection, &reader.guard, allocated);
        match result.map_err(|reason| work_unit.error("the read", reason))? {
            Err(error @ Error::Damaged { .. }) => {
                self.suspect();
                Err(error)
            }
            Err(Error::Sql { .. } | Error::Refused { .. }) if reader.guard.was_rejected() => {
                Err(Error::Refused { message: reader.guard.take_rejection().unwrap_or_default() })
            }
            result => result,
        }
    }

    /// Has the state file checked, after SQLite has reported a corrupt file. That may have been another file: one of
    /// the application, or one that a snapshot has replaced.
    pub fn suspect(&self) {
        if self.corruption.verdict().is_none() {
            self.corruption.request_check();
        }
    }

    fn take(&self) -> Result<Reader, Error> {
        let idle = self.pool.lock().idle.pop();
        idle.map_or_else(|| self.open(), Ok)
    }

    fn take_for(&self, work_unit: &WorkUnit) -> Result<Reader, Error> {
        let idle = self.pool.lock().idle.pop();
        idle.map_or_else(|| self.open_for(work_unit), Ok)
    }

    fn open_for(&self, work_unit: &WorkUnit) -> Result<Reader, Error> {
        work_unit.run(|| self.open()).map_err(|reason| work_unit.error("the read", reason))?
    }

    fn open(&self) -> Result<Reader, Error> {
        let opened = self.connect(|path| {
            let generation = self.pool.lock().generation;
            work_unit::attempt(|| Reader::open(path, generation))
        });
        opened.map_err(work_unit::explain)
    }

    fn put_back(&self, reader: Reader) {
        let mut pool = self.pool.lock();
        let is_reusable = !reader.is_spent.get() && !reader.is_customised.get();
        if reader.generation == pool.generation && is_reusable {
            pool.idle.push(reader);
        }
    }
}

impl Reader {
    fn open(path: &Path, generation: u64) -> rusqlite::Result<Reader> {
        // From 3.55 on, SQLite loads no triggers from a file that is opened read-only, and readers also compile writes.
        let mut connection = open_query_only(path, OpenFlags::SQLITE_OPEN_READ_WRITE)?;
        connection.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)?;
        // Opens the write-ahead log. An error recurs in the first read, which checks for corruption.
        connection.execute_batch("PRAGMA schema_version").ok();
        connection.set_prepared_statement_cache_capacity(STATEMENTS_CACHED);
        connection.progress_handler(STEPS_PER_CHECK, Some(work_unit::should_stop))?;
        determinism::bound_values(&connection)?;
        determinism::install_texts(&connection, &Arc::new(Deadline))?;
        determinism::install_for_reads(&connection)?;
        let guard = Guard::install(&mut connection)?;
        let (cache_size, is_initialised, is_spent, definitions, is_customised) = Default::default();
        Ok(Reader { connection, guard, generation, cache_size, is_initialised, is_spent, definitions, is_customised })
    }

    /// The connection, for SQL that only reads.
    pub fn connection(&self) -> &Connection {
        &self.connection
    }

    /// Fails if `sql`, from which `prepared` was compiled, has a [`mistake`]. A statement that has run has passed
    /// before, because a connection does not outlast its schema.
    pub(crate) fn check_mistakes(&self, prepared: &Statement<'_>, sql: &str) -> Result<(), Error> {
        if prepared.get_status(StatementStatus::Run) > 0 || !may_have_mistake(sql) {
            return Ok(());
        }
        self.engine_query(|connection| mistake(connection, sql))?.map_or(Ok(()), |message| Err(Error::Sql { message }))
    }

    /// Runs `read` in one transaction, so that all its statements see the same state.
    pub fn in_transaction<T>(&self, read: impl FnOnce(&Connection) -> Result<T, Error>) -> Result<T, Error> {
        self.engine("BEGIN")?;
        let result = read(&self.connection);
        self.engine("COMMIT")?;
        result
    }

    /// Runs `read`, which uses the raw connection, and notes the tables that it reads.
    pub(crate) fn recording<T>(&self, tables: &TablesRead, read: impl FnOnce() -> T) -> T {
        // SQLite names the tables only while it compiles.
        self.connection.flush_prepared_statement_cache();
        self.guard.take_touched();
        let result = read();
        tables.note_names(self.guard.take_touched().reads.iter().map(String::as_str));
        result
    }

    /// Lets `compile` see foreign keys as on or off. With them, a write needs its parent tables to compile.
    pub fn with_foreign_keys<T>(&self, are_on: bool, compile: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
        if are_on {
            return compile();
        }
        self.connection.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY, false)?;
        let compiled = compile();
        self.connection.flush_prepared_statement_cache();
        self.connection.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY, true)?;
        compiled
    }

    fn set_page_memory(&self, kib: u32) -> rusqlite::Result<()> {
        self.engine(&format!("PRAGMA cache_size = -{kib}"))
    }

    /// Begins a transaction on the present state, and returns its log index.
    fn begin_view(&self) -> rusqlite::Result<u64> {
        self.engine("BEGIN")?;
        // SQLite pins the state with the first statement.
        self.engine_query(read_applied_index)
    }

    /// The last compiled statement, if it is a directive.
    pub fn take_directive(&self) -> Option<Directive> {
        self.guard.take_directive()
    }

    /// Whether the last compiled statement asks for a write before it.
    pub fn take_asks_for_last_write(&self) -> bool {
        self.guard.take_asks_for_last_write()
    }

    /// Lets callers compile statements that write, to recognise them. Such statements still cannot run.
    pub fn as_writer(&self, scope: Scope) {
        self.guard.set_mode(Mode::Look(scope));
    }

    fn engine(&self, sql: &str) -> rusqlite::Result<()> {
        // Not through the statement cache, where a text of a user can be the same, compiled as a directive.
        self.engine_query(|connection| connection.execute_batch(sql))
    }

    fn engine_query<T>(&self, query: impl FnOnce(&Connection) -> rusqlite::Result<T>) -> rusqlite::Result<T> {
        let mode = self.guard.swap_mode(Mode::Engine);
        let done = query(&self.connection);
        self.guard.swap_mode(mode);
        done
    }
}

/// A connection that cannot write.
pub(crate) fn open_read_only(path: &Path) -> rusqlite::Result<Connection> {
    open_query_only(path, OpenFlags::SQLITE_OPEN_READ_ONLY)
}

/// A connection whose statements cannot write, with any `access` to the file.
fn open_query_only(path: &Path, access: OpenFlags) -> rusqlite::Result<Connection> {
    let connection = vfs::open(path, access | OpenFlags::SQLITE_OPEN_NO_MUTEX, None)?;
    connection.execute_batch(
        // Reading connections also find the tables that a statement would write, including those of triggers on
        // replaced rows. With a trusted schema, views can use full-text search.
        "PRAGMA query_only = ON; PRAGMA trusted_schema = ON; PRAGMA busy_timeout = 5000; PRAGMA foreign_keys = ON;
         PRAGMA recursive_triggers = ON",
    )?;
    determinism::install_for_schema(&connection)?;
    Ok(connection)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn connections_work_when_the_file_is_replaced_before_their_first_read() {
        let dir = tempfile::tempdir().unwrap();
        let (old, new) = (dir.path().join("old.db"), dir.path().join("new.db"));
        // Stays open, so that the table is only in the write-ahead log.
        let writer = Connection::open(&old).unwrap();
        writer.execute_batch("PRAGMA journal_mode = WAL; CREATE TABLE t AS SELECT 1 AS a").unwrap();
        Connection::open(&new).unwrap().execute_batch("CREATE TABLE t AS SELECT 2 AS a").unwrap();
        let readers = Readers::new(old.clone(), Arc::default());
        let before = readers.open().unwrap();
        let during = readers.connect(|path| {
            if path == old.as_path() {
                readers.switch(new.clone());
                for name in ["old.db", "old.db-wal", "old.db-shm"] {
                    std::fs::remove_file(dir.path().join(name)).unwrap();
                }
            }
            Reader::open(path, 0)
        });
        for (reader, expected) in [(before, 1), (during.unwrap(), 2)] {
            let found = reader.connection().query_row("SELECT a FROM t", [], |row| row.get::<_, i64>(0));
            assert_eq!(found.unwrap(), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_connections_of_a_burst_are_kept_until_they_expire() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state.db");
        Connection::open(&path).unwrap().execute_batch("CREATE TABLE t(a)").unwrap();
        let readers = Readers::new(path, Arc::default());
        let burst: Vec<Reader> = (0..32).map(|_| readers.take().unwrap()).collect();
        burst.into_iter().for_each(|reader| readers.put_back(reader));
        for (pause, expected) in [(9, 32), (2, 8)] {
            tokio::time::advance(Duration::from_secs(pause)).await;
            drop(readers.take_expired());
            assert_eq!(readers.pool.lock().idle.len(), expected);
        }
    }

    #[test]
    fn connections_expire_without_a_write() {
        crate::tests::virtual_time::run(async || {
            let cluster = crate::harness::Cluster::new(1).await;
            let db = cluster.db(1);
            let readers = &db.inner.shared.readers;
            let burst: Vec<Reader> = (0..32).map(|_| readers.take().unwrap()).collect();
            burst.into_iter().for_each(|reader| readers.put_back(reader));
            tokio::time::sleep(Duration::from_secs(25)).await;
            assert!(readers.pool.lock().idle.len() <= 8);
        });
    }

    /// The index has an entry for a missing row. A read finds the corruption, but a check of the pages alone would not.
    #[tokio::test]
    async fn a_read_that_meets_a_damaged_index_requests_a_check() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state.db");
        let script = "CREATE TABLE t(k TEXT, v TEXT); CREATE INDEX i ON t(k);
                      INSERT INTO t VALUES ('key1', 'one'), ('key2', 'two'), ('key3', 'three')";
        Connection::open(&path).unwrap().execute_batch(script).unwrap();
        let mut bytes = std::fs::read(&path).unwrap();
        // An entry of the index is a key, followed by the row's id.
        let entry = b"key2\x02";
        let at = bytes.windows(entry.len()).position(|window| window == entry).unwrap() + entry.len() - 1;
        bytes[at] = 77;
        std::fs::write(&path, bytes).unwrap();
        let corruption = Arc::<Corruption>::default();
        let is_requested = || futures_util::FutureExt::now_or_never(corruption.check_requested()).is_some();
        let readers = Readers::new(path.clone(), Arc::clone(&corruption));
        let read = |sql: &'static str| {
            readers.with(Duration::from_secs(5), move |reader| {
                Ok(reader.connection().query_row(sql, [], |row| row.get::<_, String>(0))?)
            })
        };
        assert_eq!(read("SELECT v FROM t NOT INDEXED WHERE k = 'key2'").unwrap(), "two");
        assert!(!is_requested());
        let found = read("SELECT v FROM t WHERE k = 'key2'");
        assert_matches!(found, Err(Error::Damaged { .. }));
        assert!(is_requested());
        let findings = crate::state::Findings::of_file(&open_read_only(&path).unwrap()).unwrap();
        assert_eq!(findings.suspicion().unwrap(), "index i does not match its table");
    }
}
