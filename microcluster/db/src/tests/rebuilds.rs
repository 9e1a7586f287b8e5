//! Dropping or rebuilding a table never loses child rows unless it asks to, and a copy never stores a column's name.

use std::assert_matches;

use super::virtual_time;
use crate::harness::{Cluster, number, script};
use crate::internal::{MIGRATION_MARKER, ModuleSchemas, Upgrade, level};
use crate::support::internal_handle::AsInternal;
use crate::{ChildRows, Consistency, Database, Error, Level, SchemaUpdate, Statement};

const COPY: &str = "CREATE TABLE new (id INTEGER PRIMARY KEY); INSERT INTO new SELECT id FROM p; DROP TABLE main.[P]";
const RENAME: &str = "ALTER TABLE new RENAME TO p";
const THROUGH_COPY: &str = "CREATE TEMP TABLE old AS SELECT id FROM p; DROP TABLE IF EXISTS p;
    CREATE TABLE p (id INTEGER PRIMARY KEY); INSERT INTO p SELECT id FROM old";
const RENAME_FIRST: &str = "PRAGMA legacy_alter_table = ON; ALTER TABLE p RENAME TO old;
    CREATE TABLE p (id INTEGER PRIMARY KEY); INSERT INTO p SELECT id FROM old; DROP TABLE old";

const CHILD: &str = "CREATE TABLE new (p REFERENCES p ON DELETE CASCADE); INSERT INTO new SELECT p FROM c;
    DROP TABLE c; ALTER TABLE new RENAME TO c";
const UNLINK: &str = "CREATE TABLE new (p); INSERT INTO new SELECT p FROM c; DROP TABLE c; ALTER TABLE new RENAME TO c";
const COPY_BOTH: &str = "CREATE TABLE p2 (id INTEGER PRIMARY KEY); CREATE TABLE c2 (p REFERENCES p2 ON DELETE CASCADE);
    INSERT INTO p2 SELECT * FROM p; INSERT INTO c2 SELECT * FROM c; DROP TABLE p; DROP TABLE c;
    ALTER TABLE p2 RENAME TO p; ALTER TABLE c2 RENAME TO c";

fn family(action: &str) -> String {
    format!(
        "CREATE TABLE p (id INTEGER PRIMARY KEY); CREATE TABLE c (p UNIQUE REFERENCES p ON DELETE {action});
         INSERT INTO p VALUES (1); INSERT INTO c VALUES (1)"
    )
}

async fn reset(db: &Database, action: &str) {
    let drops = ["g", "c", "p", "kept"].map(|table| format!("DROP TABLE IF EXISTS {table}; ")).concat();
    script(db, &(drops + &family(action))).await.unwrap();
}

/// Applies further migrations, and returns how many rows still have their parent.
async fn migrate(db: &Database, added: impl IntoIterator<Item = SchemaUpdate>) -> Result<i64, Error> {
    let from = db.read(Consistency::Linearizable, level).await?;
    let external: &Vec<_> = &(0..from.external).map(|_| "".into()).chain(added).collect();
    let (to, modules) = (Level { external: external.len() as u64, ..from.clone() }, &ModuleSchemas::new());
    let upgrade = Upgrade { external, ..Upgrade::new(from, to, modules) };
    assert!(db.internal().upgrade(upgrade).await?);
    Ok(number(db, "SELECT count(p) FROM c").await)
}

#[test]
fn a_rebuild_fails_keeps_the_rows_or_cascades() {
    virtual_time::run(async || {
        let cluster = Cluster::new(2).await;
        let (db, whole) = (cluster.db(1), format!("{COPY}; {RENAME}"));
        let function = |sql: &'static str| SchemaUpdate::named_function("", move |tx| tx.execute_batch(sql));
        let forms: [Vec<SchemaUpdate>; 7] = [
            vec![whole.as_str().into()],
            vec![format!("PRAGMA foreign_keys = ON; {whole}").into()],
            vec![COPY.into(), RENAME.into()],
            vec![THROUGH_COPY.into()],
            vec![RENAME_FIRST.into()],
            vec![function(COPY), RENAME.into()],
            vec![COPY.into(), function(RENAME)],
        ];
        for (form, action) in forms.iter().zip(["CASCADE", "SET NULL", "SET DEFAULT"].iter().cycle()) {
            let with = |rows| [form[0].clone().child_rows(rows)].into_iter().chain(form[1..].to_vec());
            reset(&db, action).await;
            let error = migrate(&db, form.clone()).await.expect_err(&format!("{form:?}")).to_string();
            assert!(error.contains("would delete or change rows of c") && error.contains("ChildRows::Keep"), "{error}");
            assert_eq!(migrate(&db, with(ChildRows::Keep)).await.unwrap(), 1, "{form:?}");
            assert_eq!(migrate(&db, with(ChildRows::Cascade)).await.unwrap(), 0, "{form:?}");
        }
        cluster.wait_same().await;
    });
}

#[test]
fn any_drop_of_a_migration_protects_its_children() {
    virtual_time::run(async || {
        let cluster = Cluster::new(2).await;
        let (db, whole) = (cluster.db(1), format!("{COPY}; {RENAME}"));
        let keep = |sql: &str| SchemaUpdate::sql(sql).child_rows(ChildRows::Keep);
        for (migrations, children) in [
            (vec!["DROP TABLE p".into()], None),
            (vec![SchemaUpdate::sql("DROP TABLE p").child_rows(ChildRows::Cascade)], Some(0)),
            // What drizzle-kit generates when a parent table is removed.
            (vec![format!("DROP TABLE p; PRAGMA foreign_keys = OFF; {UNLINK}").into()], None),
            (vec![keep(&format!("DROP TABLE p; PRAGMA foreign_keys = OFF; {UNLINK}"))], Some(1)),
            (vec!["DROP TABLE p; CREATE TABLE IF NOT EXISTS kept AS SELECT * FROM c".into()], None),
            (vec!["DROP TABLE p".into(), SchemaUpdate::named_function("", |tx| tx.execute_batch("ANALYZE"))], None),
            (vec![format!("DROP TABLE p; DROP TABLE c; {}", family("CASCADE")).into()], Some(1)),
            (vec![COPY_BOTH.into()], Some(1)),
            (vec![format!("{whole}; {CHILD}").into()], None),
            (vec![whole.as_str().into(), "ALTER TABLE p RENAME TO q".into()], None),
            (vec![format!("DELETE FROM c; {whole}").into()], Some(0)),
            (vec![format!("PRAGMA foreign_keys = OFF; {whole}").into()], Some(1)),
            (vec![keep(&whole), "DELETE FROM p".into()], Some(0)),
            (vec![keep(&whole), whole.as_str().into()], None),
            (vec![keep("DELETE FROM p")], None),
        ] {
            reset(&db, "CASCADE").await;
            assert_eq!(migrate(&db, migrations.clone()).await.ok(), children, "{migrations:?}");
        }
        // The entries of earlier versions have no marker.
        script(&db.internal().core(), &whole).await.unwrap();
        assert_eq!(number(&db, "SELECT count(*) FROM c").await, 0);
        cluster.wait_same().await;
    });
}

/// Runs `sql` as one transaction, in the way with this number.
async fn run(db: &Database, way: u8, sql: &str) -> Result<(), Error> {
    let (statements, owned) = (Statement::split(sql, Vec::new())?, sql.to_owned());
    match way {
        0 => db.execute_batch(sql).await,
        1 => db.batch(statements).await.map(drop),
        2 => db.local_transaction(move |tx| tx.execute_batch(&owned)).await,
        3 => {
            let transaction = db.begin().await?;
            // A caller that ignores errors must not be able to commit.
            for statement in statements {
                drop(transaction.execute(&statement.sql, ()).await);
            }
            transaction.commit().await
        }
        _ => Ok(db.session().execute_script(&format!("BEGIN; {sql}; COMMIT"), Vec::new()).await.map(drop)?),
    }
}

#[test]
fn nobody_sees_or_commits_the_cascade_of_a_drop() {
    virtual_time::run(async || {
        let cluster = Cluster::new(2).await;
        let db = cluster.db(cluster.leader().await % 2 + 1);
        let grandchild = "CREATE TABLE g (c REFERENCES c (p) ON DELETE CASCADE); INSERT INTO g VALUES (1)";
        let cases = [
            ("DROP TABLE p".to_owned(), Some("c")),
            (format!("{COPY}; {RENAME}"), Some("c")),
            (format!("{grandchild}; DROP TABLE p; DROP TABLE c"), Some("g")),
            ("DROP TABLE p; ALTER TABLE c RENAME TO kept; CREATE TABLE c (p); DROP TABLE c".to_owned(), Some("kept")),
            ("DROP TABLE p; DROP TABLE IF EXISTS temp.c".to_owned(), Some("c")),
            ("DROP TABLE p; SAVEPOINT s; DROP TABLE c; ROLLBACK TO s; RELEASE s".to_owned(), Some("c")),
            (format!("{MIGRATION_MARKER}; {COPY}; {RENAME}; {CHILD}"), Some("c")),
            (format!("DROP TABLE p; DROP TABLE c; {}", family("CASCADE")), None),
            (format!("{grandchild}; DROP TABLE p; DROP TABLE g; DROP TABLE c; {}", family("SET NULL")), None),
            (format!("DROP TABLE p; ALTER TABLE c RENAME TO kept; DROP TABLE kept; {}", family("CASCADE")), None),
            (COPY_BOTH.to_owned(), None),
            ("SAVEPOINT s; DROP TABLE p; ROLLBACK TO s; RELEASE s; CREATE TABLE kept (a)".to_owned(), None),
            ("DROP TABLE IF EXISTS temp.p".to_owned(), None),
        ];
        for (way, (sql, damaged)) in (0..5).flat_map(|way| cases.iter().map(move |case| (way, case))) {
            // A batch has no savepoints. A caller that ignores the rejected copy then drops the child itself.
            if way == 1 && sql.contains("SAVEPOINT") || way == 3 && sql.ends_with(CHILD) {
                continue;
            }
            reset(&db, "CASCADE").await;
            match (run(&db, way, sql).await, damaged) {
                (Ok(()), None) => {}
                (Err(error), Some(table)) if error.to_string().contains(&format!("change rows of {table},")) => {}
                (result, _) => panic!("way {way}: {sql}: {result:?}"),
            }
            assert_eq!(number(&db, "SELECT count(p) FROM c").await, 1, "way {way}: {sql}");
        }
        for way in [0, 1, 2, 4] {
            for copy in ["CREATE TABLE kept AS SELECT * FROM c", "INSERT INTO new SELECT p FROM c", "SELECT * FROM c"] {
                let sql = format!("{COPY}; {copy}; DROP TABLE c");
                assert_matches!(run(&db, way, &sql).await, Err(Error::Refused { .. }), "way {way}: {sql}");
            }
        }
        cluster.wait_same().await;
    });
}

#[test]
fn a_session_drops_a_filled_parent_only_with_its_children() {
    virtual_time::run(async || {
        let cluster = Cluster::new(1).await;
        let db = cluster.db(1);
        reset(&db, "CASCADE").await;
        let mut session = db.session();
        session.execute("DROP TABLE p", ()).await.unwrap_err();
        db.execute("DROP TABLE p", ()).await.unwrap_err();
        let teardown =
            "BEGIN; DROP TABLE p; SELECT name FROM sqlite_schema; PRAGMA table_info(c); DROP TABLE c; COMMIT";
        session.execute_script(teardown, Vec::new()).await.unwrap();

        reset(&db, "CASCADE").await;
        let migration = db.execute_batch(&format!("{MIGRATION_MARKER}; DROP TABLE p")).await;
        assert_matches!(migration, Err(Error::Refused { .. }));
    });
}

#[test]
fn a_migration_does_not_copy_the_name_of_a_column_into_its_rows() {
    virtual_time::run(async || {
        let cluster = Cluster::new(2).await;
        let db = cluster.db(1);
        let copy = |rows: &str| format!(r#"CREATE TABLE kept (id, code); INSERT INTO "kept" ("id", "code") {rows}"#);
        let faulty = copy(r#"SELECT "id", "Code" FROM p"#);
        let in_function = faulty.clone();
        reset(&db, "CASCADE").await;
        for error in [
            migrate(&db, [faulty.as_str().into()]).await.unwrap_err(),
            migrate(&db, [SchemaUpdate::named_function("", move |tx| tx.execute_batch(&in_function))])
                .await
                .unwrap_err(),
            db.execute_batch(&format!("{MIGRATION_MARKER}; {faulty}")).await.unwrap_err(),
        ] {
            assert!(error.to_string().contains(r#"rows of kept would get the name "code""#), "{error}");
        }
        for rows in [
            r#"SELECT "id", "code" FROM p WHERE id = 0"#,
            r#"SELECT "id", "none" FROM p"#,
            r#"SELECT "id", 'code' FROM p"#,
            r#"SELECT "id", 1 FROM p WHERE id <> "code""#,
            r#"VALUES (1, "code")"#,
        ] {
            reset(&db, "CASCADE").await;
            migrate(&db, [copy(rows).into()]).await.expect(rows);
        }
        // The restored rows of an old backup can be prepared without a new release.
        reset(&db, "CASCADE").await;
        script(&db, "ALTER TABLE p ADD code").await.unwrap();
        migrate(&db, [faulty.into()]).await.unwrap();
        cluster.wait_same().await;
    });
}
