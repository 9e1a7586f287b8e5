//! Requests that hold the write lock or wait for it, and requests that are still sending their body.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use microcluster::axum::http::Method;
use microcluster::client::{Client, SqlPermissions, TablePattern, UserRequest};
use microcluster::testing::eventually;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::application::INSERT;
use super::rows::Site;
use super::{DEADLINE, post};
use crate::send::HalfSent;

fn client(site: &Site, member: usize, token: &str) -> Client {
    Client::tls(site.cluster.member(member).address(), None, &site.trust()).expect("a client").bearer(token)
}

async fn started(site: &Site, count: usize) {
    let has_started = async || (site.product.started.load(Ordering::SeqCst) == count).then_some(()).ok_or("not yet");
    eventually("the handlers have started", has_started).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_request_leaves_the_queue_and_releases_the_write_lock() {
    let site = Site::start(2, Arc::default()).await;
    let holder = post(&client(&site, 1, "holder"), "/ticket/hold");
    started(&site, 1).await;
    let waiters = [0, 1].map(|member| {
        ["/ticket/closure", "/ticket/statement"].map(|path| post(&client(&site, member, "waiter"), path))
    });
    let upload = HalfSent::post(site.cluster.member(1).address(), &site.trust(), "/ticket/upload", "waiter").await;
    started(&site, 6).await;

    site.reject("waiter");
    for waiter in waiters.into_iter().flatten() {
        // Less than the 30 s after which a write leaves the queue anyway.
        timeout(Duration::from_secs(25), waiter).await.expect("the request stops").expect("a rejection");
    }
    assert_eq!(upload.status().await, 403);
    assert!(!holder.is_finished());

    site.reject("holder");
    timeout(DEADLINE, holder).await.expect("the transaction stops").expect("a rejection");
    site.database().execute(INSERT, ()).await.expect("the lock is free");
    assert_eq!(site.rows_written().await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_statement_on_the_leader_is_cancelled_when_its_token_expires() {
    let site = Site::start(2, Arc::default()).await;
    let [name, admins] = ["ann", "admins"].map(|name| name.parse().expect("a name"));
    let request = UserRequest::token(name).groups([admins]).expire_after(Duration::from_secs(2));
    let token = site.cluster.member(0).client().add_user(&request).await.expect("a token");
    let endless = "WITH RECURSIVE n (i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n) \
                   INSERT INTO written SELECT count(*) FROM n";
    let (ann, path) = (client(&site, 1, token.expose()).timeout(DEADLINE), "/core/internal/sql?timeout_ms=600000");
    let rejected = ann.query::<Value>(Method::POST, path, json!({"query": endless})).await.expect_err("a rejection");
    assert_eq!(rejected.code(), Some(401), "{rejected}");
    site.database().execute(INSERT, ()).await.expect("the lock is free");
    assert_eq!(site.rows_written().await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_stops_when_its_sql_permissions_are_narrowed_but_not_when_they_are_widened() {
    let site = Site::start(1, Arc::default()).await;
    let (admin, table) = (site.cluster.member(0).client(), || ["written".parse().expect("a pattern")]);
    let mut sessions = Vec::new();
    for group in ["widened", "narrowed"] {
        admin.grant_sql(group, &SqlPermissions::default().write(table())).await.expect("a grant");
        let request = UserRequest::token(group.parse().expect("a name")).groups([group.parse().expect("a name")]);
        let token = admin.add_user(&request).await.expect("a token");
        sessions.push(post(&client(&site, 0, token.expose()), "/ticket/session"));
        started(&site, sessions.len()).await;
    }
    admin.grant_sql("widened", &SqlPermissions::default().schema([TablePattern::all()])).await.expect("a grant");
    admin.grant_sql("narrowed", &SqlPermissions::default().read(table())).await.expect("a grant");
    timeout(DEADLINE, sessions.remove(1)).await.expect("the session stops").expect("a rejection");
    assert!(!sessions[0].is_finished());
    assert_eq!(site.rows_written().await, 0);
}
