//! Which clients are free of the limits for anonymous ones, and what still limits them.

use std::sync::Arc;
use std::time::Duration;

use cluster_tests::{DEADLINE, Fixtures, Payload, Target, orders, untrusted};
use futures_util::future::join_all;
use microcluster::axum::body::Body;
use microcluster::testing::{Cluster, eventually};
use microcluster::{Access, ClientCertificates, Endpoint, Error, Json, Resources, Server, User, action};
use microcluster_client::Fingerprint;
use tokio::sync::{Semaphore, watch};

use super::forwarding::transports;

/// How many requests of an unauthenticated connection run concurrently.
const ANONYMOUS_REQUESTS: usize = 8;

async fn start(members: usize, resources: Resources) -> Cluster {
    Cluster::start(members, move |builder| {
        let builder = builder.memory_budget(32 << 20).authenticate(|_, _, request| async move {
            let is_known = request.headers.contains_key("x-user") && request.certificates.chain().len() == 1;
            Ok(is_known.then(|| User::external("ann", [])))
        });
        builder.server("test", Server::core_api().resources(resources.clone()))
    })
    .await
}

fn with_certificate(cluster: &Cluster) -> Target {
    let member = cluster.member(0);
    let trust = member.trust();
    Target::tls(member.address(), Some(&untrusted("client")), &trust)
}

#[tokio::test]
async fn only_accepted_credentials_lift_the_anonymous_limits_and_only_until_revocation() {
    let (revoke, is_revoked) = watch::channel(false);
    let access = Access::check_request(move |_, _, request| {
        if request.headers.contains_key("x-key") {
            request.authenticated_as("key");
        }
        let is_rejected = *is_revoked.borrow();
        async move { if is_rejected { Err(Error::forbidden("revoked")) } else { Ok(()) } }
    });
    let started = watch::Sender::new(0);
    let counter = started.clone();
    let wait = action(move || {
        counter.send_modify(|count| *count += 1);
        std::future::pending::<()>()
    });
    let resources = Resources::at("").endpoint(Endpoint::new("checked").get(wait.clone().access(access)));
    let cluster = start(1, resources.endpoint(Endpoint::new("open").get(wait.access(Access::Open)))).await;
    let fill = async |target: &Target, request: &str, header: &str, expected: usize| {
        started.send_replace(0);
        let requests: Vec<_> = (0..20).map(|_| target.begin(request, Payload::none(), &[(header, "1")])).collect();
        tokio::time::timeout(DEADLINE, started.subscribe().wait_for(|count| *count >= expected))
            .await
            .unwrap()
            .unwrap();
        tokio::time::sleep(Duration::from_millis(100)).await;
        assert_eq!(*started.borrow(), expected, "{request} with {header}");
        requests
    };
    let mut connections = Vec::new();
    for (header, expected) in [("x-nothing", ANONYMOUS_REQUESTS), ("x-key", 20), ("x-user", 20)] {
        let target = with_certificate(&cluster).shared().await;
        connections.push((fill(&target, "GET /checked", header, expected).await, target));
    }
    revoke.send_replace(true);
    let mut open = Vec::new();
    for (requests, target) in connections {
        assert!(join_all(requests).await.into_iter().all(|response| response.unwrap().status() == 403));
        // The connection's timer needs a tick to notice the revocation.
        tokio::time::sleep(Duration::from_millis(20)).await;
        target.send("GET /core/1.0", Payload::none()).await;
        open.push(fill(&target, "GET /open", "x-nothing", ANONYMOUS_REQUESTS).await);
    }
}

#[tokio::test]
async fn checks_and_handlers_see_the_callers_chain_on_every_member() {
    let access = Access::check_request(|_, caller, request| async move {
        let leaf = request.certificates.chain().first().map(|der| Fingerprint::of_der(der));
        let expected = leaf.map_or(microcluster::Caller::Anonymous, microcluster::Caller::Certificate);
        if caller == expected { Ok(()) } else { Err(Error::forbidden("another client's chain")) }
    });
    let length = action(async |certificates: ClientCertificates| Json(certificates.chain().len()));
    let cluster =
        start(2, Resources::at("").endpoint(Endpoint::new("chain").get(length.access(access).proxy_target())));
    let cluster = cluster.await;
    let [_, anonymous, _] = transports(cluster.member(0));
    let forged = ["anonymous", "unknown 1.1", "chain AAAA AAAA"].map(|value| ("microcluster-passed-on", value));
    for (target, length) in [(anonymous, 0), (with_certificate(&cluster), 1)] {
        for request in ["GET /chain", "GET /chain?target=n2"] {
            assert_eq!(target.send_with(request, Payload::none(), &forged).await.metadata(), length, "{request}");
        }
    }
}

#[tokio::test]
async fn unread_uploads_count_against_the_budget_and_fail_alone() {
    let gate = Arc::new(Semaphore::new(0));
    let own_gate = Arc::clone(&gate);
    let upload = move |body: Body| async move {
        drop(own_gate.acquire().await);
        orders::upload(body).await
    };
    let cluster = start(1, Resources::at("").access(Access::User).endpoint(Endpoint::new("upload").put(upload))).await;
    let (payload, user) = (Payload::chunked(vec![0; 60_000]), [("x-user", "1")]);
    let (mut uploads, mut targets) = (Vec::new(), Vec::new());
    // 18 MB, while the client's share is 14 MiB.
    for _ in 0..2 {
        let target = with_certificate(&cluster).shared().await;
        uploads.extend((0..150).map(|_| Box::pin(target.begin("PUT /upload", payload.clone(), &user))));
        targets.push(target);
    }
    let client = cluster.member(0).client();
    let has_rejected = async || !client.metrics().await.unwrap().contains("memory_budget_rejections_total 0");
    eventually("the budget rejects an upload", async || has_rejected().await.then_some(()).ok_or("it does not")).await;
    gate.close();
    let statuses = join_all(uploads).await.into_iter().map(|response| response.unwrap().status().as_u16());
    assert_eq!(statuses.collect::<std::collections::BTreeSet<_>>(), [200, 429].into());
    assert_eq!(targets[0].send_with("PUT /upload", payload, &user).await.metadata(), 60_000);
}

#[tokio::test]
async fn a_rejected_http2_upload_is_discarded_instead_of_reset() {
    let cluster = Cluster::start(1, |builder| builder).await;
    let (target, payload) = (with_certificate(&cluster).shared().await, Payload::bytes(vec![0; 3 << 20]));
    assert_eq!(target.send("POST /core/internal/sql", payload.clone()).await.status, 403);
    payload.wait_until_sent(3 << 20).await;
}
