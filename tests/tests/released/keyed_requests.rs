//! A rolling upgrade from a release that ignores idempotency keys, while clients repeat keyed requests.

use std::time::Duration;

use cluster_tests::keyed_orders::EffectJournal;
use cluster_tests::orders::Step;
use cluster_tests::{TestCluster, microctl};
use http::Method;
use microcluster_client::{Client, Error};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::released::programs::released_program;

const VERSION_0_1_15: &str = "4a6f103";

#[tokio::test]
#[ignore = "builds a released commit once, which takes minutes: run it by hand before a release"]
async fn no_keyed_request_runs_twice_during_an_upgrade() {
    let released = released_program(VERSION_0_1_15, "cluster-tests", "transaction-daemon");
    for order in [[0, 1, 2], [2, 1, 0]] {
        let directory = tempfile::tempdir().unwrap();
        let journal = EffectJournal(directory.path().join("journal"));
        let mut cluster = TestCluster::of(["c1", "c2", "c3"].map(|name| journal.daemon(name, &released)).into()).await;
        let (mut patient, mut number) = (JoinSet::new(), 0);
        for index in order {
            for member in &cluster.members {
                for target in &cluster.members {
                    let client = member.client().on_member(target.name().clone());
                    assert_rejected(&client).await;
                    patient.spawn(send(client, number + 2));
                    patient.spawn(send(member.client(), number + 1));
                    number += 2;
                }
                microctl(member, &["query", "/target/orders/0", "-d", r#"["Write"]"#]).await.done();
            }
            assert_eq!(cluster.any().sql("SELECT count(*) FROM effects WHERE number > 0").await, [[0]]);
            let member = &mut cluster.members[index];
            member.kill();
            member.run_program(env!("CARGO_BIN_EXE_transaction-daemon"));
            member.start_again().await;
        }
        microctl(cluster.any(), &["cluster", "upgrade", "--wait", "50s", "--check"]).await.done();
        for response in patient.join_all().await {
            response.unwrap();
        }
        let counts = cluster.any().sql("SELECT count(*), count(DISTINCT number) FROM effects WHERE number > 0").await;
        assert_eq!(counts, [[number, number]]);
        cluster.all_same(3).await;
    }
}

/// An old member responds with 400, and an upgraded one with 503.
async fn assert_rejected(client: &Client) {
    let headers = [("idempotency-key", "early"), ("microcluster-require-key", "1")];
    let keyed = headers
        .iter()
        .fold(client.clone(), |it, (name, value)| it.header(name.parse().unwrap(), value.parse().unwrap()));
    let error = keyed.query::<Value>(Method::POST, "/target/orders/1000", [Step::Write]).await.unwrap_err();
    assert!(matches!(error.code(), Some(400 | 503)), "{error}");
}

/// Even numbers are tracked requests, and odd ones short writes.
async fn send(client: Client, number: u32) -> Result<Value, Error> {
    let (path, body) = match number % 2 {
        0 => (format!("/target/orders/{number}"), json!([Step::Write])),
        _ => ("/target/notes".to_owned(), json!([number, 0])),
    };
    client.once().deadline(Duration::from_secs(600)).query(Method::POST, &path, body).await
}
