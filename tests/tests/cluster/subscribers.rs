//! Change feed subscribers on all members while the leader is killed and restarted.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use cluster_tests::{DEADLINE, Daemon, TestCluster, binary, eventually};
use http::Method;
use microcluster_client::{Change, Client, Follow};
use serde_json::json;

const FOLLOWERS: usize = 10;

/// A client that writes one key after the other until the test is over.
#[derive(Default)]
struct Writer {
    written: AtomicUsize,
    is_over: AtomicBool,
}

impl Writer {
    async fn run(&self, client: &Client) {
        while !self.is_over.load(Ordering::Relaxed) {
            let path = format!("/1.0/kv/key{}", self.written());
            // A write that fails may have been done: that is a change too.
            if client.query::<i64>(Method::PUT, &path, json!({"value": "v"})).await.is_ok() {
                self.written.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    fn written(&self) -> usize {
        self.written.load(Ordering::Relaxed)
    }

    /// Waits for some more writes.
    async fn continues(&self) {
        let enough = self.written() + 30;
        let written = || if self.written() < enough { Err(self.written()) } else { Ok(()) };
        eventually("the writes go on", async || written()).await;
    }
}

/// Follows up to the change of a key, and returns how many changes came.
async fn follow(mut changes: Follow<Change>, last: &str) -> i64 {
    let begin = changes.number().expect("the answer says where it begins");
    for number in begin + 1.. {
        let change = tokio::time::timeout(DEADLINE, changes.next()).await;
        let change = change.unwrap_or_else(|_| panic!("{number} does not come")).expect("a change");
        assert_eq!(change.number, number, "each change comes once, in order");
        if change.key.get() == last {
            return number - begin;
        }
    }
    0
}

#[tokio::test]
async fn followers_miss_no_change_when_the_leader_is_killed() {
    let daemons = ["c1", "c2", "c3"].map(|name| {
        let mut daemon = Daemon::new(name);
        daemon.run_program(binary("kvd"));
        daemon
    });
    let mut cluster = TestCluster::of(daemons.into()).await;
    cluster.settled(&["c1", "c2", "c3"]).await;
    let leader = cluster.leader().await;
    let other = cluster.members[(leader + 1) % 3].client();
    let mut following = tokio::task::JoinSet::new();
    for member in &cluster.members {
        for _ in 0..FOLLOWERS {
            let changes = member.client().follow("/1.0/watch", None).await.expect("a feed");
            following.spawn(follow(changes, "\"last\""));
        }
    }
    let writer = Writer::default();
    let kill = async {
        writer.continues().await;
        cluster.members[leader].kill();
        writer.continues().await;
        cluster.members[leader].start_again().await;
        writer.continues().await;
        writer.is_over.store(true, Ordering::Relaxed);
    };
    tokio::join!(writer.run(&other), kill);
    other.query::<i64>(Method::PUT, "/1.0/kv/last", json!({"value": "v"})).await.expect("the last write");
    while let Some(count) = following.join_next().await {
        let count = count.expect("a follower");
        assert!(count > writer.written() as i64, "{count} changes for {} writes", writer.written());
    }
}
