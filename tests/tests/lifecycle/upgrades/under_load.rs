//! A rolling upgrade while a client writes through all members.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster_tests::Fixtures;
use microcluster::client::{Client, Error, SqlRequest};
use microcluster::testing::Member;

use super::{SCHEMA, Site, V1, V2, until};
use crate::lifecycle::journal::wait_ready;

/// The client of a member, and whether the test has stopped that member since it last served.
struct Written {
    client: Client,
    is_away: Arc<AtomicBool>,
}

/// Writes through all members in turn until `stop` is set. A write must succeed unless the test has
/// stopped its member and the member does not serve yet. Returns the acknowledged ids.
async fn write_until_stopped(members: Vec<Written>, stop: Arc<AtomicBool>) -> BTreeSet<u64> {
    let mut acknowledged = BTreeSet::new();
    let mut id = 0;
    while !stop.load(Ordering::Relaxed) {
        for Written { client, is_away } in &members {
            id += 1;
            let insert = SqlRequest::new(format!("INSERT INTO notes (id, text) VALUES ({id}, 'x')"));
            // A write that is sent while the member is away may fail after it is back.
            let was_away = is_away.load(Ordering::SeqCst);
            match client.sql(&insert).await {
                Ok(_) => drop(acknowledged.insert(id)),
                Err(e) if !was_away && !is_away.load(Ordering::SeqCst) => {
                    panic!("a serving member refused a write: {e}")
                }
                Err(e) if e.code() == Some(503) => {}
                Err(Error::Unreachable { .. } | Error::Interrupted { .. }) => {}
                Err(e) => panic!("a write failed for another reason than the restart: {e}"),
            }
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    acknowledged
}

#[tokio::test(flavor = "multi_thread")]
async fn serving_members_accept_every_write_during_a_rolling_upgrade() {
    let mut site = Site::start(3, &SCHEMA[..V1]).await;
    let stop = Arc::new(AtomicBool::new(false));
    let away: Vec<Arc<AtomicBool>> = site.cluster.members().map(|_| Arc::default()).collect();
    let written = site.cluster.members().zip(&away);
    let written = written.map(|(member, away)| Written { client: member.client(), is_away: away.clone() });
    let writer = tokio::spawn(write_until_stopped(written.collect(), stop.clone()));
    let count = async |member: &Member| {
        let read = member.client().sql(&SqlRequest::new("SELECT count(*) FROM notes")).await;
        read.ok().and_then(|results| results.into_iter().next()?.rows?.first()?.first()?.as_u64())
    };
    for index in [1, 0, 2] {
        away[index].store(true, Ordering::SeqCst);
        site.restart(index, &SCHEMA[..V2]).await;
        if index != 2 {
            let before = count(&site[2]).await.unwrap();
            until("the others still write", async || count(&site[2]).await.is_some_and(|now| now >= before + 20)).await;
        }
    }
    for member in site.cluster.members() {
        wait_ready(member).await;
    }
    for away in &away {
        away.store(false, Ordering::SeqCst);
    }
    let before = count(&site[0]).await.unwrap();
    until("writes after the upgrade", async || count(&site[0]).await.is_some_and(|now| now >= before + 20)).await;
    stop.store(true, Ordering::Relaxed);
    let acknowledged = writer.await.unwrap();
    let stored: BTreeSet<u64> =
        site[1].rows("SELECT id FROM notes").await.iter().map(|row| row[0].as_u64().unwrap()).collect();
    assert!(acknowledged.is_subset(&stored), "lost: {:?}", acknowledged.difference(&stored).collect::<Vec<_>>());
    assert_eq!(site[1].rows("SELECT count(*) FROM applied").await, [[1]]);
}
