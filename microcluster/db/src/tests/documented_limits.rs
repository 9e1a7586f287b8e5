//! The limits that `doc/limits.md` states are those of the database.

use std::assert_matches;
use std::time::Duration;

use tokio::time::timeout;

use crate::harness::Cluster;
use crate::tests::virtual_time;
use crate::timeouts::Timings;
use crate::{Budgets, Error};

#[test]
fn the_handbook_states_the_default_limits() {
    let page = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../doc/limits.md")).unwrap();
    let page = page.split_whitespace().collect::<Vec<_>>().join(" ");
    let (timings, budgets) = (Timings::default(), Budgets::default());
    for phrase in [
        format!("return an error after about {} s", timings.request.as_secs()),
        format!("further ones wait for up to {} s", timings.read.as_secs()),
        format!("index builds | `{}GiB`", budgets.temp_file_bytes >> 30),
        format!("long reads | `{}MiB`", budgets.wal_bytes >> 20),
    ] {
        assert!(page.contains(&phrase), "doc/limits.md lacks {phrase:?}");
    }
    assert!(budgets.memory.limit() <= 1 << 30);
}

#[test]
fn without_a_quorum_calls_return_at_the_request_timeout() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(3, "CREATE TABLE t (a)").await;
        let leader = cluster.leader().await;
        (1..=3).for_each(|id| cluster.isolate(id));
        let limit = cluster.db(leader).inner.timings.request + Duration::from_secs(1);
        let insert = "INSERT INTO t VALUES (1)";

        // The leader logs this write before it notices the partition.
        let in_flight = timeout(limit, cluster.db(leader).execute(insert, ())).await;
        assert_matches!(in_flight, Ok(Err(Error::OutcomeUnknown { .. })));

        for db in (1..=3).map(|id| cluster.db(id)) {
            let calls = async { tokio::join!(db.execute(insert, ()), db.begin(), db.linearize()) };
            let (write, transaction, read) = timeout(limit, calls).await.expect("the calls return in time");
            for result in [write.map(drop), transaction.map(drop), read.map(drop)] {
                assert_matches!(result, Err(Error::NoQuorum { .. }));
            }
        }
    });
}
