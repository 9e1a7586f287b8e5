//! Users keep their access in a cluster with the previous release, and upgraded members check revocations.

use std::time::Duration;

use cluster_tests::{DEADLINE, Daemon, Fixtures, TestCluster, binary, eventually, microctl};
use futures_util::future::join_all;
use http::Method;
use microcluster_client::{Client, Secret, SqlPermissions, SqlRequest, UserRequest};
use serde_json::{Value, json};

use crate::cluster::oidc::server as issuer;
use crate::released::programs::{PREVIOUS_RELEASE, released_program};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "builds a released commit once, which takes minutes: run it by hand before a release"]
async fn users_are_served_and_revoked_at_each_step_of_an_upgrade() {
    let (corp, folder) = (issuer::IssuerServer::start().await, tempfile::tempdir().unwrap());
    let (file, url) = (folder.path().join("issuers.yaml"), corp.issuer().url.clone());
    // `require` admits the group "shop".
    let settings = json!([{
        "name": "corp", "url": url, "audience": "cluster", "name-claim": "email", "groups": {"ops": "admins"},
        "require": {},
    }]);
    std::fs::write(&file, settings.to_string()).unwrap();
    corp.issuer().token_seconds = 3600;
    let mut daemons = Vec::from(["c1", "c2", "c3"].map(Daemon::new));
    for daemon in &mut daemons {
        daemon.run_program(released_program(PREVIOUS_RELEASE, "microclusterd", "microclusterd"));
        daemon.arguments(["--issuers", file.to_str().unwrap()]);
    }
    let mut cluster = TestCluster::of(daemons).await;
    cluster.any().sql("CREATE TABLE orders (item); CREATE TABLE other (a)").await;
    let mut tokens =
        Vec::from(["ops", "shop"].map(|group| Secret::from(corp.issuer().token(json!({"groups": [group]})))));
    for group in ["shop", "admins"] {
        let request = UserRequest::token(group.parse().unwrap()).groups([group.parse().unwrap()]);
        tokens.push(cluster.any().client().add_user(&request).await.unwrap());
    }
    for index in 0..3 {
        assert!(cluster.members[index].stop().await.success());
        cluster.members[index].run_program(binary("microclusterd"));
        cluster.start_all().await;
        if index == 2 {
            microctl(cluster.any(), &["cluster", "upgrade", "--wait", "50s", "--check"]).await.done();
        }
        grant(cluster.any(), "orders").await;
        serves_all(&cluster, &tokens).await;
        rejects_after_a_restart(&mut cluster, index, &tokens[1..3]).await;
    }
    cluster.all_same(3).await;
}

/// Each caller reads and writes on each member, and through each member on each other one.
async fn serves_all(cluster: &TestCluster, tokens: &[Secret]) {
    for member in &cluster.members {
        let as_member = cluster.members[0].identity();
        let as_member = Client::tls(member.address(), Some(&as_member), &member.trust()).unwrap();
        for client in tokens.iter().map(|token| member.anonymous().bearer(token.clone())).chain([as_member]) {
            eventually("the member has the issuer's keys", async || client.who_am_i().await).await;
            for query in ["INSERT INTO orders VALUES ('tea')", "SELECT count(*) FROM orders"] {
                client.sql(&SqlRequest::new(query)).await.unwrap();
                for target in &cluster.members {
                    let path = format!("/core/internal/sql/session?target={}", target.name());
                    client.query::<Value>(Method::POST, &path, json!({"query": query})).await.unwrap();
                }
            }
        }
    }
}

async fn rejects_after_a_restart(cluster: &mut TestCluster, index: usize, narrowed: &[Secret]) {
    let clients: Vec<_> =
        narrowed.iter().map(|token| cluster.members[index].anonymous().bearer(token.clone())).collect();
    assert!(cluster.members[index].stop().await.success());
    grant(&cluster.members[(index + 1) % 3], "other").await;
    let insert = SqlRequest::new("INSERT INTO orders VALUES ('forbidden')");
    let until_rejected = join_all(clients.iter().map(async |client| {
        while client.sql(&insert).await.expect_err("the grant was narrowed").code() != Some(403) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }));
    tokio::join!(tokio::time::timeout(DEADLINE, until_rejected), cluster.start_all()).0.unwrap();
    assert!(cluster.any().sql("SELECT 1 FROM orders WHERE item = 'forbidden'").await.is_empty());
}

async fn grant(member: &Daemon, table: &str) {
    let permissions = SqlPermissions::default().write([table.parse().unwrap()]);
    for group in ["shop", "corp:shop"] {
        eventually("the grant is stored", async || member.client().grant_sql(group, &permissions).await).await;
    }
}
