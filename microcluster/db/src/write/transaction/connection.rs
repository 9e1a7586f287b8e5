//! The connections of transactions. Their writes are always rolled back.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;

use super::overlap::Changes;
use crate::entry::{Error, Permissions, RandomKey, Scope, Seed};
use crate::sql::Verb;
use crate::state::work_unit::{WorkUnit, attempt, explain};
use crate::state::{Analysis, DeferredKeys, KnownTables, Replica, Rules, TransactionExecutor, read_applied_index};
use crate::support::tasks;

/// How many idle connections are kept.
const IDLE_MAX: usize = 8;
/// For how many statements a connection keeps the analysis.
const ANALYSES_MAX: usize = 512;
/// The analysis of a longer statement is not kept.
const ANALYSED_BYTES_MAX: usize = 8 << 10;

/// The idle connections.
pub(super) struct Connections {
    idle: Mutex<Vec<Connection>>,
    state_file: watch::Receiver<PathBuf>,
}

/// One SQLite transaction, in which one or more closures run.
///
/// The connection is locked for each statement, and never while application code runs under the write lock. So another
/// thread can roll the transaction back.
#[derive(Default)]
pub(super) struct ConnectionSlot(pub Mutex<Option<Connection>>);

pub(super) struct Connection {
    pub executor: TransactionExecutor,
    path: PathBuf,
    /// The scope that the analyses are valid for.
    scope: Scope,
    /// SQLite reports what a statement does only when it compiles it, and compiled statements are cached.
    analyses: HashMap<String, Arc<Analysis>>,
    /// The version of the schema that the analyses are valid for.
    schema: Option<i64>,
    tables: KnownTables,
    /// `None` until a transaction needs it for this schema.
    deferred_keys: Option<DeferredKeys>,
    pub changes: Changes,
    /// The connection has changed the schema, or was interrupted beyond recovery. No other transaction may use it.
    pub is_spent: bool,
    /// The transaction has run a definition that left the permanent schema as it was. The rollback undoes it.
    has_definitions: bool,
    overwrites_freed_pages: bool,
}

impl ConnectionSlot {
    /// Takes a connection and runs `begin` on it. Returns the log index of the state that it sees.
    pub fn open(&self, connections: &Connections, shared: &Replica, begin: &str) -> Result<u64, Error> {
        let mut slot = self.0.lock();
        let work_unit = WorkUnit::unlimited().charged_to(&shared.quotas, None);
        let opened = work_unit.enter(|| {
            let mut connection: Connection = shared.readers.connect(|path| attempt(|| connections.take(path)))?;
            let index = attempt(|| connection.begin(begin))?;
            attempt(|| connection.executor.load_declarations(shared.access_index.current(), index))?;
            *slot = Some(connection);
            rusqlite::Result::Ok(index)
        });
        opened.map_err(|error| note_corruption(shared, explain(error)))
    }

    /// Rolls the transaction back, and keeps the connection if it can be used again.
    pub fn close(&self, connections: &Connections) {
        let Some(connection) = self.0.lock().take() else { return };
        let executor = &connection.executor;
        // Closing the connection rolls back too.
        if !connection.is_spent && (!executor.is_in_transaction() || executor.engine_execute("ROLLBACK", ()).is_ok()) {
            let mut idle = connections.idle.lock();
            if idle.len() < IDLE_MAX && connection.path == *connections.state_file.borrow() {
                idle.push(connection);
            }
        }
    }
}

impl Connections {
    pub fn new(shared: &Replica) -> Connections {
        Connections { idle: Mutex::default(), state_file: shared.readers.watch_path() }
    }

    /// Closes the idle connections whenever the state file is replaced, because they would keep its disk space.
    pub async fn release_replaced_files(&self) {
        let mut state_file = self.state_file.clone();
        while state_file.changed().await.is_ok() {
            let idle = self.take_all();
            // The file system frees the file in the last `close`.
            drop(tasks::caught(move || drop(idle)).await);
        }
    }

    pub fn take_all(&self) -> Vec<Connection> {
        std::mem::take(&mut *self.idle.lock())
    }

    fn take(&self, path: &Path) -> rusqlite::Result<Connection> {
        let mut idle = self.idle.lock();
        // After a snapshot, the state is another file. After an upgrade, some rules need another connection.
        idle.retain(|connection| connection.path == path && connection.executor.has_present_rules());
        if let Some(connection) = idle.pop() {
            return Ok(connection);
        }
        drop(idle);
        let executor = TransactionExecutor::open(path)?;
        let (path, (analyses, schema, tables, changes, is_spent, has_definitions)) =
            (path.to_owned(), Default::default());
        Ok(Connection {
            executor,
            path,
            scope: Scope::User,
            analyses,
            schema,
            tables,
            deferred_keys: None,
            changes,
            is_spent,
            has_definitions,
            overwrites_freed_pages: true,
        })
    }
}

impl Connection {
    /// The writes are rolled back anyway. But nothing can stop their commit, so they must take as long as it will.
    pub fn overwrite_freed_pages(&mut self, is_on: bool) -> rusqlite::Result<()> {
        if self.overwrites_freed_pages != is_on {
            self.executor.overwrite_freed_pages(is_on)?;
            self.overwrites_freed_pages = is_on;
        }
        Ok(())
    }

    fn begin(&mut self, begin: &str) -> rusqlite::Result<u64> {
        self.executor.engine_execute(begin, ())?;
        let engine = self.executor.engine();
        let index = read_applied_index(engine)?;
        let schema = self.executor.engine_query_row("PRAGMA schema_version", (), |row| row.get(0))?;
        let had_definitions = std::mem::take(&mut self.has_definitions);
        if had_definitions {
            engine.flush_prepared_statement_cache();
        }
        if self.schema.replace(schema) != Some(schema) || had_definitions {
            self.executor.follow_schema()?;
            self.analyses.clear();
            self.tables = KnownTables::default();
            self.deferred_keys = None;
        }
        self.changes = Changes::default();
        Ok(index)
    }

    /// A seed of the kind that all members know.
    pub fn new_seed(&self) -> Seed {
        match self.executor.rules() >= Rules::SecureRandom {
            true => Seed::Secret(RandomKey::random()),
            false => Seed::Predictable(rand::random()),
        }
    }

    /// Prepares the connection for a closure.
    pub fn begin_closure(
        &mut self,
        (time_ms, seed): (i64, Seed),
        scope: Scope,
        permissions: Option<Arc<Permissions>>,
    ) -> rusqlite::Result<()> {
        if std::mem::replace(&mut self.scope, scope) != scope {
            self.analyses.clear();
        }
        self.changes.begin_successor();
        self.executor.begin_closure(time_ms, seed, scope, permissions)
    }

    /// What `sql` would do. Compiles the statement if it is new.
    pub fn analyze(&mut self, sql: &str) -> Result<Arc<Analysis>, Error> {
        if let Some(analysis) = self.analyses.get(sql) {
            return Ok(Arc::clone(analysis));
        }
        let mut analysis = self.executor.analyze(sql)?;
        if analysis.is_ordinary && !self.has_other_schema() && sql.len() <= ANALYSED_BYTES_MAX {
            analysis.footprint = self.executor.footprint(sql, &analysis, &mut self.tables)?;
        }
        let analysis = Arc::new(analysis);
        if analysis.touched.schema || self.analyses.len() >= ANALYSES_MAX {
            self.analyses.clear();
        }
        if !analysis.touched.schema && sql.len() <= ANALYSED_BYTES_MAX {
            self.analyses.insert(sql.to_owned(), Arc::clone(&analysis));
        }
        Ok(analysis)
    }

    /// The result of [`Connection::analyze`], unless that would have to compile the statement.
    pub fn known_analysis(&self, sql: &str) -> Option<&Analysis> {
        self.analyses.get(sql).map(Arc::as_ref)
    }

    /// Runs a statement that may change the schema. If it does, the connection may later plan with statistics that were
    /// rolled back.
    pub fn define<T>(
        &mut self,
        sql: &str,
        run: impl FnOnce(&TransactionExecutor) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let was_spent = std::mem::replace(&mut self.is_spent, true);
        let result = run(&self.executor)?;
        let version = self.executor.engine_query_row("PRAGMA main.schema_version", (), |row| row.get(0));
        if Verb::of(sql) == Verb::Define && version.ok() == self.schema {
            (self.is_spent, self.has_definitions) = (was_spent, true);
        }
        Ok(result)
    }

    /// Whether the deferred foreign keys would let the transactions so far commit. If not, no other may follow.
    pub fn satisfies_deferred_keys(&mut self) -> Result<bool, Error> {
        let keys = self.deferred_keys.map_or_else(|| DeferredKeys::of(self.executor.engine()), Ok)?;
        Ok(match *self.deferred_keys.insert(keys) {
            DeferredKeys::AtCommit => !self.executor.violates_deferred_keys(),
            keys => keys.are_satisfied(&self.executor)?,
        })
    }

    /// Whether the transaction may have changed the schema, including its temporary objects.
    pub fn has_other_schema(&self) -> bool {
        self.is_spent || self.has_definitions
    }

    /// Forgets what statements do, because a rollback may have changed the schema.
    pub fn forget_changed_schema(&mut self) {
        if self.has_other_schema() {
            self.analyses.clear();
        }
    }
}

/// If a transaction finds the state file corrupt, the file is checked and the member rebuilt, as after such a read.
pub(super) fn note_corruption(shared: &Replica, error: Error) -> Error {
    if let Error::Damaged { .. } = error {
        shared.readers.suspect();
    }
    error
}
