//! The handbook's table of differences from SQLite.

const PAGE: &str = include_str!("../../../doc/sql.md");

/// For each row of the table, a program whose last call shows the difference.
pub const EXAMPLES: &[(&str, &[&str])] = &[
    ("`FAIL`", &["INSERT OR FAIL INTO t VALUES (1), (1)"]),
    ("`randomblob()`", &["INSERT INTO t VALUES (length(randomblob(16.0)))"]),
    ("double quotes", &["SELECT \"text\""]),
    ("foreign keys", &["BEGIN", "PRAGMA foreign_keys = OFF", "INSERT INTO child VALUES (1)"]),
    ("`DROP TABLE`", &["INSERT INTO t VALUES (1)", "INSERT INTO child VALUES (1)", "DROP TABLE t"]),
    ("deferred keys", &["PRAGMA defer_foreign_keys = ON", "SELECT * FROM t", "PRAGMA defer_foreign_keys"]),
    ("temporary objects", &["BEGIN", "CREATE TEMP TABLE x (a)", "COMMIT", "SELECT * FROM x"]),
    (
        "time",
        &[
            "BEGIN",
            "INSERT INTO t VALUES (unixepoch('subsec') * 1000 >> 0)",
            "WITH n(i) AS (SELECT 1 UNION ALL SELECT i FROM n LIMIT 300000) SELECT count(*) FROM n",
            "SELECT id = unixepoch('subsec') * 1000 >> 0 FROM t",
        ],
    ),
    ("invalid UTF-8", &["SELECT CAST(x'ff' AS TEXT)"]),
    (
        "`total_changes()`",
        &["INSERT INTO t VALUES (1)", "INSERT INTO child VALUES (1)", "DELETE FROM t", "SELECT total_changes()"],
    ),
    ("undone rows", &["INSERT INTO t VALUES (1), (1)", "SELECT last_insert_rowid()"]),
    ("rowid 0", &["INSERT INTO t VALUES (1)", "INSERT INTO t VALUES (0)"]),
    ("schema changes", &["INSERT INTO t VALUES (1)", "INSERT INTO t VALUES (2)", "DROP TABLE t", "SELECT changes()"]),
    (
        "full-text tables",
        &["CREATE VIRTUAL TABLE docs USING fts5 (a)", "batch INSERT INTO docs VALUES (1), (2)", "SELECT changes()"],
    ),
    ("counters in definitions", &["INSERT INTO t VALUES (1)", "CREATE VIEW v AS SELECT changes()", "SELECT * FROM v"]),
    ("counters in batches", &["batch INSERT INTO t VALUES (1), (last_insert_rowid() + 1)"]),
    ("codes in batches", &["batch CREATE TABLE u (a PRIMARY KEY) ;; INSERT INTO u VALUES (1), (1)"]),
];

pub const EXAMPLE_SCHEMA: [&str; 2] =
    ["CREATE TABLE t (id INTEGER PRIMARY KEY)", "CREATE TABLE child (t REFERENCES t ON DELETE CASCADE)"];

/// The topic of each row, and the error that it quotes.
pub fn rows() -> impl Iterator<Item = (&'static str, Option<&'static str>)> {
    let section = PAGE.split_once("## Differences from SQLite").unwrap().1;
    let rows = section.lines().filter_map(|line| line.strip_prefix("| ")?.split_once(" | ")).skip(1);
    rows.map(|(topic, text)| (topic, text.split('"').nth(1)))
}

pub fn has(topic: &str) -> bool {
    rows().any(|(known, _)| known == topic)
}

pub fn allows_error(message: &str) -> bool {
    rows().any(|(_, error)| error.is_some_and(|error| message.contains(error)))
}
