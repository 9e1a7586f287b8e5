//! The requests into which faults are injected.

use microcluster_client::SqlPermissions;

use super::check;
use crate::entry::Permissions;
use crate::support::internal_handle::AsInternal;
use crate::{
    Consistency, Contents, Database, Error, Level, ModuleSchemas, RestoreError, RestoreParameters, SchemaUpdate,
    Statement, Upgrade, keep_application_tables, level, load_sql,
};

pub(super) const SCHEMA: &str = "
    CREATE TABLE parent (id INTEGER PRIMARY KEY, name TEXT UNIQUE CHECK (name <> ''));
    CREATE TABLE child (parent REFERENCES parent ON DELETE CASCADE, data);
    CREATE TRIGGER first_child AFTER INSERT ON parent BEGIN INSERT INTO child VALUES (new.id, upper(new.name)); END;
    INSERT INTO parent VALUES (1, 'one'), (2, 'two');";
const UNDO: &str = "DELETE FROM parent WHERE id > 2";
/// Values that exceed the page cache, so that SQLite writes them to a file before the commit.
const LARGE: &str = "WITH RECURSIVE n(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM n LIMIT 23)";

async fn sql(db: &Database, sql: &str) -> Result<String, Error> {
    Ok(format!("{:?}", db.sql(sql, Vec::new(), Consistency::Linearizable).await?))
}

macro_rules! requests {
    ($($name:ident, $undo:expr, |$db:ident| $request:expr;)*) => {$(
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        #[ignore = "slow"]
        async fn $name() {
            check(stringify!($name), $undo, async |$db: Database| $request).await;
        }
    )*};
}

requests! {
    read_on_a_new_connection, "", |db| {
        db.inner.shared.readers.forget_schema();
        let query = "SELECT ?1, zeroblob(2000), name || hex(zeroblob(999)) FROM parent";
        let row = |row: &rusqlite::Row<'_>| <(String, Vec<u8>, String)>::try_from(row);
        let first = db.query_row(Consistency::Linearizable, query, ["x".repeat(3_000)], row).await?;
        Ok(format!("{first:?}"))
    };

    closure_that_ignores_errors, "", |db| {
        let query = "SELECT count(DISTINCT hex(zeroblob(2000)) || data) FROM child";
        let count = move |db: &rusqlite::Connection| db.query_row(query, [], |row| row.get(0));
        let count: Option<i64> = db.read(Consistency::Linearizable, move |db| Ok(count(db).ok())).await?;
        Ok(format!("{count:?}"))
    };

    read_with_a_temporary_file, "", |db| {
        sql(&db, &format!("{LARGE} SELECT count(DISTINCT zeroblob(100000) || x) FROM n")).await
    };

    script_of_reads_and_a_write, UNDO, |db| {
        let script = "SELECT 1; SELECT json_group_array(name) FROM parent; INSERT INTO parent VALUES (3, 'three');
            INSERT INTO child VALUES (3, replace(hex(zeroblob(900)), '00', 'x')) RETURNING data, zeroblob(1500)";
        sql(&db, script).await
    };

    restricted_write, UNDO, |db| {
        let mut permissions = SqlPermissions::default();
        permissions.write = vec!["*".parse().unwrap()];
        let db = db.internal().restricted(Permissions::new(&permissions, Vec::new()));
        let insert = Statement::new("INSERT INTO parent VALUES (3, ?1) RETURNING *").bind("x".repeat(5_000));
        Ok(format!("{:?}", db.batch(vec![insert]).await?))
    };

    write_that_violates_a_constraint, "", |db| {
        match sql(&db, "INSERT INTO parent VALUES (3, 'three'); INSERT INTO parent VALUES (4, 'one')").await {
            Err(Error::Constraint { message, .. }) => Ok(message),
            other => other.map(|result| format!("no violation: {result}")),
        }
    };

    write_beyond_the_page_cache, UNDO, |db| {
        let script = format!(
            "INSERT INTO parent VALUES (3, 'three'); {LARGE} INSERT INTO child SELECT 3, zeroblob(100000) FROM n;
             UPDATE child SET data = length(data) WHERE parent = 3"
        );
        sql(&db, &script).await
    };

    full_text_table, "DROP TABLE words", |db| {
        let script = "CREATE VIRTUAL TABLE words USING fts5(text); INSERT INTO words SELECT name FROM parent;
            SELECT text FROM words('two')";
        sql(&db, script).await
    };

    transaction_that_ignores_errors, UNDO, |db| {
        let transaction = db.try_transaction(|tx| {
            let names = tx.query("SELECT name FROM parent", (), |row| row.get::<_, String>(0)).ok();
            let batch = tx.execute_batch("INSERT INTO parent VALUES (3, 'three'); INSERT INTO parent VALUES (4, 'x')");
            let repeated = tx.execute("INSERT INTO parent VALUES (5, 'x')", ()).is_ok();
            let last = tx.execute("INSERT INTO child VALUES (last_insert_rowid(), zeroblob(2000))", ()).ok();
            Ok::<_, Error>(format!("{names:?} {} {repeated} {last:?}", batch.is_ok()))
        });
        transaction.await
    };

    interactive_transaction, UNDO, |db| {
        let tx = db.begin().await?;
        tx.execute("INSERT INTO parent VALUES (3, 'three')", ()).await?;
        let savepoint = tx.savepoint().await?;
        savepoint.execute("DELETE FROM parent", ()).await?;
        savepoint.rollback().await?;
        let data = tx.query("SELECT data FROM child", (), |row| row.get::<_, String>(0)).await?;
        tx.commit().await?;
        Ok(format!("{data:?}"))
    };

    replay_after_a_flush, UNDO, |db| {
        let first = db.begin().await?;
        first.execute("UPDATE parent SET name = name WHERE id = 1", ()).await?;
        let [tx] = crate::tests::grouped::queue(&db).await;
        let second = async {
            let tx = tx.await.unwrap()?;
            let name: String = tx.query_row("SELECT name FROM parent WHERE id = 2", (), |row| row.get(0)).await?;
            tx.execute("INSERT INTO parent VALUES (3, ?1 || '!')", [name]).await?;
            let data = tx.query("SELECT data FROM child", (), |row| row.get::<_, String>(0)).await?;
            tx.commit().await.map(|()| format!("{data:?}"))
        };
        tokio::join!(first.commit(), second).1
    };

    session, UNDO, |db| {
        let (mut session, mut results) = (db.session(), Vec::new());
        for sql in ["BEGIN", "SELECT * FROM parent", "INSERT INTO parent (name) VALUES ('x') RETURNING id", "COMMIT"] {
            results.push(session.execute(sql, ()).await?);
        }
        Ok(format!("{results:?}"))
    };

    session_outside_a_transaction, UNDO, |db| {
        Ok(format!("{:?}", db.session().execute("INSERT INTO parent (name) VALUES ('x') RETURNING name", ()).await?))
    };

    sql_migration, UNDO_MIGRATION, |db| {
        migrate(&db, "CREATE TABLE added AS SELECT name FROM parent; CREATE INDEX names ON added (name)".into()).await
    };

    function_migration, UNDO_MIGRATION, |db| {
        migrate(&db, SchemaUpdate::named_function("copy", |tx| tx.execute_batch("CREATE TABLE added AS SELECT * FROM child"))).await
    };

    dump, "", |db| {
        let (mut chunks, mut dump) = (db.internal().dump_stream(Contents::default()).await?, Vec::new());
        while let Some(chunk) = chunks.recv().await {
            dump.extend(chunk?);
        }
        Ok(String::from_utf8(dump).unwrap())
    };

    restore, UNDO, |db| {
        let (file, script) = (db.internal().restore_file(), format!("{SCHEMA} INSERT INTO parent VALUES (3, 'three')"));
        let prepare = || (load_sql(script.as_bytes(), &file.path()), keep_application_tables(&file.path(), &[], &[]));
        let (loaded, prepared) = db.internal().prepare_file(prepare)?;
        loaded.and(Ok(prepared.unwrap())).unwrap();
        let parameters = RestoreParameters { file: 0, schema: Vec::new(), counters: Vec::new(), then: Vec::new() };
        match db.internal().restore(file, parameters, |_| ()).await {
            Err(RestoreError::Database(error)) => Err(error),
            restored => Ok(format!("{:?}", restored.unwrap().without_file)),
        }
    };
}

const UNDO_MIGRATION: &str = "DROP TABLE added; UPDATE core_schema SET version = 0 WHERE kind = 'external'";

async fn migrate(db: &Database, update: SchemaUpdate) -> Result<String, Error> {
    let from = db.read(Consistency::Linearizable, level).await?;
    let (to, external, modules) = (Level { external: 1, ..from.clone() }, &[update], &ModuleSchemas::new());
    let upgrade = Upgrade { external, ..Upgrade::new(from, to, modules) };
    Ok(db.internal().upgrade(upgrade).await?.to_string())
}
