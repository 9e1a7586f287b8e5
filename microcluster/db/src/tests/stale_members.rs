//! A member that has missed a write returns its old rows only where `doc/guarantees.md` allows it.

use std::assert_matches;
use std::io;

use crate::harness::Cluster;
use crate::tests::virtual_time;
use crate::{Consistency, Error, Transaction};

const COUNT: &str = "SELECT count(*) FROM t";

fn count(tx: &Transaction<'_>) -> Result<i64, Error> {
    tx.query_row(COUNT, (), |row| row.get(0))
}

#[test]
fn only_local_reads_and_successful_local_transactions_are_stale() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(3, "CREATE TABLE t (a)").await;
        cluster.wait_same().await;
        let leader = cluster.leader().await;
        let follower = leader % 3 + 1;
        cluster.isolate(follower);
        cluster.db(leader).execute("INSERT INTO t VALUES (1)", ()).await.unwrap();

        let db = cluster.db(follower);
        let read = async |consistency| db.query_row(consistency, COUNT, (), |row| row.get::<_, i64>(0)).await;
        assert_eq!(read(Consistency::Local).await.unwrap(), Some(0));
        assert_eq!(db.local_transaction(count).await.unwrap(), 0);

        let require_row = |tx: &Transaction<'_>| match count(tx)? {
            0 => Err(Error::other(io::Error::other("there is no row"))),
            rows => Ok(rows),
        };
        for (call, result) in [
            ("a linearizable read", read(Consistency::Linearizable).await.map(Option::unwrap)),
            ("a transaction that only reads", db.try_transaction(count).await),
            ("a local transaction that fails", db.local_transaction(require_row).await),
        ] {
            assert_matches!(result, Err(Error::NoQuorum { .. }), "{call}: {result:?}");
        }
    });
}
