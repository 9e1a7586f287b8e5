//! The rows of a credential table stay with their cluster, whichever migrations the file lacks.

use std::io::Cursor;

use microcluster::db::Consistency;
use microcluster::testing::{Cluster, Member, eventually};
use microcluster::{Builder, Module};

use super::application::bootstrap_from;
use super::{execute, number, taken};

const KEYS: &str = "CREATE TABLE shop_keys (id INTEGER PRIMARY KEY, key TEXT NOT NULL);
    CREATE TABLE shop_uses (key INTEGER REFERENCES shop_keys ON DELETE CASCADE, note TEXT UNIQUE)";
const ROWS: &str = "INSERT INTO shop_keys VALUES (1, 'a'), (2, 'b'), (3, 'c'); INSERT INTO shop_uses VALUES (1, 'x')";
/// Each of its statements would do harm to rows that have had it.
const TOKENS: &str = "UPDATE shop_keys SET key = hex(key); ALTER TABLE shop_keys ADD is_revoked DEFAULT 0;
    ALTER TABLE shop_keys RENAME key TO secret";
const RENAME: &str = "ALTER TABLE shop_keys RENAME TO shop_tokens";

fn shop(builder: Builder, table: &str, schema: &[&'static str]) -> Builder {
    let shop = Module::new("shop").schema(schema.to_vec()).serves_schema_since(1);
    // A second declaration changes nothing.
    builder.module(shop.credential_table(table).credential_table(table))
}

async fn run(member: &Member, script: &str) {
    member.app().sql(script).await.unwrap();
}

async fn backup_of_first_release() -> Vec<u8> {
    let old = Cluster::start(1, |builder| shop(builder, "shop_keys", &[KEYS])).await;
    run(old.member(0), ROWS).await;
    taken(&old.member(0).client()).await
}

/// The first result that the application gets.
async fn keys(member: &Member, table: &str) -> Vec<(String, bool)> {
    let sql = format!("SELECT secret, is_revoked FROM {table} ORDER BY id");
    eventually("the application reads", async || {
        let database = member.state().database().map_err(|error| error.to_string())?;
        database.query_as(Consistency::Linearizable, sql.as_str(), ()).await.map_err(|error| error.to_string())
    })
    .await
}

#[tokio::test]
async fn missing_migrations_do_not_change_who_is_admitted() {
    let backup = backup_of_first_release().await;
    for (table, schema) in [("shop_keys", &[KEYS, TOKENS][..]), ("shop_tokens", &[KEYS, TOKENS, RENAME][..])] {
        let mut cluster = Cluster::start(2, move |builder| shop(builder, table, schema)).await;
        execute(cluster.member(0), &format!("INSERT INTO {table} VALUES (1, '61', 0), (2, '62', 1)")).await;
        let current = [("61".to_owned(), false), ("62".to_owned(), true)];

        cluster.member(1).client().restore(Cursor::new(backup.clone()), false).await.unwrap();
        for member in cluster.members() {
            assert_eq!(keys(member, table).await, current);
            assert_eq!(number(member, "SELECT count(*) FROM shop_uses").await, 1, "the deletion has cascaded");
        }
        cluster.member(1).client().restore_replaced().await.unwrap();
        assert_eq!(keys(cluster.member(0), table).await, current);

        let copy = cluster.add_uninitialised().await;
        bootstrap_from(copy, &backup, &[]).await;
        assert_eq!(keys(copy, table).await, []);
    }
}

#[tokio::test]
async fn the_rows_outlast_a_migration_that_fails_and_a_second_restore() {
    let backup = backup_of_first_release().await;
    let schema = [KEYS, "INSERT INTO shop_uses VALUES (NULL, 'x')", TOKENS];
    let cluster = Cluster::start(1, move |builder| shop(builder, "shop_keys", &schema)).await;
    let member = cluster.member(0);
    execute(member, "INSERT INTO shop_keys VALUES (1, '61', 1)").await;
    let report = member.client().restore(Cursor::new(backup.clone()), false).await.unwrap();
    assert!(report.warnings.iter().any(|warning| warning.contains("migrations fail")), "{report:?}");
    member.client().restore_replaced().await.unwrap();
    assert_eq!(keys(member, "shop_keys").await, [("61".to_owned(), true)]);

    for _ in 0..2 {
        // A member that can undo the failing restore rejects the next one.
        std::fs::remove_file(member.dir().join("database/state/replaced.done")).unwrap();
        member.client().restore(Cursor::new(backup.clone()), false).await.unwrap();
    }
    run(member, "DELETE FROM shop_uses").await;
    assert_eq!(keys(member, "shop_keys").await, [("61".to_owned(), true)]);
}

#[tokio::test]
async fn a_row_that_changes_during_a_restore_keeps_its_last_value() {
    let cluster = Cluster::start(2, |builder| shop(builder, "shop_keys", &[KEYS, TOKENS])).await;
    let member = cluster.member(0);
    execute(member, "INSERT INTO shop_keys VALUES (1, '0', 0)").await;
    let backup = taken(&member.client()).await;
    let database = member.state().database().unwrap();
    let count = async {
        for expected in 1.. {
            database.execute("UPDATE shop_keys SET secret = secret + 1", ()).await.unwrap();
            assert_eq!(number(member, "SELECT ifnull(max(secret), 0) + 0 FROM shop_keys").await, expected);
        }
    };
    let restore = async {
        for _ in 0..3 {
            member.client().restore(Cursor::new(backup.clone()), false).await.unwrap();
        }
    };
    tokio::select! {
        () = count => {}
        () = restore => {}
    }
}
