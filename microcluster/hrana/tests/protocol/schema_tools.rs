//! What schema tools need from a user with SQL permissions.

use microcluster::Module;
use microcluster::client::SqlPermissions;
use microcluster::db::rusqlite::Connection;
use microcluster::db::rusqlite::types::Value as Stored;
use microcluster::db::{Consistency, Database};
use microcluster::testing::Cluster;
use serde_json::{Value, json};

use super::{Driver, codes, execute, patient, result, scalar};

const APPLICATION: &str = "
    CREATE TABLE feed (id INTEGER PRIMARY KEY, url TEXT UNIQUE);
    CREATE TABLE Posts (id INTEGER PRIMARY KEY, feed INTEGER NOT NULL REFERENCES feed CHECK (feed > 0)) STRICT;
    CREATE VIEW urls AS SELECT url FROM feed;
    CREATE TRIGGER kept BEFORE DELETE ON feed BEGIN SELECT RAISE(ABORT, 'kept'); END";
const VAULT: &str = "
    CREATE TABLE vault_keys (id INTEGER PRIMARY KEY AUTOINCREMENT, up REFERENCES vault_keys);
    CREATE INDEX by_up ON vault_keys (up);
    CREATE VIRTUAL TABLE unprefixed USING fts5(secret)";

/// Each has the same result as on a database with only the application's schema.
const QUERIES: &[&str] = &[
    "SELECT type, name, tbl_name, sql FROM sqlite_master ORDER BY rowid",
    "/**/ select count(*) from SQLITE_SCHEMA; -- all",
    "SELECT(SELECT count(*) FROM 'sqlite_master'), 'sqlite_master', 'it''sqlite_master'''",
    "SELECT main.sqlite_master.name FROM\"main\".[sqlite_master]ORDER BY sqlite_master.oid DESC",
    "SELECT name FROM (SELECT * FROM sqlite_master UNION ALL SELECT * FROM temp.sqlite_master)",
    "SELECT * FROM sqlite_schema WHERE name LIKE 'core%'",
    "SELECT m.name, c.name FROM sqlite_master AS m JOIN pragma_table_xinfo(m.name) AS c ORDER BY 1, 2",
    "SELECT name FROM sqlite_master LEFT JOIN main.sqlite_schema USING (name) ORDER BY 1",
    "WITH t AS (SELECT name FROM sqlite_master) SELECT * FROM t",
    "WITH RECURSIVE n(x) AS (SELECT count(*) FROM sqlite_master UNION SELECT x / 2 FROM n) SELECT * FROM n",
    "VALUES ((SELECT count(*) FROM sqlite_master))",
    "SELECT * FROM pragma_table_list ORDER BY name",
    "SELECT a.name, b.name FROM pragma_table_list()a, pragma_table_list('feed') b ORDER BY 1",
    "SELECT * FROM pragma_table_list('vault_keys')",
    "SELECT * FROM pragma_table_info('core_' || 'certificates')",
    "PRAGMA table_list",
    "PRAGMA main.table_list",
    "PRAGMA main.table_info(\"core_certificates\")",
    "PRAGMA index_info(by_up)",
    "PRAGMA foreign_key_list(posts)",
    "PRAGMA foreign_key_check",
];

#[tokio::test]
async fn the_schema_permission_is_enough() {
    let cluster = Cluster::start(1, |builder| {
        let vault = Module::new("vault").schema([VAULT]);
        builder.schema([APPLICATION]).module(vault).feed("posts", ["Posts"]).module(patient())
    })
    .await;
    let (driver, admin) = (Driver::owner(&cluster).await, cluster.member(0).state().database().unwrap());
    queries_see_only_the_application(&driver).await;
    writes_are_not_filtered(&driver, &admin).await;
    describe_permits_what_execute_does(&driver, &admin).await;
    constraints_have_extended_codes(&driver).await;

    let orphan = ["PRAGMA foreign_keys=OFF", "INSERT INTO posts (feed) VALUES (9)"];
    assert_eq!(codes(&driver.run(&Value::Null, &orphan).await), ["ok"; 2]);
    let writer = SqlPermissions::default().write(["*".parse().unwrap()]);
    cluster.member(0).client().grant_sql("shop", &writer).await.unwrap();
    assert_eq!(codes(&driver.run(&Value::Null, &orphan).await), ["ok", "SQLITE_CONSTRAINT_FOREIGNKEY"]);
}

async fn queries_see_only_the_application(driver: &Driver) {
    let local = Connection::open_in_memory().unwrap();
    local.execute_batch(APPLICATION).unwrap();
    let databases = driver.run(&Value::Null, &["PRAGMA database_list"]).await;
    assert_eq!(result(&databases, 0)["rows"], json!(on_sqlite(&local, "PRAGMA database_list").1));
    for begin in ["", "BEGIN", "BEGIN IMMEDIATE"] {
        let response = driver.run(&Value::Null, &[&[begin], QUERIES, &["ROLLBACK"]].concat()).await;
        for (index, sql) in (1..).zip(QUERIES) {
            let ((cols, mut expected), found) = (on_sqlite(&local, sql), result(&response, index));
            assert_eq!(found["cols"], cols, "{begin}; {sql}: {}", response["results"][index]);
            let mut rows = found["rows"].as_array().unwrap().clone();
            // The pragma lists the tables in the order of a hash table.
            if sql.ends_with("table_list") {
                rows.sort_by_key(Value::to_string);
                expected.sort_by_key(Value::to_string);
            }
            assert_eq!(rows, expected, "{begin}; {sql}");
        }
    }
}

/// The columns and rows in the protocol's form.
fn on_sqlite(connection: &Connection, sql: &str) -> (Value, Vec<Value>) {
    let mut statement = connection.prepare(sql).unwrap();
    let cols = statement.columns().map(|col| json!({"name": col.name(), "decltype": col.decl_type()})).collect();
    let tagged = |value| match value {
        Stored::Integer(number) => json!({"type": "integer", "value": number.to_string()}),
        Stored::Text(text) => json!({"type": "text", "value": text}),
        _ => json!({"type": "null"}),
    };
    let count = statement.column_count();
    let rows = statement.query_map([], |row| (0..count).map(|index| row.get(index).map(tagged)).collect());
    (cols, rows.unwrap().map(Result::unwrap).collect())
}

/// A write must compute what the members compute when they apply it without permissions.
async fn writes_are_not_filtered(driver: &Driver, admin: &Database) {
    driver.run(&Value::Null, &["CREATE TABLE counts (n)"]).await;
    let count = "SELECT count(*) FROM sqlite_master, pragma_table_info('vault_keys')";
    let all: i64 = admin.query_row(Consistency::Linearizable, count, (), |row| row.get(0)).await.unwrap().unwrap();
    let insert = format!("WITH c AS ({count}) INSERT INTO counts SELECT * FROM c RETURNING n");
    let stored = "SELECT group_concat(DISTINCT n) FROM counts";
    let response = driver.run(&Value::Null, &[&insert, "BEGIN IMMEDIATE", count, &insert, "COMMIT", stored]).await;
    assert_eq!(scalar(&response, 2), "0", "{response}");
    assert_eq!([0, 3, 5].map(|index| scalar(&response, index)), [&json!(all.to_string()); 3], "{response}");
}

async fn describe_permits_what_execute_does(driver: &Driver, admin: &Database) {
    admin.execute("ANALYZE", ()).await.unwrap();
    for (sql, code) in [
        ("CREATE TABLE a (id INTEGER PRIMARY KEY AUTOINCREMENT)", "ok"),
        ("CREATE INDEX feed_url ON feed (url)", "ok"),
        ("DROP INDEX feed_url", "ok"),
        ("ALTER TABLE a RENAME TO b", "ok"),
        ("DROP TABLE b", "ok"),
        ("DROP TABLE vault_keys", "FORBIDDEN"),
    ] {
        let describe = |sql: &str| json!({"type": "describe", "sql": sql});
        // The access to SQLite's tables must not outlast the described statement.
        let (read, copy) = (execute("SELECT * FROM sqlite_stat1"), "CREATE TABLE c AS SELECT * FROM sqlite_stat1");
        let response = driver.send(&Value::Null, json!([describe(sql), read, describe(copy), execute(sql)])).await;
        assert_eq!(codes(&response), [code, "FORBIDDEN", "FORBIDDEN", code], "{sql}: {response}");
    }
}

async fn constraints_have_extended_codes(driver: &Driver) {
    driver.run(&Value::Null, &["INSERT INTO feed VALUES (1, 'a')"]).await;
    for (sql, kind) in [
        ("INSERT INTO feed VALUES (1, 'b')", "PRIMARYKEY"),
        ("INSERT INTO feed VALUES (2, 'a')", "UNIQUE"),
        ("INSERT INTO posts VALUES (1, 2)", "FOREIGNKEY"),
        ("INSERT INTO posts VALUES (1, NULL)", "NOTNULL"),
        ("INSERT INTO posts VALUES (1, 0)", "CHECK"),
        ("INSERT INTO posts VALUES (1, 'a')", "DATATYPE"),
        ("DELETE FROM feed", "TRIGGER"),
    ] {
        assert_eq!(codes(&driver.run(&Value::Null, &[sql]).await), [format!("SQLITE_CONSTRAINT_{kind}")]);
    }
}
