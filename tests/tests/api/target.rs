//! `?target=NAME`: a member proxies the request to the named member.

use std::assert_matches;

use cluster_tests::{Caller, Fixtures, Payload, Protocol, Target, TestCluster};
use serde_json::json;

#[tokio::test]
async fn a_request_is_forwarded_to_the_named_member() {
    let mut cluster = TestCluster::start(3).await;
    let (first, second) = (&cluster.members[0], &cluster.members[1]);
    let socket = Target::new(first, Caller::Socket);
    let tls = Target::tls(first.address(), Some(&second.identity()), &first.trust());
    for target in [&socket, &tls, &socket.clone().protocol(Protocol::Http2), &tls.clone().protocol(Protocol::Http2)] {
        for name in ["c1", "c2", "c3"] {
            let status = target.send(&format!("GET /core/1.0/daemon/status?target={name}"), Payload::none()).await;
            assert!(status.headers.contains_key("x-request-id"));
            assert_eq!(status.metadata()["name"], json!(name));
            let config = target.send(&format!("GET /core/1.0/daemon/config?x=y&target={name}"), Payload::none()).await;
            assert_eq!(config.metadata()["name"], json!(name));
        }
    }
    let body = Payload::chunked(json!({"failure-domain": 8}).to_string());
    let changed = socket.send("PATCH /core/1.0/daemon/config?target=c2", body).await;
    assert_eq!(changed.metadata(), json!({}));
    assert_eq!(second.client().daemon_config().await.unwrap().failure_domain, 8);
    assert_eq!(first.client().daemon_config().await.unwrap().failure_domain, 0);

    // The response of the other member is returned as it is, also an error.
    let body = Payload::json(&json!({"servers": {"nowhere": {"address": "127.0.0.1:9"}}}));
    let message = socket.send("PATCH /core/1.0/daemon/config?target=c2", body).await.error(400);
    assert!(message.contains("nowhere"), "{message}");
    let message = socket.send("GET /core/1.0/daemon/status?target=nobody", Payload::none()).await.error(404);
    assert!(message.contains("nobody") && message.contains("cluster list"), "{message}");
    let message = socket.send("GET /core/1.0/daemon/status?target=a_b", Payload::none()).await.error(400);
    assert!(message.contains("target") && message.contains("a_b"), "{message}");
    // A forwarded request is not forwarded again.
    let passed_on = [("microcluster-passed-on", "socket")];
    let message = tls.send_with("GET /core/1.0/daemon/status?target=c2", Payload::none(), &passed_on).await.error(404);
    assert!(message.contains("c1") && message.contains("c2"), "{message}");
    let message = socket.send("GET /core/1.0/whoami?target=c2", Payload::none()).await.error(400);
    assert!(message.contains("send the request to c2 itself"), "{message}");
    // A caller without access here must not reach another member through this one.
    for caller in [Caller::Untrusted, Caller::Nobody] {
        let target = Target::new(first, caller);
        assert_eq!(target.send("GET /core/1.0/daemon/status?target=c2", Payload::none()).await.status, 403);
    }
    cluster.members[2].kill();
    let ask = async || socket.send("GET /core/1.0/daemon/status?target=c3", Payload::none()).await;
    // The first request can still take a pooled connection, and then its outcome is unknown.
    assert_matches!(ask().await.status, 503 | 504);
    let message = ask().await.error(503);
    assert!(message.contains(&cluster.members[2].address().to_string()), "{message}");
}
