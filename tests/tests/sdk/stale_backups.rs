//! Backups from a member that has missed an acknowledged write.

use std::io::Cursor;

use microcluster::db::Consistency;
use microcluster::testing::{Cluster, eventually};
use microcluster_client::{Client, Error};

#[tokio::test]
async fn a_backup_waits_for_acknowledged_writes_unless_it_is_local() {
    let start = |size| Cluster::start(size, |builder| builder.schema(["CREATE TABLE t (a)"]));
    let mut cluster = start(3).await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let (database, client) = (cluster.member(leader).state().database().unwrap(), cluster.member(follower).client());
    database.execute("INSERT INTO t VALUES ('applied')", ()).await.unwrap();
    // The first backup writes the cluster's ID, and would catch up for that reason alone.
    backup(&client, false).await.unwrap();
    cluster.partition(&[follower]);
    database.execute("INSERT INTO t VALUES ('missed')", ()).await.unwrap();

    let complete = eventually("the follower has a quorum", async || backup(&client, false).await);
    let (complete, local) = tokio::join!(complete, async {
        let local = backup(&client, true).await.expect("a local backup needs no quorum");
        cluster.heal();
        local
    });

    let restored = start(1).await;
    let (database, sql) = (restored.member(0).state().database().unwrap(), "SELECT group_concat(a) FROM t");
    for (file, expected) in [(complete, "applied,missed"), (local, "applied")] {
        restored.member(0).client().restore(Cursor::new(file), false).await.unwrap();
        let rows: Option<String> = database.query_row_as(Consistency::Linearizable, sql, ()).await.unwrap();
        assert_eq!(rows.unwrap(), expected);
    }
}

async fn backup(client: &Client, is_local: bool) -> Result<Vec<u8>, Error> {
    let (mut chunks, mut file) = (client.backup(is_local).await?, Vec::new());
    while let Some(chunk) = chunks.next().await {
        file.extend_from_slice(&chunk?);
    }
    Ok(file)
}
