//! SQL that SQLite would run with an unintended result is rejected, and changes nothing.

use http::Method;
use microcluster::SchemaUpdate;
use microcluster::client::{SqlPermissions, SqlRequest};
use microcluster::db::Consistency::Linearizable;
use microcluster::db::{Database, Error, Named, Statement, Value};
use microcluster::testing::Cluster;
use microcluster_db::internal::{AsInternal, Permissions};
use serde_json::json;

const FAMILY: &str = "
    CREATE TABLE users (id INTEGER PRIMARY KEY, name TEXT); INSERT INTO users VALUES (1, 'a');
    CREATE TABLE carts (user REFERENCES users ON DELETE SET NULL); INSERT INTO carts VALUES (1);
    CREATE TABLE orders (user REFERENCES users ON DELETE CASCADE); INSERT INTO orders VALUES (1), (1), (1)";
const REBUILD: &str = "CREATE TABLE new (id INTEGER PRIMARY KEY, name TEXT NOT NULL);
    INSERT INTO new SELECT * FROM users; DROP TABLE users; ALTER TABLE new RENAME TO users";

/// The errors of a script on each path that runs SQL. All must fail.
async fn errors(database: &Database, script: &'static str) -> Vec<String> {
    let statements = Statement::split(script, Vec::new()).unwrap();
    let all = SqlPermissions::default().schema(["*".parse().unwrap()]);
    let restricted = database.internal().restricted(Permissions::new(&all, Vec::new()));
    let mut session = database.session();
    let results = [
        database.execute_batch(script).await,
        restricted.execute_batch(script).await,
        database.batch(statements.clone()).await.map(drop),
        database.try_transaction(move |tx| tx.execute_batch(script)).await,
        async {
            let transaction = database.begin().await?;
            transaction.execute_batch(script).await?;
            transaction.commit().await
        }
        .await,
        session.batch(statements).await.map(drop).map_err(|error| error.into_error()),
        session
            .execute_script(&format!("BEGIN; {script}; COMMIT"), Vec::new())
            .await
            .map(drop)
            .map_err(|it| it.into_error()),
    ];
    let error = |(path, result): (usize, Result<(), Error>)| result.expect_err(&format!("path {path}: {script}"));
    results.into_iter().enumerate().map(error).map(|error| error.to_string()).collect()
}

async fn number(database: &Database, sql: &str) -> i64 {
    database.query_row_as(Linearizable, sql, ()).await.unwrap().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_rebuild_never_deletes_child_rows() {
    let cluster = Cluster::start(2, |builder| builder.schema([FAMILY])).await;
    let database = cluster.member(1).state().database().unwrap();
    for error in errors(&database, REBUILD).await {
        assert!(error.contains("DROP TABLE users would") && error.contains("foreign_keys=OFF"), "{error}");
    }
    let error = database.execute_batch("DROP TABLE users; DROP TABLE carts").await.unwrap_err().to_string();
    assert!(error.contains("DROP TABLE users would delete or change rows of orders"), "{error}");
    let (client, prompt) = (cluster.member(1).client(), json!({"query": "DROP TABLE users"}));
    let error =
        client.query::<serde_json::Value>(Method::POST, "/core/internal/sql/session", prompt).await.unwrap_err();
    assert!(error.code() == Some(400) && error.to_string().contains("DROP TABLE users would"), "{error}");

    database.execute_batch(&format!("PRAGMA foreign_keys = OFF; {REBUILD}")).await.unwrap();
    database
        .execute_batch("SAVEPOINT s; DROP TABLE users; ROLLBACK TO s; RELEASE s; CREATE TABLE t (a)")
        .await
        .unwrap();
    assert_eq!(number(&database, "SELECT count(*) FROM orders").await, 3);
    database.execute_batch("DROP TABLE users; DROP TABLE orders; DROP TABLE carts").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_double_quoted_word_must_be_a_name_in_a_new_statement() {
    let old = r#"CREATE TABLE t (name, "a""`b"); CREATE TABLE log (a); INSERT INTO t (name) VALUES ("kept");
        CREATE VIEW v AS SELECT name, "label" AS label FROM t;
        CREATE TRIGGER logging AFTER UPDATE ON t BEGIN INSERT INTO log VALUES ("changed"); END"#;
    let function = SchemaUpdate::named_function("fill", |tx| tx.execute_batch(r#"INSERT INTO log VALUES ("filled")"#));
    let cluster = Cluster::start(2, move |builder| builder.schema([old.into(), function.clone()])).await;
    let database = cluster.member(1).state().database().unwrap();
    for sql in [
        r#"DELETE FROM t WHERE "nmae" NOT IN ('kept')"#,
        r#"UPDATE "t" SET "name" = 1 WHERE name IS DISTINCT FROM "nmae""#,
        r#"INSERT INTO "t" ("name") VALUES ("nmae")"#,
        r#"CREATE TABLE copy AS SELECT "nmae" FROM t"#,
        r#"SELECT 1; SELECT "nmae" FROM v"#,
        r#"SELECT "nmae" FROM v"#,
    ] {
        for error in errors(&database, sql).await {
            assert!(error.contains("no such column: nmae") && error.contains("single quotes"), "{sql}: {error}");
        }
    }
    for _ in 0..2 {
        database.query_as::<String>(Linearizable, r#"SELECT "nmae" FROM t"#, ()).await.unwrap_err();
    }

    let update = r#"UPDATE "t" SET "a""`b" = "name" WHERE "name" IN (SELECT "name" FROM "v")"#;
    assert_eq!(database.execute(update, ()).await.unwrap(), 1);
    assert_eq!(database.try_transaction(move |tx| tx.execute(update, ())).await.unwrap(), 1);
    assert_eq!(number(&database, r#"SELECT count(*) FROM v WHERE "label" = 'label'"#).await, 1);
    assert_eq!(number(&database, "SELECT count(*) FROM log WHERE a IN ('changed', 'filled')").await, 3);

    // A cached statement must not turn a dropped column into a string.
    database.execute_batch(r#"ALTER TABLE t ADD COLUMN "gone" DEFAULT 1"#).await.unwrap();
    let delete = r#"DELETE FROM t WHERE "gone" <> 1"#;
    database.execute(delete, ()).await.unwrap();
    database.execute_batch("DROP VIEW v; DROP TRIGGER logging; ALTER TABLE t DROP COLUMN gone").await.unwrap();
    database.execute(delete, ()).await.unwrap_err();
    assert_eq!(number(&database, "SELECT count(*) FROM t").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_no_break_space_does_not_become_part_of_a_name() {
    let cluster = Cluster::start(1, |builder| builder.schema(["CREATE TABLE old (a\u{a0}INTEGER)"])).await;
    let database = cluster.member(0).state().database().unwrap();
    for sql in ["CREATE TABLE t (a\u{a0}INTEGER)", "ALTER TABLE old ADD b\u{202f}TEXT"] {
        for error in errors(&database, sql).await {
            assert!(error.contains("no-break space"), "{sql}: {error}");
        }
    }
    database.execute_batch("CREATE TABLE größe (\"a\u{a0}b\" DEFAULT '\u{a0}' /* \u{a0} */)").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn positional_values_are_not_bound_to_dollar_parameters_out_of_order() {
    let cluster = Cluster::start(1, |builder| builder.schema([FAMILY])).await;
    let (database, client) = (cluster.member(0).state().database().unwrap(), cluster.member(0).client());
    let (swapped, values) = ("UPDATE users SET name = $2 WHERE id = $1", || vec![Value::from(7), Value::from(1)]);
    for result in [
        database.execute(swapped, (7, 1)).await.map(drop),
        database.execute(swapped, values()).await.map(drop),
        database.batch(vec![Statement::new(swapped).bind(7).bind(1)]).await.map(drop),
        database.sql(swapped, values(), Linearizable).await.map(drop),
        database.try_transaction(move |tx| tx.execute(swapped, [7, 1])).await.map(drop),
    ] {
        assert!(result.unwrap_err().to_string().contains("$2 appears before $1"));
    }
    let error = client.sql(&SqlRequest::new(swapped).with_parameters(vec![json!(7), json!(1)])).await.unwrap_err();
    assert_eq!(error.code(), Some(400), "{error}");
    assert_eq!(number(&database, "SELECT count(*) FROM users WHERE name = 'a'").await, 1);

    let named = Named::new().bind("$1", 1).unwrap().bind("$2", "b").unwrap();
    assert_eq!(database.execute(swapped, named).await.unwrap(), 1);
    let ordered = "UPDATE users SET name = $1 WHERE id IN ($2, $1, '$9')";
    assert_eq!(database.execute(ordered, ("c", 1)).await.unwrap(), 1);
}

#[tokio::test]
async fn a_row_never_silently_loses_a_column() {
    #[derive(Debug, serde::Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Task {
        due_at: Option<i64>,
    }
    let cluster = Cluster::start(1, |builder| builder).await;
    let database = cluster.member(0).state().database().unwrap();
    let task = async |sql| database.query_as::<Task>(Linearizable, sql, ()).await.map(|tasks| tasks[0].due_at);
    assert!(task("SELECT 7 AS due_at").await.unwrap_err().to_string().contains("select it AS \"dueAt\""));
    assert_eq!(task("SELECT 1 AS due_at, 7 AS dueAt").await.unwrap(), Some(7));
    assert_eq!(task("SELECT 7 AS other").await.unwrap(), None);

    let map = async |sql| database.query_as::<serde_json::Value>(Linearizable, sql, ()).await;
    assert!(map("SELECT 1 AS id, 2 AS id").await.unwrap_err().to_string().contains("two columns named \"id\""));
    assert_eq!(map("SELECT 1 AS id, 1 AS id").await.unwrap(), [json!({"id": 1})]);
}

#[tokio::test]
async fn a_field_is_read_back_as_it_was_stored_or_is_rejected() {
    use serde::{Deserialize, Serialize};

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Cell<T> {
        value: T,
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Hosts {
        One(String),
        Many(Vec<String>),
        Range { first: u8 },
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Shape {
        Circle { radius: u32 },
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Flattened<T> {
        #[serde(flatten)]
        cell: Cell<T>,
    }
    /// Whether the row is accepted.
    async fn stores<T>(database: &Database, row: T) -> bool
    where
        T: Serialize + serde::de::DeserializeOwned + PartialEq + std::fmt::Debug + Send + 'static,
    {
        let sql = "SELECT :value AS value";
        match async { database.query_as::<T>(Linearizable, sql, Named::of(&row)?).await }.await {
            Ok(read) => assert_eq!(read, [row]),
            Err(error) if error.to_string().contains("the field \"value\" cannot be bound") => return false,
            Err(error) => panic!("{row:?}: {error}"),
        }
        true
    }
    let cluster = Cluster::start(1, |builder| builder).await;
    let db = &cluster.member(0).state().database().unwrap();
    for (value, is_stored) in
        [(json!({"rack": 7}), false), (json!(true), false), (json!("[1]"), true), (json!(1), true)]
    {
        assert_eq!(stores(db, Cell { value: Some(value) }).await, is_stored);
    }
    assert!(stores(db, Cell { value: Hosts::One("a".into()) }).await);
    assert!(!stores(db, Cell { value: Hosts::Many(vec!["a".into()]) }).await);
    assert!(!stores(db, Cell { value: Hosts::Range { first: 1 } }).await);
    assert!(!stores(db, Cell { value: Shape::Circle { radius: 2 } }).await);
    assert!(!stores(db, Cell { value: f64::NAN }).await);
    assert!(!stores(db, Flattened { cell: Cell { value: true } }).await);
    assert!(stores(db, Flattened { cell: Cell { value: 7 } }).await);
    assert!(stores(db, Cell { value: Some(true) }).await);
    assert!(stores(db, Cell { value: [1_u8, 2] }).await);
    assert!(stores(db, Cell { value: Cell { value: vec![json!({"a": true})] } }).await);
    let replaced = Named::of(&Cell { value: json!([1]) }).unwrap().bind(":value", "[1]").unwrap();
    assert_eq!(db.query_as::<String>(Linearizable, "SELECT :value", replaced).await.unwrap(), ["[1]"]);
}
