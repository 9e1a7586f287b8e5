//! A caller's limit of records is visible before it is reached, and there are ways out.

use super::*;
use crate::lifecycle::journal::microctl_at;

#[tokio::test]
async fn a_full_caller_is_reported_and_an_admin_can_delete_its_finished_records() {
    let (cluster, _) = start(1, |builder| builder.operation_records_max(5)).await;
    let (member, admin) = (cluster.member(0), cluster.member(0).client());
    let (shop, other) = (user(member, "shop").await, user(member, "shop2").await);
    post(&other, "items", "a", "").await.unwrap();
    assert_outcome(post(&shop, "tracked", "interrupted", "panic").await, 500, Outcome::Interrupted, "");
    for key in ["a", "b", "c"] {
        assert_eq!(admin.probe().await.unwrap().operation_limit_warnings, [""; 0]);
        post(&shop, "items", key, "").await.unwrap();
    }
    let status = microctl_at(member.dir(), &["status", "--check"]).await.done();
    assert!(status.contains("Warning: the records of user shop use 80 %"), "{status}");
    assert!(admin.metrics().await.unwrap().contains("microcluster_operation_limit_usage_ratio 0.8"));
    post(&shop, "items", "d", "").await.unwrap();
    let pause = post(&shop, "items", "e", "").await.unwrap_err().retry_after().unwrap().as_secs();
    assert!((86_300..86_500).contains(&pause), "{pause}");

    assert_fails(shop.delete_operations("user shop", Duration::ZERO).await, 403, "admins");
    assert_fails(admin.delete_operations("shop", Duration::ZERO).await, 404, "`user NAME`");
    assert_eq!(admin.delete_operations("user shop", Duration::from_hours(1)).await.unwrap(), 0);
    microctl_at(member.dir(), &["operations", "delete", "user shop"]).await.done();
    assert_eq!(
        count(member, "core_cluster_operations").await,
        2,
        "the interrupted one and that of the other user stay"
    );
    post(&shop, "items", "e", "").await.unwrap();
}

#[tokio::test]
async fn a_shorter_retention_applies_only_to_new_records_and_retry_after_is_true() {
    let retention = Arc::new(Mutex::new(Duration::from_hours(1)));
    let shared = Arc::clone(&retention);
    let mut cluster = Cluster::start(1, move |builder| {
        application(builder).operation_records_max(2).operation_retention(*shared.lock().unwrap())
    })
    .await;
    post(&cluster.member(0).client(), "items", "old", &insert("'old'")).await.unwrap();
    *retention.lock().unwrap() = Duration::from_secs(2);
    cluster.member_mut(0).stop().await;
    cluster.member_mut(0).start().await;
    let client = cluster.member(0).client();
    post(&client, "items", "new", "").await.unwrap();
    let single = with_header(&client, "idempotency-key", "next");
    let pause = single.query::<Value>(Method::POST, "/1.0/items", "").await.unwrap_err().retry_after().unwrap();
    assert!((3..=5).contains(&pause.as_secs()), "the newer record expires first: {pause:?}");
    post(&client, "items", "next", "").await.expect("`once` waits for that time");
    post(&client, "items", "old", &insert("'old'")).await.expect("a second run would violate a constraint");
}
