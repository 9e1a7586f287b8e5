//! Schema migrations. They form append-only lists, and a list's length is the schema version. The cluster's version is
//! stored in the replicated state, so it changes atomically with the migrations.

mod child_rows;
mod errors;
pub(super) mod journal;
mod kept_triggers;
mod rewrites;
pub(super) mod time_zones;

use std::collections::BTreeMap;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use microcluster_client::sql::statements;
use rusqlite::Connection;

use super::Consistency;
use crate::Database;
use crate::entry::{Error, Statement};
use crate::sql::{Pragma, begins_with, contains, left_unused};
use crate::state::versions::feature_level::{SELECT, from_row};
use crate::state::{APPLICATION_MARKERS, Level, ModuleVersions, SchemaCopy};
use crate::support::internal_handle::{AsInternal, Internal};
use crate::write::{Fence, Transaction};

pub use child_rows::ChildRows;
pub use journal::{Journal, JournalReport};

const TABLE: &str =
    "CREATE TABLE IF NOT EXISTS core_schema(kind TEXT PRIMARY KEY, version INTEGER NOT NULL) STRICT, WITHOUT ROWID";
/// SQLite's message for the constraint with which a script stops itself.
const GUARDED: &str = "NOT NULL constraint failed: core_schema.version";
/// Follows each update in a script. On its own line, because the update may end in a comment.
const UPDATE_END: &str = "\n;\n";

/// A schema migration: one step in the history of an application's schema. Pass all steps to `Builder::schema`.
///
/// ```
/// # mod microcluster { pub use microcluster_db as db; }
/// use microcluster::db::SchemaUpdate;
///
/// let updates = [
///     SchemaUpdate::sql("CREATE TABLE nodes (address TEXT NOT NULL); CREATE TABLE ports (port INTEGER)"),
///     SchemaUpdate::named_function("fill ports", |tx| {
///         for address in tx.query("SELECT address FROM nodes", (), |row| row.get::<_, String>(0))? {
///             let port = address.rsplit(':').next().and_then(|port| port.parse::<u16>().ok());
///             tx.execute("INSERT INTO ports (port) VALUES (?1)", [port])?;
///         }
///         Ok(())
///     }),
/// ];
/// ```
#[derive(Clone)]
pub struct SchemaUpdate {
    update: Update,
    /// Follows the word "migration" in errors.
    name: Option<String>,
    /// The journal that records this migration, and the migration's index there.
    entry: Option<(Arc<dyn Journal>, usize)>,
    child_rows: ChildRows,
    /// How many migration numbers this entry takes: usually 1, several for a squash, and 0 for a squash's placeholders.
    span: u64,
    accepted_changes: Vec<String>,
    /// The daemon's SQL that runs right after this migration.
    sequel: Option<String>,
}

type Function = dyn Fn(&Transaction<'_>) -> Result<(), Error> + Send + Sync;

#[derive(Clone)]
enum Update {
    Sql(Arc<str>),
    Function(Arc<Function>),
}

impl SchemaUpdate {
    /// Creates a migration from one or more SQL statements.
    ///
    /// A pragma such as `foreign_keys=OFF` applies to this migration. To prevent cascading deletes, it also applies to
    /// later migrations of the same upgrade that drop or rename a table, or that are functions. If the migration sets
    /// the pragma after its last write, the setting applies to all later migrations of the upgrade.
    ///
    /// A migration may define a default or trigger with `'localtime'` if a later migration of the same upgrade drops
    /// it, so that a new cluster can still run all of your old migrations. A write that evaluates `'localtime'` still
    /// fails.
    pub fn sql(text: impl Into<String>) -> Self {
        SchemaUpdate {
            update: Update::Sql(text.into().into()),
            name: None,
            entry: None,
            child_rows: ChildRows::Protect,
            span: 1,
            accepted_changes: Vec::new(),
            sequel: None,
        }
    }

    /// Creates a migration from a function, for changes that SQL alone cannot express. The function runs in a
    /// transaction on the leader, possibly more than once, and its writes are replicated to all members. The [migration
    /// timeout](crate::WriteTimeouts::migration) applies. A panic fails the upgrade like an error.
    ///
    /// The name must never change. The cluster records it in place of a checksum, and can then tell this function from
    /// others if it moves in the list. An empty name counts as none.
    pub fn named_function(
        name: impl Into<String>,
        update: impl Fn(&Transaction<'_>) -> Result<(), Error> + Send + Sync + 'static,
    ) -> Self {
        let name = Some(name.into()).filter(|name| !name.is_empty());
        SchemaUpdate { update: Update::Function(Arc::new(update)), name, ..Self::sql("") }
    }

    /// Sets what happens to child rows if this migration drops or rebuilds a table. By default, the upgrade fails if
    /// foreign keys would delete or change them.
    ///
    /// The option is not part of the migration's text, so you can add it to a released migration. It also applies when
    /// the migration runs after an import or a restore.
    ///
    /// ```
    /// # mod microcluster { pub use microcluster_db as db; }
    /// use microcluster::db::{ChildRows, SchemaUpdate};
    ///
    /// let rebuild = "CREATE TABLE new (id INTEGER PRIMARY KEY, name TEXT NOT NULL);
    ///     INSERT INTO new SELECT id, name FROM users; DROP TABLE users; ALTER TABLE new RENAME TO users";
    /// let update = SchemaUpdate::sql(rebuild).child_rows(ChildRows::Keep);
    /// ```
    #[must_use]
    pub fn child_rows(self, child_rows: ChildRows) -> Self {
        SchemaUpdate { child_rows, ..self }
    }
}

impl AsInternal for SchemaUpdate {}

/// What drivers and the daemon know of a migration.
impl Internal<SchemaUpdate> {
    /// Declares that this migration records itself in a journal, which knows it by `index`. Errors use `name`.
    pub fn recorded_in(self, journal: Arc<dyn Journal>, index: usize, name: String) -> SchemaUpdate {
        SchemaUpdate { name: Some(name), entry: Some((journal, index)), ..self.0 }
    }

    /// Adds SQL that runs right after this migration, and is not part of its text.
    pub fn followed_by(self, sql: String) -> SchemaUpdate {
        SchemaUpdate { sequel: Some(sql), ..self.0 }
    }

    /// Whether a driver records it in a table of its own.
    pub fn has_journal(&self) -> bool {
        self.entry.is_some()
    }

    /// The name from [`SchemaUpdate::named_function`].
    pub fn function_name(&self) -> Option<&str> {
        self.name.as_deref().filter(|_| self.text().is_none())
    }

    /// The SQL of this update; `None` for a function.
    pub fn text(&self) -> Option<&str> {
        match &self.update {
            Update::Sql(text) => Some(text),
            Update::Function(_) => None,
        }
    }
}

impl From<&str> for SchemaUpdate {
    fn from(text: &str) -> Self {
        Self::sql(text)
    }
}

impl From<String> for SchemaUpdate {
    fn from(text: String) -> Self {
        Self::sql(text)
    }
}

impl fmt::Debug for SchemaUpdate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.update {
            Update::Sql(text) => f.debug_tuple("SchemaUpdate").field(text).finish(),
            Update::Function(_) => f.write_str("SchemaUpdate(..)"),
        }
    }
}

/// The schema updates of the application's modules, by the name of the module.
pub type ModuleSchemas = BTreeMap<String, Vec<SchemaUpdate>>;

/// Updates to apply once.
#[derive(Clone)]
#[allow(missing_docs)]
pub struct Upgrade<'a> {
    pub from: Level,
    pub to: Level,
    /// All migrations of the daemon's internal tables.
    pub internal: &'a [&'a str],
    /// All migrations of the application's tables.
    pub external: &'a [SchemaUpdate],
    /// All migrations of the application's modules.
    pub modules: &'a ModuleSchemas,
    /// An SQL expression. While it is true, nothing is changed.
    pub unless: &'a str,
    /// SQL that runs before the migrations.
    pub first: &'a str,
    /// SQL that runs after the migrations.
    pub finally: &'a str,
    /// The migrations run for a restore, and are not new. They may change the cluster's tables, as earlier versions
    /// allowed.
    pub is_repeated: bool,
}

/// The level of the cluster in a transaction.
pub fn level_in(tx: &Transaction<'_>) -> Result<Level, Error> {
    Ok(Level::from_rows(tx.query(SELECT, (), from_row)?))
}

impl Database {
    /// A local read is enough, because the upgrade applies only at the level that the caller has read before.
    async fn pending(&self, upgrade: &Upgrade<'_>) -> Result<Vec<SchemaUpdate>, Error> {
        let lists = upgrade.lists();
        if lists.is_empty() {
            return Ok(Vec::new());
        }
        self.read(Consistency::Local, move |connection| pending(connection, &lists)).await
    }

    async fn upgrade_by_functions(&self, upgrade: &Upgrade<'_>, updates: Vec<SchemaUpdate>) -> Result<bool, Error> {
        let (from, to) = (upgrade.from.clone(), upgrade.to.clone());
        let unless = format!("SELECT {}", upgrade.unless);
        let core = self.upgrader(upgrade);
        let applied = core.local_transaction(move |tx| {
            if level_in(tx)? != from || tx.query_row(&unless, (), |row| row.get::<_, bool>(0))? {
                return Ok(false);
            }
            for step in &updates {
                let ran = match &step.update {
                    Update::Sql(text) => tx.execute_batch(text),
                    Update::Function(update) => catch_unwind(AssertUnwindSafe(|| update(tx)))
                        .unwrap_or_else(|panic| Err(errors::panicked(&*panic))),
                };
                ran.map_err(|error| errors::in_any(error, std::slice::from_ref(step)))?;
            }
            tx.execute_batch(&arrived(&to))?;
            Ok(true)
        });
        applied.await
    }

    /// A change of SQLite has no deadline: it rebuilds all indexes, and no operator can make that shorter.
    fn upgrader(&self, upgrade: &Upgrade<'_>) -> Database {
        if upgrade.from.sqlite == upgrade.to.sqlite {
            self.internal().core()
        } else {
            self.internal().core().with_timeout(Duration::MAX)
        }
    }
}

/// Applies and checks migrations.
impl Internal<Database> {
    /// Whether the cluster's own tables have at least this version, such as [`Level::FLOOR`], on this replica.
    /// Then all members know the calls and log entries that came with it. Cheap: a true result is cached,
    /// and until then each call reads a few rows.
    ///
    /// Code that applies log entries uses [`level`](crate::internal::level) instead, because the kept version may
    /// come from a later entry.
    pub fn has_version(&self, version: u64) -> bool {
        self.inner.shared.has_version(version)
    }

    /// Runs statements of a user on a copy of the present schema without rows, and then `look` at that. `None` if they
    /// fail there.
    pub async fn try_on_schema<T: Send + 'static>(
        &self,
        parts: Vec<Statement>,
        look: impl FnOnce(&Connection) -> T + Send + 'static,
    ) -> Result<Option<T>, Error> {
        let permissions = self.caller.permissions.as_deref().cloned();
        let try_them = move |connection: &Connection| {
            let copy = SchemaCopy::of(connection)?;
            Ok(copy.run_parts(parts, permissions)?.is_ok().then(|| look(copy.connection())))
        };
        self.unrestricted().read(Consistency::Local, try_them).await
    }

    /// Applies updates in one log entry if the cluster is still at their first level. Returns whether it was.
    pub async fn upgrade(&self, upgrade: Upgrade<'_>) -> Result<bool, Error> {
        let updates = upgrade.around(self.pending(&upgrade).await?);
        // Texts are applied as they are, for as long as that takes. The writes of a function are recorded first.
        let texts: Option<Vec<&str>> = updates.iter().map(|update| update.internal().text()).collect();
        let Some(texts) = texts else { return self.upgrade_by_functions(&upgrade, updates).await };
        // Another leader may have been faster, or a row may have changed.
        let (mut upgrader, mut start) = (self.upgrader(&upgrade), format!("{TABLE};\n"));
        let is_fenced = self.has_version(Level::EXACT_GUARDS);
        if is_fenced {
            let is_due = format!("({}) IS NOT TRUE", obstacle(&upgrade));
            upgrader = upgrader.internal().fenced(Fence::new(&is_due, Vec::new(), "the upgrade is not due"));
        } else {
            start += &guard(&upgrade);
        }
        let first_line = 1 + start.matches('\n').count();
        match upgrader.script(script(start, &texts, &upgrade.to)).await {
            Ok(_) => Ok(true),
            Err(Error::Fenced { .. }) if is_fenced => Ok(false),
            Err(Error::Constraint { message, .. }) if !is_fenced && message.ends_with(GUARDED) => Ok(false),
            Err(error) => Err(errors::in_script(error, &updates, first_line)),
        }
    }

    /// The SQL with which an upgrade migrates the application's tables, excluding function migrations.
    pub async fn application_texts(&self, upgrade: Upgrade<'_>) -> Result<Vec<String>, Error> {
        let pending = self.pending(&upgrade).await?;
        let updates = Upgrade { internal: &[], finally: "", ..upgrade }.around(pending);
        // As in the log entry, because SQLite stores the text of an index up to its semicolon.
        let end = if updates.iter().all(|update| update.internal().text().is_some()) { UPDATE_END } else { "" };
        Ok(updates.iter().filter_map(|update| update.internal().text()).map(|text| format!("{text}{end}")).collect())
    }
}

impl<'a> Upgrade<'a> {
    /// An unconditional upgrade that has only the migrations of these modules.
    pub fn new(from: Level, to: Level, modules: &'a ModuleSchemas) -> Upgrade<'a> {
        let (unless, first, finally) = ("false", "", "");
        Upgrade { from, to, internal: &[], external: &[], modules, unless, first, finally, is_repeated: false }
    }

    /// The lists of the application and its modules that get a higher version: each with its current version, and its
    /// named migrations up to the new one.
    fn lists(&self) -> Vec<(u64, Vec<SchemaUpdate>)> {
        let external = (self.from.external, self.to.external, self.external, String::new());
        let modules = self.to.modules.versions().map(|(module, to)| {
            let list = self.modules.get(module).map_or(&[][..], Vec::as_slice);
            (self.from.modules.version(module), to, list, format!(" of the module {module}"))
        });
        let lists = std::iter::once(external).chain(modules).filter(|(from, to, ..)| from < to);
        let named = lists.map(|(from, to, list, owner)| {
            let name = |(number, update): (u64, &SchemaUpdate)| {
                let name = update.name.clone().unwrap_or_else(|| number.to_string()) + &owner;
                SchemaUpdate { name: Some(name), ..update.clone() }
            };
            (from, (1..=to).zip(list).map(name).collect())
        });
        named.collect()
    }

    /// All steps of the upgrade, given the pending migrations of the application.
    fn around(&self, pending: Vec<SchemaUpdate>) -> Vec<SchemaUpdate> {
        let index = |version| usize::try_from(version).unwrap_or(usize::MAX);
        let internal = self.internal.get(index(self.from.internal)..index(self.to.internal)).unwrap_or_default();
        let internal = internal.iter().map(|text| SchemaUpdate::sql(*text));
        let [first, finally] = [self.first, self.finally].map(|sql| (!sql.is_empty()).then(|| SchemaUpdate::sql(sql)));
        let [start, end] = match self.is_repeated {
            true => [kept_triggers::removal(&pending), None],
            false => APPLICATION_MARKERS.map(|sql| (!pending.is_empty()).then(|| SchemaUpdate::sql(sql))),
        };
        let pending = child_rows::enforce(confine(time_zones::admit_removed(pending))).into_iter().flat_map(|step| {
            let sequel = step.sequel.clone().map(SchemaUpdate::sql);
            std::iter::once(step).chain(sequel)
        });
        first.into_iter().chain(internal).chain(start).chain(pending).chain(end).chain(finally).collect()
    }
}

/// The migrations of [`Upgrade::lists`] that a database lacks.
fn pending(connection: &Connection, lists: &[(u64, Vec<SchemaUpdate>)]) -> rusqlite::Result<Vec<SchemaUpdate>> {
    let mut report = JournalReport::default();
    lists.iter().try_for_each(|(version, list)| report.add(connection, list, *version))?;
    let all = lists.iter().flat_map(|(_, list)| list).zip(report.applied);
    let pending = all.filter(|(update, is_applied)| !is_applied && !update.internal().is_placeholder());
    Ok(pending.map(|(update, _)| update.clone()).collect())
}

/// The updates as one script. It runs with the cluster's permissions, except between the [`APPLICATION_MARKERS`].
fn script(mut script: String, updates: &[&str], to: &Level) -> String {
    script.extend(updates.iter().flat_map(|update| [*update, UPDATE_END]));
    script + &arrived(to)
}

/// A statement that violates a constraint unless the upgrade is due, so that its script changes nothing. It stands in
/// for a fence in a cluster of 0.2.0, and in a new one, which has no table of levels yet.
fn guard(upgrade: &Upgrade<'_>) -> String {
    format!("INSERT INTO core_schema (kind, version) SELECT 'guard', NULL WHERE {};\n", obstacle(upgrade))
}

/// An SQL expression that is true unless the upgrade is due.
fn obstacle(upgrade: &Upgrade<'_>) -> String {
    let Upgrade { from, to, unless, .. } = upgrade;
    let modules = to.modules.versions().map(|(module, _)| (ModuleVersions::kind(module), from.modules.version(module)));
    let kinds = from.kinds().map(|(kind, version)| (kind.to_owned(), version)).into_iter().chain(modules);
    let elsewhere = kinds.map(|(kind, version)| {
        let first = if kind == "sqlite" { Level::FIRST_SQLITE } else { 0 };
        format!("coalesce((SELECT version FROM core_schema WHERE kind = '{kind}'), {first}) <> {version}")
    });
    let elsewhere: Vec<String> = elsewhere.collect();
    format!("{} OR ({unless})", elsewhere.join(" OR "))
}

/// Records the new level.
fn arrived(to: &Level) -> String {
    // A cluster with the first SQLite has no row for it.
    let kinds = to.kinds().into_iter().filter(|(_, version)| *version != Level::FIRST_SQLITE);
    let modules = to.modules.versions().map(|(module, version)| (ModuleVersions::kind(module), version));
    let kinds = kinds.map(|(kind, version)| (kind.to_owned(), version)).chain(modules);
    let values: Vec<String> = kinds.map(|(kind, version)| format!("('{kind}', {version})")).collect();
    format!("INSERT OR REPLACE INTO core_schema (kind, version) VALUES {}", values.join(", "))
}

/// A setting that a migration has changed and not restored.
struct Leftover {
    statement: String,
    /// No write followed it, so it can only be meant for later migrations.
    is_for_later: bool,
}

/// Puts the default settings before each migration that follows a changed one.
///
/// A table rebuild gets the changed settings instead. It may rely on them, as it can on a single connection, and with
/// foreign keys on it would delete the child rows.
fn confine(migrations: Vec<SchemaUpdate>) -> Vec<SchemaUpdate> {
    let (mut leftovers, mut steps) = (BTreeMap::<String, Leftover>::new(), Vec::new());
    for migration in migrations {
        let sql = || statements(migration.internal().text().unwrap_or_default()).map(|statement| statement.text);
        for (name, Leftover { statement, is_for_later }) in &leftovers {
            let may_rebuild = migration.internal().text().is_none() || sql().any(replaces_table);
            let is_kept = *is_for_later || may_rebuild && name != "ignore_check_constraints";
            let default = || format!("PRAGMA {name} = {}", name == "foreign_keys");
            steps.push(SchemaUpdate::sql(if is_kept { statement.clone() } else { default() }));
        }
        for statement in sql() {
            let Some(pragma) = Pragma::parse(statement) else { continue };
            let Some(is_default) = pragma.sets_default() else { continue };
            let name = pragma.name.to_ascii_lowercase();
            if is_default {
                leftovers.remove(&name);
            } else {
                let is_for_later = left_unused(sql()).is_some();
                leftovers.insert(name, Leftover { statement: statement.to_owned(), is_for_later });
            }
        }
        steps.push(migration);
    }
    steps
}

fn replaces_table(sql: &str) -> bool {
    begins_with(sql, &["DROP", "TABLE"]) || begins_with(sql, &["ALTER"]) && contains(sql, "RENAME")
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::level;

    const INTERNAL: [&str; 2] = ["CREATE TABLE a (x) -- a comment", "ALTER TABLE a ADD COLUMN y"];

    fn level_of(internal: u64, external: u64, extensions: u64) -> Level {
        Level { internal, external, extensions, ..Level::default() }
    }

    fn run(db: &Connection, from: Level, to: Level, unless: &str) -> rusqlite::Result<()> {
        let external = ["CREATE TABLE b (x);", "INSERT INTO b VALUES (1)"].map(SchemaUpdate::from);
        let modules = ModuleSchemas::from([("m".to_owned(), vec!["CREATE TABLE c (x)".into(), "DROP TABLE c".into()])]);
        let upgrade = Upgrade { internal: &INTERNAL, external: &external, unless, ..Upgrade::new(from, to, &modules) };
        let updates = upgrade.around(pending(db, &upgrade.lists())?);
        let texts: Vec<&str> = updates.iter().map(|update| update.internal().text().unwrap()).collect();
        // As on the writer thread: all or nothing.
        db.execute_batch("SAVEPOINT s")?;
        let run = db.execute_batch(&script(format!("{TABLE};\n{}", guard(&upgrade)), &texts, &upgrade.to));
        db.execute_batch(if run.is_ok() { "RELEASE s" } else { "ROLLBACK TO s; RELEASE s" })?;
        run
    }

    #[test]
    fn updates_apply_only_at_the_level_that_they_start_from() {
        let db = Connection::open_in_memory().unwrap();
        assert_eq!(level(&db).unwrap(), Level::default());
        run(&db, Level::default(), level_of(1, 1, 2), "false").unwrap();
        assert_eq!(level(&db).unwrap(), level_of(1, 1, 2));
        run(&db, level_of(1, 1, 2), level_of(2, 2, 2), "false").unwrap();
        let elsewhere = run(&db, level_of(1, 1, 2), level_of(2, 2, 2), "false").unwrap_err();
        assert!(elsewhere.to_string().starts_with(GUARDED), "{elsewhere}");
        db.execute("INSERT INTO a (x, y) VALUES (1, 2)", []).unwrap();
        assert_eq!(db.query_row("SELECT count(*) FROM b", [], |row| row.get::<_, i64>(0)).unwrap(), 1, "once");
        run(&db, level_of(2, 2, 2), level_of(2, 2, 3), "EXISTS (SELECT 1 FROM a)").unwrap_err();
        assert_eq!(level(&db).unwrap(), level_of(2, 2, 2), "the condition stops the upgrade");
    }

    #[test]
    fn a_module_continues_from_its_own_version() {
        let db = Connection::open_in_memory().unwrap();
        let with_module = |version| {
            let modules = BTreeMap::from([("m".to_owned(), version)]).into();
            Level { modules, ..level_of(1, 1, 0) }
        };
        run(&db, Level::default(), level_of(1, 1, 0), "false").unwrap();
        run(&db, level_of(1, 1, 0), with_module(Some(1)), "false").unwrap();
        assert_eq!(level(&db).unwrap(), with_module(Some(1)));
        run(&db, level_of(1, 1, 0), with_module(Some(1)), "false").unwrap_err();
        run(&db, with_module(Some(1)), with_module(None), "false").unwrap();
        assert_eq!(level(&db).unwrap(), with_module(Some(1)), "a module that was given up stays as it is");
        run(&db, with_module(Some(1)), with_module(Some(2)), "false").unwrap();
        assert!(db.execute("INSERT INTO c VALUES (1)", []).is_err(), "the second update has dropped it");
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn knows_the_version_of_the_clusters_own_tables() {
        let cluster = crate::harness::Cluster::new(1).await;
        let db = cluster.db(1);
        assert!(db.internal().has_version(Level::EXACT_GUARDS) && !db.internal().has_version(Level::EXACT_GUARDS + 1));
        let from = db.read(Consistency::Local, level).await.unwrap();
        let to = Level { internal: Level::EXACT_GUARDS + 1, ..from.clone() };
        let modules = &ModuleSchemas::new();
        let upgrade = Upgrade::new(from, to, modules);
        assert!(db.internal().upgrade(upgrade).await.unwrap());
        assert!(db.internal().has_version(Level::EXACT_GUARDS + 1));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn an_upgrade_that_is_not_due_changes_nothing_at_either_level() {
        for internal in [Level::FLOOR, Level::EXACT_GUARDS] {
            let cluster = crate::harness::Cluster::at_level(2, internal).await;
            let (db, modules) = (cluster.db(2), &ModuleSchemas::new());
            let from = db.read(Consistency::Linearizable, level).await.unwrap();
            let to = Level { extensions: from.extensions + 1, ..from.clone() };
            let finally = "CREATE TABLE once (a)";
            let due = Upgrade { unless: "NULL", finally, ..Upgrade::new(from, to, modules) };
            assert!(!db.internal().upgrade(Upgrade { unless: "true", ..due.clone() }).await.unwrap());
            assert!(db.internal().upgrade(due.clone()).await.unwrap());
            assert!(!db.internal().upgrade(due).await.unwrap(), "the cluster has left that level");
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_change_of_sqlite_has_no_deadline() {
        let cluster = crate::harness::Cluster::new(1).await;
        let db = cluster.db(1).with_timeouts(crate::WriteTimeouts::default().migration(Duration::from_nanos(1)));
        let from = db.read(Consistency::Local, level).await.unwrap();
        let finally =
            "CREATE TABLE slow AS WITH RECURSIVE n (i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n LIMIT 9999)
            SELECT i FROM n; REINDEX";
        let modules = &ModuleSchemas::new();
        let upgrade = |to| {
            let from = from.clone();
            db.internal().upgrade(Upgrade { finally, ..Upgrade::new(from, to, modules) })
        };
        let migration = upgrade(Level { external: 1, ..from.clone() }).await;
        assert_matches!(migration, Err(Error::TooLong { .. }));
        assert!(upgrade(Level { sqlite: from.sqlite + 1, ..from.clone() }).await.unwrap());
    }

    #[test]
    fn levels_are_compared_part_by_part() {
        let (one, other) = (level_of(3, 1, 4), level_of(2, 2, 4));
        assert!(one.is_behind(&other) && other.is_behind(&one) && !one.is_behind(&one));
        assert_eq!(one.lowest(&other), level_of(2, 1, 4));
        assert_eq!(one.highest(&other), level_of(3, 2, 4));
    }
}
