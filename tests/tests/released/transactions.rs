//! A rolling upgrade from the previous release, while clients run contended transactions.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use cluster_tests::{Daemon, TestCluster, binary, eventually, microctl};
use http::Method;
use microcluster_client::{Client, Error};
use serde::Deserialize;
use serde_json::json;
use tokio::task::JoinSet;

use crate::released::programs::{PREVIOUS_RELEASE, released_program};

const COUNTER: &str = "/1.0/kv/counter";
const CLIENTS_PER_MEMBER: usize = 3;

#[derive(Default)]
struct Increments {
    is_stopped: AtomicBool,
    acknowledged: AtomicU64,
    unknown: AtomicU64,
}

#[derive(Deserialize)]
struct Item {
    value: String,
    revision: u64,
}

/// Each put of `kvd` is a closure that compares the revision and writes. Overlapping ones would lose increments.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "builds a released commit once, which takes minutes: run it by hand before a release"]
async fn an_upgrade_loses_no_increment() {
    let released = released_program(PREVIOUS_RELEASE, "kv-example", "kvd");
    for order in [[0, 1, 2], [2, 1, 0], [1, 0, 2]] {
        let mut daemons = Vec::from(["c1", "c2", "c3"].map(Daemon::new));
        daemons.iter_mut().for_each(|daemon| daemon.run_program(&released));
        let mut cluster = TestCluster::of(daemons).await;
        let _: u64 = cluster.any().client().query(Method::PUT, COUNTER, json!({"value": "0"})).await.unwrap();
        let increments = Arc::new(Increments::default());
        let members = cluster.members.iter().cycle().take(3 * CLIENTS_PER_MEMBER);
        let clients: JoinSet<_> =
            members.map(|member| increment_until_stopped(member.client(), increments.clone())).collect();
        for index in order {
            increments.advance().await;
            let member = &mut cluster.members[index];
            assert!(member.stop().await.success());
            member.run_program(binary("kvd"));
            member.start_again().await;
        }
        microctl(cluster.any(), &["cluster", "upgrade", "--wait", "50s", "--check"]).await.done();
        increments.advance().await;
        increments.is_stopped.store(true, SeqCst);
        clients.join_all().await;

        let Item { value, .. } = cluster.any().client().query(Method::GET, COUNTER, ()).await.unwrap();
        let (acknowledged, unknown) = (increments.acknowledged.load(SeqCst), increments.unknown.load(SeqCst));
        println!("{order:?}: the counter is {value} after {acknowledged} increments and {unknown} unknown outcomes");
        assert!((acknowledged..=acknowledged + unknown).contains(&value.parse::<u64>().unwrap()));
        cluster.all_same(3).await;
    }
}

impl Increments {
    async fn advance(&self) {
        let goal = self.acknowledged.load(SeqCst) + 100;
        eventually("the clients increment", async || {
            (self.acknowledged.load(SeqCst) >= goal).then_some(()).ok_or(goal)
        })
        .await;
    }
}

async fn increment_until_stopped(member: Client, increments: Arc<Increments>) {
    while !increments.is_stopped.load(SeqCst) {
        let Ok(Item { value, revision }) = member.query(Method::GET, COUNTER, ()).await else {
            tokio::time::sleep(Duration::from_millis(10)).await;
            continue;
        };
        let next = json!({"value": (value.parse::<u64>().unwrap() + 1).to_string(), "if_revision": revision});
        match member.query::<u64>(Method::PUT, COUNTER, next).await {
            Ok(_) => _ = increments.acknowledged.fetch_add(1, SeqCst),
            Err(error) if error.outcome_unknown() => _ = increments.unknown.fetch_add(1, SeqCst),
            Err(Error::Status { code: 409 | 503, .. } | Error::Unreachable { .. }) => {}
            Err(error) => panic!("{error}"),
        }
    }
}
