//! A client with several members leaves one that hangs, and does not repeat a write whose outcome is unknown.

use std::time::Duration;

use futures_util::future::join_all;
use http::Method;
use microcluster_client::{Client, Error, Identity, ServerTrust};

use crate::server::{self, Answer, KeyPair, Server, answer};

/// Shorter than the client's limit for a new connection.
const SHORT: Duration = Duration::from_millis(200);

/// Two members, of which the first is faulty.
struct Members {
    faulty: Server,
    healthy: Server,
    trust: ServerTrust,
}

impl Members {
    fn start(fault: fn() -> Answer) -> Members {
        let key = KeyPair::new("cluster");
        Members {
            faulty: Server::tls(key.certified(), move |_| fault()),
            healthy: Server::tls(key.certified(), |_| answer(200, "")),
            trust: ServerTrust::pinned_pem(&key.cert_pem).unwrap(),
        }
    }

    fn client(&self) -> Client {
        Client::any([self.faulty.address(), self.healthy.address()], &self.trust).unwrap()
    }

    /// Asserts that the next write succeeds, and that it is the only request that the healthy member has received.
    async fn assert_failed_over(&self, client: &Client) {
        client.query::<()>(Method::POST, "/next", ()).await.unwrap();
        let lines: Vec<_> = self.healthy.requests().into_iter().map(|request| request.line).collect();
        assert_eq!(lines, ["POST /next"]);
    }
}

#[tokio::test]
async fn concurrent_timeouts_name_the_hung_member_and_leave_it_once() {
    for method in [Method::GET, Method::POST] {
        let members = Members::start(server::never);
        let client = members.client();
        let hurried = client.timeout(SHORT);
        for result in join_all((0..4).map(|_| hurried.query::<()>(method.clone(), "/first", ()))).await {
            let error = result.unwrap_err();
            assert!(matches!(error, Error::Timeout { .. }) && error.outcome_unknown(), "{error}");
            assert!(error.to_string().contains(&members.faulty.address().to_string()), "{error}");
        }
        members.assert_failed_over(&client).await;
    }
}

#[tokio::test]
async fn a_client_with_a_certificate_leaves_a_member_that_hangs_in_the_handshake() {
    let (members, user) = (Members::start(server::never), KeyPair::new("user"));
    let frozen = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let addresses = [frozen.local_addr().unwrap().into(), members.healthy.address()];
    let client = Client::any_as(addresses, &Identity::new(user.cert_pem, user.key_pem), &members.trust).unwrap();
    client.timeout(SHORT).query::<()>(Method::POST, "/first", ()).await.unwrap_err();
    assert!(client.server().to_string().contains(&members.healthy.address().to_string()));
    members.assert_failed_over(&client).await;
}

#[tokio::test]
async fn the_callers_own_timeout_also_leaves_the_member() {
    let members = Members::start(server::never);
    let client = members.client();
    tokio::time::timeout(SHORT, client.query::<()>(Method::POST, "/first", ())).await.unwrap_err();
    members.assert_failed_over(&client).await;
}

#[tokio::test]
async fn an_interrupted_write_is_not_repeated_but_leaves_the_member() {
    let members = Members::start(server::hang_up);
    let client = members.client();
    assert!(client.query::<()>(Method::POST, "/first", ()).await.unwrap_err().outcome_unknown());
    members.assert_failed_over(&client).await;
}

#[tokio::test]
async fn an_upload_that_times_out_leaves_the_member() {
    let members = Members::start(server::never);
    let client = members.client();
    client.timeout(SHORT).restore(tokio::io::empty(), false).await.unwrap_err();
    members.assert_failed_over(&client).await;
}

#[tokio::test]
async fn a_keyed_request_leaves_the_member_at_its_deadline_and_after_each_timeout() {
    let members = Members::start(server::never);
    let client = members.client();
    client.once().deadline(SHORT).query::<()>(Method::POST, "/first", ()).await.unwrap_err();
    members.assert_failed_over(&client).await;

    let repeated = members.client().timeout(SHORT).once().deadline(Duration::from_secs(20));
    repeated.query::<()>(Method::POST, "/repeated", ()).await.unwrap();
}
