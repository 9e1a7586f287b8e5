//! What a restore rejects, and what it accepts with a warning.

use std::assert_matches;

use rusqlite::functions::FunctionFlags;

use super::*;
use crate::state::execution::determinism::math;

/// The table by which a file counts as the state of a cluster.
const CLUSTER: &str = "CREATE TABLE core_schema(kind TEXT PRIMARY KEY, version INTEGER);";

/// Prepares a file that another application wrote, which has its own function and collation. Returns the warnings.
fn prepare(script: &str) -> Result<Vec<String>, ApplicationFileError> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("file");
    let application = Connection::open(&path).unwrap();
    math::install(&application).unwrap();
    let flags = FunctionFlags::SQLITE_DETERMINISTIC;
    application.create_scalar_function("slug", 1, flags, |context| context.get::<String>(0)).unwrap();
    application.execute_batch("PRAGMA foreign_keys = OFF; PRAGMA synchronous = OFF").unwrap();
    application.execute_batch(script).unwrap();
    drop(application);
    let prepared = keep_application_tables(&path, &[], &["CREATE TABLE core_cluster_members(name)"])?;
    assert!(!content(&path).contains("CREATE TABLE core_"));
    Ok(prepared.warnings)
}

/// Replaces a string in the stored definitions, to get a schema that this build of SQLite cannot create.
fn rewrite(from: &str, to: &str) -> String {
    format!("PRAGMA writable_schema = ON; UPDATE sqlite_schema SET sql = replace(sql, '{from}', '{to}')")
}

#[test]
fn sqlite_names_the_module_of_a_virtual_table() {
    for definition in
        ["docs\nUSING fts5(a)", "docs USING\t\"FTS5\"(a)", "\"a using b\" USING fts5(a)", "d/**/USING/**/fts5(a)"]
    {
        assert_matches!(prepare(&format!("CREATE VIRTUAL TABLE {definition}")).as_deref(), Ok([]), "{definition}");
    }
    let disguised = prepare("CREATE VIRTUAL TABLE \"x using fts5\" USING rtree(id, low, high)").unwrap_err();
    assert_matches!(&disguised, ApplicationFileError::Virtual { module, .. } if module == "rtree");
    let unknown = prepare(&format!("CREATE VIRTUAL TABLE f USING fts5(a); {}", rewrite("fts5", "fts5x"))).unwrap_err();
    assert_matches!(&unknown, ApplicationFileError::Virtual { module, .. } if module == "fts5x");
}

#[test]
fn the_largest_rowid_is_rejected_unless_a_cluster_held_it() {
    for script in [
        "CREATE TABLE t(id INTEGER PRIMARY KEY); INSERT INTO t VALUES (9223372036854775807)",
        "CREATE TABLE t(rowid); INSERT INTO t(oid) VALUES (9223372036854775807)",
        "CREATE TABLE t(rowid, oid, _rowid_, id INTEGER PRIMARY KEY); INSERT INTO t(id) VALUES (9223372036854775807)",
        "CREATE VIRTUAL TABLE t USING fts5(a); INSERT INTO t(rowid, a) VALUES (9223372036854775807, 'a')",
    ] {
        assert_matches!(prepare(script), Err(ApplicationFileError::LargestRowid { .. }), "{script}");
        assert!(prepare(&format!("{CLUSTER}{script}")).unwrap()[0].contains("rowid 9223372036854775807"), "{script}");
    }
    for definition in ["(id INTEGER PRIMARY KEY) WITHOUT ROWID", "(id INT PRIMARY KEY)", "(rowid)"] {
        let script = format!("CREATE TABLE t{definition}; INSERT INTO t VALUES (9223372036854775807)");
        assert_matches!(prepare(&script).as_deref(), Ok([]), "{script}");
    }
}

#[test]
fn later_trouble_is_reported() {
    let collation = format!("CREATE TABLE t(a COLLATE nocase UNIQUE); {}", rewrite("nocase", "german"));
    for (script, expected) in [
        (
            "CREATE TABLE p(id INTEGER PRIMARY KEY); CREATE TABLE c(p REFERENCES p); INSERT INTO c VALUES (7), (8)",
            "table c has 2 orphan rows",
        ),
        ("CREATE TABLE c(p REFERENCES missing)", "INSERT on table c will fail: no such table"),
        ("CREATE TABLE t(a); CREATE INDEX i ON t(slug(a))", "slug"),
        ("CREATE TABLE t(a, b AS (slug(a)))", "slug"),
        ("CREATE TABLE t(a DEFAULT (slug('a')))", "slug"),
        ("CREATE TABLE t(a); CREATE TRIGGER r AFTER DELETE ON t BEGIN SELECT slug(1); END", "DELETE on table t"),
        ("CREATE TABLE t(a); CREATE TRIGGER r AFTER UPDATE OF a ON t BEGIN SELECT total_changes(); END", "UPDATE on"),
        ("CREATE VIEW v AS SELECT * FROM missing", "SELECT on view v will fail"),
        (&collation, "german"),
        (
            "CREATE VIRTUAL TABLE f USING fts5(a); CREATE VIRTUAL TABLE v USING fts5vocab(f, row);
             CREATE TABLE c(word REFERENCES v)",
            "table c has a foreign key to an fts5vocab table",
        ),
        ("CREATE TABLE t(at DEFAULT (datetime('now', 'localtime')))", "table t uses 'localtime'"),
        ("CREATE TABLE t(a CHECK (a > 0)); PRAGMA ignore_check_constraints = ON; INSERT INTO t VALUES (0)", "CHECK"),
        (
            "CREATE VIRTUAL TABLE f USING fts5(a); INSERT INTO f VALUES ('one'); UPDATE f_content SET c0 = 'two'",
            "full-text table f",
        ),
    ] {
        let warnings = prepare(script).unwrap();
        assert_matches!(&warnings[..], [warning] if warning.contains(expected), "{script}: {warnings:?}");
    }
}

#[test]
fn an_index_from_another_math_library_gets_advice() {
    // glibc's `ln(3)`, which is one bit above ours.
    let script = format!(
        "CREATE TABLE t(a); INSERT INTO t VALUES (3); CREATE INDEX i ON t(a * 0 + 1.0986122886681098); {}",
        rewrite("a * 0 + 1.0986122886681098", "ln(a)")
    );
    assert_matches!(prepare(&script), Err(ApplicationFileError::Corrupt { reason }) if reason.contains("`.dump`"));
}

#[test]
fn a_healthy_schema_has_no_warnings() {
    let script = "CREATE TABLE p(id INTEGER PRIMARY KEY, born CHECK (born <= date('now')), root AS (sqrt(id)));
        CREATE TABLE c(p REFERENCES p ON DELETE CASCADE); CREATE VIRTUAL TABLE f USING fts5(a);
        CREATE VIRTUAL TABLE words USING fts5vocab(f, row);
        CREATE VIEW members AS SELECT name FROM core_cluster_members;
        CREATE TRIGGER r AFTER INSERT ON c BEGIN INSERT INTO f SELECT name FROM members; END";
    assert_matches!(prepare(script).as_deref(), Ok([]));
}

#[test]
fn an_index_that_does_not_match_is_corruption_unless_a_cluster_held_it() {
    let stale = format!(
        "CREATE TABLE t(a); INSERT INTO t VALUES (1); CREATE INDEX i ON t(a) WHERE a > 5; {}",
        rewrite("a > 5", "a > 0")
    );
    assert_matches!(prepare(&stale), Err(ApplicationFileError::Corrupt { .. }));
    // A table that SQLite cannot check does not hide it.
    let hidden = prepare(&format!("CREATE TABLE u(a); CREATE INDEX j ON u(slug(a)); {stale}"));
    assert_matches!(hidden, Err(ApplicationFileError::Corrupt { .. }));
    assert!(prepare(&format!("{CLUSTER}{stale}")).unwrap()[0].contains("indexes were rebuilt"));
}

#[test]
fn a_backup_with_intact_tables_is_restored_and_its_duplicate_keys_are_named() {
    let tables = [
        "t(email UNIQUE, n)",
        "t(email, n PRIMARY KEY, UNIQUE (email COLLATE NOCASE DESC)) WITHOUT ROWID",
        "t(email, n); CREATE UNIQUE INDEX i ON t(lower(email)) WHERE n > 0",
    ];
    for (table, fault) in tables.into_iter().flat_map(|table| ["key", "index", "table"].map(|fault| (table, fault))) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let run = |sql: &str| Connection::open(&path).unwrap().execute_batch(sql).unwrap();
        let text = |sql: &str| Connection::open(&path).unwrap().query_row(sql, [], |row| row.get::<_, String>(0));
        run(&format!("CREATE TABLE {table}; INSERT INTO t VALUES ('ann', 1), (NULL, 2), (NULL, 3); {CLUSTER}"));
        let root = "SELECT rootpage || '' FROM sqlite_schema WHERE tbl_name = 't' AND type = 'index'";
        let root = text(&if fault == "table" { root.replace("index", "table") } else { root.to_owned() }).unwrap();
        let mut bytes = std::fs::read(&path).unwrap();
        let page = bytes.chunks_mut(4096).nth(root.parse::<usize>().unwrap() - 1).unwrap();
        match page.windows(3).position(|window| window == b"ann").filter(|_| fault == "key") {
            Some(key) => page[key + 2] ^= 1,
            None => page.fill(0),
        }
        std::fs::write(&path, bytes).unwrap();
        if fault == "key" {
            run("INSERT INTO t VALUES ('ann', 4)");
        }
        let prepared = keep_application_tables(&path, &[], &[]);
        if fault == "table" {
            assert_eq!(prepared.unwrap_err().to_string(), "its database is corrupt: table t is malformed");
            continue;
        }
        let warnings = prepared.unwrap().warnings.join("\n");
        assert_eq!(warnings.contains(": ('ann'). All rows were kept"), fault == "key", "{table}: {warnings}");
        assert_eq!(text("SELECT sum(n) || '' FROM t NOT INDEXED").unwrap(), if fault == "key" { "10" } else { "6" });
        run("DELETE FROM t WHERE n = 4");
        assert_eq!(text("PRAGMA integrity_check").unwrap(), "ok");
        let duplicate = text("INSERT INTO t VALUES ('ann', 5)").unwrap_err();
        assert_eq!(duplicate.sqlite_extended_error_code(), Some(rusqlite::ffi::SQLITE_CONSTRAINT_UNIQUE), "{table}");
    }
}

#[test]
fn scripts_load_whatever_their_database_could_hold() {
    let dir = tempfile::tempdir().unwrap();
    for (number, script) in [
        // Version 0.1.2 dumped counters of tables that no longer have AUTOINCREMENT.
        "CREATE TABLE t(a); INSERT INTO t VALUES (1); DELETE FROM sqlite_sequence;
         INSERT INTO sqlite_sequence VALUES('t',1)",
        "CREATE TABLE t(a CHECK (a <= date(julianday()))); INSERT INTO t VALUES ('2000-01-01')",
        "CREATE TABLE t(a CHECK (a > date('now'))); INSERT INTO t VALUES ('2000-01-01')",
        "CREATE TABLE t(a REFERENCES p); INSERT INTO t VALUES (1); CREATE TABLE p(id INTEGER PRIMARY KEY)",
    ]
    .into_iter()
    .enumerate()
    {
        let path = dir.path().join(number.to_string());
        load_sql(script.as_bytes(), &path).unwrap_or_else(|error| panic!("{script}: {error}"));
        assert!(content(&path).contains("INSERT INTO \"t\""), "{script}");
    }
}

#[test]
fn the_keys_of_the_source_cluster_are_erased_from_the_file() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("file");
    let script =
        "CREATE TABLE t(a); CREATE TABLE core_certificates(key); INSERT INTO core_certificates VALUES ('s3cret')";
    Connection::open(&path).unwrap().execute_batch(script).unwrap();
    let has_key = || std::fs::read(&path).unwrap().windows(6).any(|bytes| bytes == b"s3cret");
    assert!(has_key());
    keep_application_tables(&path, &[], &[]).unwrap();
    assert!(!has_key());
}
