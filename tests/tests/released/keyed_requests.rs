//! A rolling upgrade from the previous release, while clients repeat keyed requests.

use std::time::Duration;

use cluster_tests::keyed_orders::EffectJournal;
use cluster_tests::orders::Step;
use cluster_tests::{TestCluster, eventually, microctl};
use http::Method;
use microcluster_client::{Client, Error};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::released::programs::{PREVIOUS_RELEASE, released_program};

#[tokio::test]
#[ignore = "builds a released commit once, which takes minutes: run it by hand before a release"]
async fn no_keyed_request_runs_twice_during_an_upgrade() {
    let released = released_program(PREVIOUS_RELEASE, "cluster-tests", "transaction-daemon");
    for order in [[0, 1, 2], [2, 1, 0]] {
        let directory = tempfile::tempdir().unwrap();
        let journal = EffectJournal(directory.path().join("journal"));
        let mut cluster = TestCluster::of(["c1", "c2", "c3"].map(|name| journal.daemon(name, &released)).into()).await;
        let (mut patient, mut number) = (JoinSet::new(), 0);
        for index in order {
            for member in &cluster.members {
                for target in &cluster.members {
                    let client = member.client().on_member(target.name().clone());
                    for client in [member.client(), client] {
                        number += 1;
                        patient.spawn(async move { (number, send(client, number).await) });
                    }
                }
            }
            let member = &mut cluster.members[index];
            member.kill();
            member.run_program(env!("CARGO_BIN_EXE_transaction-daemon"));
            member.start_again().await;
        }
        microctl(cluster.any(), &["cluster", "upgrade", "--wait", "50s", "--check"]).await.done();
        for (number, response) in patient.join_all().await {
            let effects = cluster.any().sql(&format!("SELECT count(*) FROM effects WHERE number = {number}")).await;
            match response {
                Ok(_) => assert_eq!(effects, [[1]], "request {number}"),
                // Its member was killed.
                Err(error) => assert!(error.is_final() && (effects == [[0]] || effects == [[1]]), "{number}: {error}"),
            }
        }
        cluster.all_same(3).await;
    }
}

#[tokio::test]
#[ignore = "builds a released commit once, which takes minutes: run it by hand before a release"]
async fn progress_and_cancellation_wait_for_the_last_upgrade() {
    let released = released_program(PREVIOUS_RELEASE, "cluster-tests", "transaction-daemon");
    let directory = tempfile::tempdir().unwrap();
    let journal = EffectJournal(directory.path().join("journal"));
    let mut cluster = TestCluster::of(["c1", "c2", "c3"].map(|name| journal.daemon(name, &released)).into()).await;
    let client = cluster.members[0].client();
    let mut upgrade = async |index: usize| {
        let member = &mut cluster.members[index];
        member.kill();
        member.run_program(env!("CARGO_BIN_EXE_transaction-daemon"));
        member.start_again().await;
    };
    let newest = async || client.operations(None, 1).await.ok().and_then(|mut list| list.operations.pop());
    upgrade(0).await;
    let call = tokio::spawn(client.once().query::<()>(Method::POST, "/target/wipes/wiping", ()));
    let id = eventually("the request starts", async || newest().await.ok_or("no record")).await.id;
    upgrade(1).await;
    let rejected = client.cancel_operation(id).await.unwrap_err();
    assert!(rejected.code() == Some(503) && newest().await.is_none_or(|it| it.progress.is_none()), "{rejected}");
    upgrade(2).await;
    eventually("the progress is stored", async || newest().await.and_then(|it| it.progress).ok_or("none")).await;
    client.cancel_operation(id).await.unwrap();
    assert_eq!(call.await.unwrap().unwrap_err().code(), Some(409));
}

/// Even numbers are tracked requests, and odd ones short writes.
async fn send(client: Client, number: u32) -> Result<Value, Error> {
    let (path, body) = match number % 2 {
        0 => (format!("/target/orders/{number}"), json!([Step::Write])),
        _ => ("/target/notes".to_owned(), json!([number, 0])),
    };
    client.once().deadline(Duration::from_mins(10)).query(Method::POST, &path, body).await
}
