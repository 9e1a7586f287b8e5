//! What an auto-extension registers is unavailable to new writes, but not to old entries and the stored schema.
#![allow(unsafe_code)]

use std::assert_matches;
use std::cell::Cell;
use std::ffi::{CStr, c_char, c_int, c_void};
use std::time::Duration;

use rusqlite::auto_extension::{AutoExtension, init_auto_extension, register_auto_extension};
use rusqlite::ffi;
use rusqlite::functions::FunctionFlags;

use super::*;
use crate::state::work_unit::Quotas;
use crate::{Budgets, declare_deterministic};

thread_local! {
    /// An auto-extension is for the whole process, so this one acts only on the thread of its test.
    static EXTENSION: Cell<AutoExtension> = const { Cell::new(|_| Ok(())) };
}

const STABLE: FunctionFlags = FunctionFlags::SQLITE_UTF8.union(FunctionFlags::SQLITE_DETERMINISTIC);

struct Leader {
    applier: Applier,
    dir: tempfile::TempDir,
}

impl Leader {
    fn with(extension: AutoExtension) -> Leader {
        unsafe extern "C" fn load(
            connection: *mut ffi::sqlite3,
            message: *mut *mut c_char,
            _: *const ffi::sqlite3_api_routines,
        ) -> c_int {
            // SAFETY: SQLite passes the pointers of the connection that it opens.
            unsafe { init_auto_extension(connection, message, EXTENSION.get()) }
        }
        EXTENSION.set(extension);
        // SAFETY: the extension neither opens a connection nor changes the list of extensions.
        unsafe { register_auto_extension(load) }.unwrap();
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state.db");
        let schema = format!(
            "CREATE TABLE core_schema(kind, version); INSERT INTO core_schema VALUES ('internal', {});
             CREATE TABLE t(a)",
            Level::SAVEPOINTS
        );
        Connection::open(&path).unwrap().execute_batch(&schema).unwrap();
        Leader { applier: Applier::open(&path).unwrap(), dir }
    }

    fn next_entry(&self, body: Body) -> Entry {
        entry_of(self.applier.position().last_applied.map_or(0, |log_id| log_id.index) + 1, Scope::User, body)
    }

    /// Applies an entry that an earlier version has logged.
    #[track_caller]
    fn replay(&mut self, body: Body) {
        let responses = self.applier.apply(&[self.next_entry(body)]).unwrap();
        assert_matches!(responses[0].2, Outcome::Done(_), "{responses:?}");
    }

    /// Runs a new write. Returns the rejection that is logged in place of its SQL.
    fn write(&mut self, sql: &str) -> Option<Failure> {
        let is_script = sql.contains(';');
        let mut entry = self.next_entry(if is_script { script(sql) } else { statement(sql) });
        let request = Decoded::of(&entry).unwrap().requests.remove(0);
        let candidate =
            Candidate { request, preconditions: Vec::new(), client: String::new(), timeout: Duration::from_mins(1) };
        let propose = |command, _| entry.payload = EntryPayload::Normal(command);
        let quotas = Arc::new(Quotas::new(&Budgets::default(), self.dir.path()));
        self.applier.execute_first([candidate].into(), (1, 1), (&Arc::default(), &quotas), propose).unwrap();
        let logged = Decoded::of(&entry).unwrap().requests.remove(0);
        let outcome = self.applier.apply(&[entry]).unwrap().remove(0).2;
        if let Body::Rejected(failure) = logged.write.body {
            return Some(failure);
        }
        assert!(outcome.is_applied(), "{sql}: {outcome:?}");
        None
    }

    #[track_caller]
    fn accepts(&mut self, sql: &str) {
        assert_eq!(self.write(sql), None, "{sql}");
    }

    /// Twice, because SQLite does not authorize a cached statement again.
    #[track_caller]
    fn rejects(&mut self, sql: &str, name: &str) {
        for _ in 0..2 {
            let failure = self.write(sql);
            let call = format!("declare_deterministic({name:?})");
            let is_explained = matches!(&failure, Some(Failure::Refused { message }) if message.contains(&call));
            assert!(is_explained, "{sql}: {failure:?}");
        }
    }
}

fn script(sql: &str) -> Body {
    Body::Script(sql.to_owned())
}

fn statement(sql: &str) -> Body {
    Body::Statements([Statement::new(sql)].into())
}

fn functions(connection: Connection) -> rusqlite::Result<()> {
    connection.create_scalar_function("uuid4", 0, FunctionFlags::SQLITE_UTF8, |_| Ok(rand::random::<i64>()))?;
    connection.create_scalar_function("slug", 1, STABLE, |_| Ok("slug"))?;
    connection.create_collation("backwards", |left, right| right.cmp(left))?;
    module(&connection, c"nothing_at_all");
    tokenizer(&connection, c"mine", c"ascii");
    Ok(())
}

#[test]
fn new_writes_and_definitions_cannot_use_an_extension() {
    let mut leader = Leader::with(functions);
    for (sql, name) in [
        ("INSERT INTO t VALUES (uuid4())", "uuid4"),
        ("INSERT INTO t VALUES (1) RETURNING \"SLUG\"(a)", "slug"),
        ("INSERT INTO t VALUES (1); SELECT slug(1)", "slug"),
        ("CREATE TABLE u(a DEFAULT (slug(1)))", "slug"),
        ("CREATE TABLE u(a CHECK (slug(a)))", "slug"),
        ("CREATE TABLE u(a, b AS (slug(a)))", "slug"),
        ("ALTER TABLE t ADD b AS (slug(a))", "slug"),
        ("ALTER TABLE t ADD b CHECK (uuid4())", "uuid4"),
        ("CREATE INDEX i ON t(slug(a))", "slug"),
        ("CREATE INDEX i ON t(a) WHERE slug(a)", "slug"),
        ("CREATE VIEW v AS SELECT slug(a) FROM t", "slug"),
        ("CREATE TRIGGER r AFTER INSERT ON t BEGIN SELECT slug(1); END", "slug"),
        ("CREATE TEMP TRIGGER r AFTER INSERT ON t BEGIN SELECT slug(1); END; INSERT INTO t VALUES (1)", "slug"),
        ("INSERT INTO t SELECT a FROM t ORDER BY a COLLATE backwards", "backwards"),
        ("CREATE TABLE u(a COLLATE 'Backwards')", "backwards"),
        ("CREATE VIEW v AS SELECT a COLLATE backwards FROM t", "backwards"),
        ("INSERT INTO t SELECT count(*) FROM Nothing_At_All", "nothing_at_all"),
        ("INSERT INTO t SELECT t.a FROM t JOIN nothing_at_all USING (a)", "nothing_at_all"),
        ("CREATE VIEW v AS SELECT 1 FROM t, nothing_at_all", "nothing_at_all"),
        ("CREATE VIRTUAL TABLE f USING fts5(a, tokenize = 'porter mine')", "mine"),
    ] {
        leader.rejects(sql, name);
    }
    // The same names for other things.
    leader.accepts("CREATE TABLE slug(uuid4 slug(10), backwards); INSERT INTO slug(uuid4) VALUES (lower('slug('))");
    leader.accepts(
        "CREATE TABLE nothing_at_all(a); INSERT INTO t SELECT a FROM nothing_at_all ORDER BY a COLLATE NOCASE",
    );
    leader.accepts("ALTER TABLE slug RENAME TO other; ALTER TABLE other DROP COLUMN backwards");
}

#[test]
fn old_entries_and_their_schema_keep_an_extension() {
    let mut leader = Leader::with(functions);
    leader.replay(script(
        "CREATE TABLE old(a COLLATE backwards UNIQUE CHECK (slug(a) > ''), b DEFAULT (slug(1)), c AS (slug(a)) STORED);
         CREATE INDEX i ON old(slug(a));
         CREATE TRIGGER r AFTER INSERT ON old BEGIN INSERT INTO t SELECT slug(count(*)) FROM nothing_at_all; END;
         CREATE VIRTUAL TABLE f USING fts5(a, tokenize = mine);
         CREATE TABLE ids(id DEFAULT (uuid4()), a); CREATE TABLE checked(a CHECK (uuid4() NOT NULL));
         CREATE VIEW random AS SELECT rowid AS id, uuid4() AS a FROM t;
         CREATE VIRTUAL TABLE g USING fts5(a, content = random, content_rowid = id)",
    ));
    leader
        .accepts("INSERT INTO old(a) VALUES ('x'), ('y'); UPDATE old SET a = a || 'z'; INSERT INTO f VALUES ('word')");
    leader.accepts("INSERT INTO ids VALUES (1, 2)");
    // A function without the flag makes the replicas differ. Each replay leaves the statement compiled.
    for sql in [
        "INSERT INTO t VALUES (uuid4())",
        "INSERT INTO ids(a) VALUES (1)",
        "INSERT INTO checked VALUES (1)",
        "INSERT INTO t SELECT a FROM random",
        "INSERT INTO g(g) VALUES ('rebuild')",
        "INSERT INTO ids SELECT 1, a FROM g",
    ] {
        leader.replay(statement(sql));
        leader.rejects(sql, "uuid4");
    }
    leader.accepts("DROP TABLE checked");
}

#[test]
fn replacements_of_allowed_names_are_rejected() {
    let mut leader = Leader::with(|connection| {
        for (name, arguments) in
            [("lower", 1), ("like", 2), ("json_patch", 2), ("match", 2), ("random", -1), ("sqrt", 1)]
        {
            connection.create_scalar_function(name, arguments, STABLE, |_| Ok(1))?;
        }
        connection.create_collation("NOCASE", |left, right| left.to_lowercase().cmp(&right.to_lowercase()))?;
        connection.collation_needed(|connection, name| connection.create_collation(name, str::cmp))?;
        module(&connection, c"json_each");
        module(&connection, c"fts5vocab");
        tokenizer(&connection, c"porter", c"ascii");
        Ok(())
    });
    for (sql, name) in [
        ("INSERT INTO t VALUES (lower('Ä'))", "lower"),
        ("DELETE FROM t WHERE a NOT LIKE 'ä'", "like"),
        ("DELETE FROM t WHERE a MATCH 'ä'", "match"),
        ("INSERT INTO t VALUES (json_patch('{}', '{}'))", "json_patch"),
        ("INSERT INTO t VALUES (random(1))", "random"),
        ("CREATE INDEX i ON t(a COLLATE nocase)", "nocase"),
        ("CREATE INDEX i ON t(a COLLATE on_demand)", "on_demand"),
        ("INSERT INTO t SELECT a FROM json_each", "json_each"),
        ("CREATE VIRTUAL TABLE v USING fts5vocab(f, row)", "fts5vocab"),
        ("CREATE VIRTUAL TABLE f USING fts5(a, tokenize = porter)", "porter"),
    ] {
        leader.rejects(sql, name);
    }
    // The daemon's own `sqrt` replaces the extension's.
    leader.accepts("INSERT INTO t SELECT upper(sqrt(value)) COLLATE rtrim FROM json_tree('4')");

    let mut leader =
        Leader::with(|connection| connection.create_collation("binary", |a, b| a.len().cmp(&b.len()).then(a.cmp(b))));
    leader.rejects("INSERT INTO t VALUES (1)", "binary");
}

#[test]
fn declared_names_are_allowed() {
    let mut leader = Leader::with(|connection| {
        connection.create_scalar_function("declared_function", 0, FunctionFlags::SQLITE_UTF8, |_| Ok(1))?;
        connection.create_scalar_function("soundex", 1, STABLE, |_| Ok(1))?;
        connection.create_collation("declared_collation", str::cmp)?;
        module(&connection, c"declared_module");
        tokenizer(&connection, c"declared_tokenizer", c"ascii");
        Ok(())
    });
    for (sql, name) in [
        ("INSERT INTO t VALUES (declared_function())", "declared_function"),
        ("CREATE INDEX i ON t(soundex(a))", "soundex"),
        ("CREATE INDEX j ON t(a COLLATE declared_collation)", "declared_collation"),
        ("INSERT INTO t SELECT a FROM declared_module", "declared_module"),
        ("CREATE VIRTUAL TABLE f USING fts5(a, tokenize = declared_tokenizer)", "declared_tokenizer"),
    ] {
        leader.rejects(sql, name);
        declare_deterministic(&name.to_uppercase());
        leader.accepts(sql);
    }
}

/// A member that has the name would run the statement.
#[test]
fn a_failure_for_an_unknown_name_is_not_logged() {
    let mut leader = Leader::with(|_| Ok(()));
    for sql in [
        "INSERT INTO t VALUES (uuid4())",
        "INSERT INTO t VALUES (1); INSERT INTO t VALUES (lower(1, 2))",
        "CREATE INDEX i ON t(a COLLATE backwards)",
        "INSERT INTO t SELECT value FROM generate_series(1, 2)",
    ] {
        assert_matches!(leader.write(sql), Some(Failure::Sql { .. }), "{sql}");
    }
}

/// Registers a module whose tables have the column `a` and no rows.
pub(super) fn module(connection: &Connection, name: &CStr) {
    type Table = *mut ffi::sqlite3_vtab;
    type Cursor = *mut ffi::sqlite3_vtab_cursor;
    unsafe extern "C" fn connect(
        connection: *mut ffi::sqlite3,
        _: *mut c_void,
        _: c_int,
        _: *const *const c_char,
        table: *mut Table,
        _: *mut *mut c_char,
    ) -> c_int {
        // SAFETY: SQLite passes valid pointers, and a table of zeros is valid.
        unsafe {
            *table = Box::into_raw(Box::new(std::mem::zeroed()));
            ffi::sqlite3_declare_vtab(connection, c"CREATE TABLE x(a)".as_ptr())
        }
    }
    unsafe extern "C" fn open(_: Table, cursor: *mut Cursor) -> c_int {
        // SAFETY: `cursor` is writable, and a cursor of zeros is valid.
        unsafe { *cursor = Box::into_raw(Box::new(std::mem::zeroed())) };
        ffi::SQLITE_OK
    }
    unsafe extern "C" fn free<T>(pointer: *mut T) -> c_int {
        // SAFETY: `connect` or `open` has boxed it.
        drop(unsafe { Box::from_raw(pointer) });
        ffi::SQLITE_OK
    }
    extern "C" fn plan(_: Table, _: *mut ffi::sqlite3_index_info) -> c_int {
        ffi::SQLITE_OK
    }
    extern "C" fn filter(_: Cursor, _: c_int, _: *const c_char, _: c_int, _: *mut *mut ffi::sqlite3_value) -> c_int {
        ffi::SQLITE_OK
    }
    extern "C" fn is_at_end(_: Cursor) -> c_int {
        1
    }
    static MODULE: std::sync::LazyLock<ffi::sqlite3_module> = std::sync::LazyLock::new(|| ffi::sqlite3_module {
        xCreate: Some(connect),
        xConnect: Some(connect),
        xBestIndex: Some(plan),
        xDisconnect: Some(free),
        xDestroy: Some(free),
        xOpen: Some(open),
        xClose: Some(free),
        xFilter: Some(filter),
        xEof: Some(is_at_end),
        // SAFETY: all fields are integers or optional functions.
        ..unsafe { std::mem::zeroed() }
    });
    let (module, data) = (&raw const *MODULE, std::ptr::null_mut());
    // SAFETY: the connection is open, and the module is static.
    unsafe { ffi::sqlite3_create_module_v2(connection.handle(), name.as_ptr(), module, data, None) };
}

/// Registers the full-text tokenizer `existing` under another name.
pub(super) fn tokenizer(connection: &Connection, name: &CStr, existing: &CStr) {
    use std::ptr::null_mut;
    let (mut api, mut query, mut data): (*mut ffi::fts5_api, _, _) = (null_mut(), null_mut(), null_mut());
    // SAFETY: the connection is open, and the calls follow FTS5's documentation.
    unsafe {
        ffi::sqlite3_prepare_v2(connection.handle(), c"SELECT fts5(?1)".as_ptr(), -1, &raw mut query, null_mut());
        ffi::sqlite3_bind_pointer(query, 1, (&raw mut api).cast(), c"fts5_api_ptr".as_ptr(), None);
        ffi::sqlite3_step(query);
        ffi::sqlite3_finalize(query);
        let mut methods = std::mem::zeroed();
        (*api).xFindTokenizer.unwrap()(api, existing.as_ptr(), &raw mut data, &raw mut methods);
        (*api).xCreateTokenizer.unwrap()(api, name.as_ptr(), data, &raw mut methods, None);
    }
}
