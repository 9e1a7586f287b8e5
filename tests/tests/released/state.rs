//! State directories of released versions open with all of their data.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use cluster_tests::{Daemon, Network, TestCluster, binary, eventually};
use microcluster_client::Change;
use rusqlite::Connection;
use rusqlite::types::Value;

use crate::released::conversion::assert_no_failed_task;

/// The sorted rows of a table as text.
type Rows = Vec<String>;

/// The state has three members that were killed with -9, and one member of the example `kv`.
#[tokio::test]
async fn state_of_4ca4af6_opens_whole() {
    let released = Path::new(env!("CARGO_MANIFEST_DIR")).join("released/4ca4af6");
    // The members have fixed addresses, so they run in a separate network if the machine allows that.
    let network = Network::new(1).await;
    let unpacked = tempfile::tempdir().unwrap();
    let archive = File::open(released.join("state.tar.gz")).unwrap();
    tar::Archive::new(flate2::read::GzDecoder::new(archive)).unpack(unpacked.path()).unwrap();
    let restored = |name: &str| {
        let mut daemon = match &network {
            Some(network) => Daemon::on(name, network, 0),
            None => Daemon::new(name),
        };
        daemon.take_over(&unpacked.path().join("state").join(name));
        daemon
    };

    let mut members: Vec<Daemon> = ["c1", "c2", "c3"].map(restored).into();
    members.iter_mut().for_each(Daemon::spawn);
    for member in &mut members {
        member.wait_ready().await;
    }
    let expected = product_tables(&fs::read_to_string(released.join("dump.sql")).unwrap());
    assert!(expected.len() > 5 && expected.values().any(|rows| !rows.is_empty()), "{:?}", expected.keys());
    for member in &members {
        eventually("the member has caught up", async || {
            let found = product_tables(&member.dump().await.map_err(|e| e.to_string())?);
            for (table, rows) in &expected {
                if found.get(table) != Some(rows) {
                    return Err(format!("{}: {table} is {:.500?}, not {rows:.500?}", member.name(), found.get(table)));
                }
            }
            Ok(())
        })
        .await;
    }
    members[1].sql("INSERT INTO kv (k, v) VALUES ('written', 'since')").await;
    assert_eq!(members[2].sql("SELECT v FROM kv WHERE k = 'written'").await, [["since"]]);
    let cluster = TestCluster { members };
    cluster.settled(&["c1", "c2", "c3"]).await;
    cluster.all_same(3).await;
    assert_no_failed_task(&cluster.members).await;

    let mut kv = restored("kv");
    kv.run_program(binary("kvd"));
    kv.start_again().await;
    let listed = Command::new(binary("kvctl")).arg("--state-dir").arg(kv.dir()).arg("list").output().unwrap();
    let expected = fs::read_to_string(released.join("kv.txt")).unwrap();
    assert_eq!(String::from_utf8(listed.stdout).unwrap(), expected);
    // Its revisions continue in the feed, which has the changes of the table before it.
    let before = kv.sql("SELECT max(revision), (SELECT max(number) FROM feed_kv) FROM kv").await;
    let newest = before[0][1].as_i64().unwrap();
    assert!(newest >= before[0][0].as_i64().unwrap() && newest > 1, "{before:?}");
    let mut changes = kv.client().follow::<Change>("/1.0/watch", Some(newest)).await.unwrap();
    let put =
        Command::new(binary("kvctl")).arg("--state-dir").arg(kv.dir()).args(["put", "since", "1"]).output().unwrap();
    assert_eq!(String::from_utf8(put.stdout).unwrap(), format!("{}\n", newest + 1));
    assert_eq!(changes.next().await.unwrap().number, newest + 1);
}

/// The product's tables and views in a dump. The cluster's own tables are left out, because an upgrade may change them.
fn product_tables(dump: &str) -> BTreeMap<String, Rows> {
    let db = Connection::open_in_memory().unwrap();
    // A dump inserts virtual tables directly into the schema.
    db.execute_batch("PRAGMA writable_schema = ON").unwrap();
    db.execute_batch(dump).unwrap();
    db.execute_batch("PRAGMA writable_schema = RESET").unwrap();
    let names = "SELECT name FROM sqlite_schema WHERE type IN ('table', 'view')
                 AND name NOT GLOB 'core_*' AND name NOT GLOB 'microcluster_*' AND name NOT GLOB 'sqlite_*'";
    let mut names = db.prepare(names).unwrap();
    let names = names.query_map([], |row| row.get::<_, String>(0)).unwrap().map(Result::unwrap);
    names.map(|name| (name.clone(), rows(&db, &name))).collect()
}

fn rows(db: &Connection, table: &str) -> Rows {
    let mut all = db.prepare(&format!("SELECT * FROM \"{table}\"")).unwrap();
    let columns = all.column_count();
    let row = |row: &rusqlite::Row<'_>| (0..columns).map(|column| row.get::<_, Value>(column)).collect();
    let rows = all.query_map([], row).unwrap().map(|row: rusqlite::Result<Vec<Value>>| format!("{:?}", row.unwrap()));
    let mut rows: Rows = rows.collect();
    rows.sort();
    rows
}
