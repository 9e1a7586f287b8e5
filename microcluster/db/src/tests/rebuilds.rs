//! A migration that rebuilds a table never loses child rows unless it asks to.

use super::virtual_time;
use crate::harness::{Cluster, number, script};
use crate::internal::{ModuleSchemas, Upgrade, level};
use crate::support::internal_handle::AsInternal;
use crate::{ChildRows, Consistency, Database, Error, Level, SchemaUpdate};

const COPY: &str = "CREATE TABLE new (id INTEGER PRIMARY KEY); INSERT INTO new SELECT id FROM p; DROP TABLE main.[P]";
const RENAME: &str = "ALTER TABLE new RENAME TO p";
const THROUGH_COPY: &str = "CREATE TEMP TABLE old AS SELECT id FROM p; DROP TABLE IF EXISTS p;
    CREATE TABLE p (id INTEGER PRIMARY KEY); INSERT INTO p SELECT id FROM old";
const RENAME_FIRST: &str = "PRAGMA legacy_alter_table = ON; ALTER TABLE p RENAME TO old;
    CREATE TABLE p (id INTEGER PRIMARY KEY); INSERT INTO p SELECT id FROM old; DROP TABLE old";

async fn reset(db: &Database, action: &str) {
    let sql = format!(
        "DROP TABLE IF EXISTS c; DROP TABLE IF EXISTS p; CREATE TABLE p (id INTEGER PRIMARY KEY);
         CREATE TABLE c (p REFERENCES p ON DELETE {action}); INSERT INTO p VALUES (1); INSERT INTO c VALUES (1)"
    );
    script(db, &sql).await.unwrap();
}

/// Applies further migrations, and returns how many rows still have their parent.
async fn migrate(db: &Database, added: impl IntoIterator<Item = SchemaUpdate>) -> Result<i64, Error> {
    let from = db.read(Consistency::Linearizable, level).await?;
    let external: &Vec<_> = &(0..from.external).map(|_| "".into()).chain(added).collect();
    let (to, modules) = (Level { external: external.len() as u64, ..from.clone() }, &ModuleSchemas::new());
    let upgrade = Upgrade { from, to, internal: &[], external, modules, unless: "false", first: "", finally: "" };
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
fn other_migrations_are_not_affected() {
    virtual_time::run(async || {
        let cluster = Cluster::new(2).await;
        let (db, whole) = (cluster.db(1), format!("{COPY}; {RENAME}"));
        let keep = |sql: &str| SchemaUpdate::sql(sql).child_rows(ChildRows::Keep);
        for (migrations, children) in [
            (vec!["DROP TABLE p".into()], Some(0)),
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
