//! Periodic comparison of the members' replicas.

use std::time::Duration;

use microcluster::db::{Consistency, rusqlite};
use microcluster::testing::{Cluster, Member, eventually};

async fn sum(member: &Member) -> Result<i64, String> {
    let sum = |connection: &rusqlite::Connection| connection.query_row("SELECT sum(a) FROM t", (), |row| row.get(0));
    let database = member.state().database().map_err(|error| error.to_string())?;
    database.read(Consistency::Local, sum).await.map_err(|error| error.to_string())
}

/// The periodic comparison alone finds the difference: no client asks for it, and no read touches the damaged row.
#[tokio::test]
async fn the_periodic_comparison_rebuilds_a_different_member() {
    let describe = |builder: microcluster::Builder| {
        builder.schema(["CREATE TABLE t (a INTEGER)"]).verify_interval(Duration::from_secs(1))
    };
    let mut cluster = Cluster::start(3, describe).await;
    let leader = cluster.leader().await;
    cluster.member(leader).state().database().unwrap().execute("INSERT INTO t VALUES (1), (2)", ()).await.unwrap();
    let victim = (leader + 1) % 3;
    eventually("the follower has the rows", async || match sum(cluster.member(victim)).await {
        Ok(3) => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
    cluster.member_mut(victim).stop().await;
    let files = std::fs::read_dir(cluster.member(victim).dir().join("database/state")).unwrap();
    let mut files = files.map(|file| file.unwrap().path());
    let state = files.find(|path| path.extension().is_some_and(|extension| extension == "db")).unwrap();
    rusqlite::Connection::open(state).unwrap().execute("UPDATE t SET a = 40 WHERE a = 2", ()).unwrap();
    microcluster::App::new(cluster.member(victim).dir()).salvage_database().await.unwrap();
    cluster.member_mut(victim).start().await;
    let victim = cluster.member(victim);
    eventually("the different member is rebuilt", async || {
        match (sum(victim).await, victim.dir().join("database.damaged").exists()) {
            (Ok(3), true) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
}
