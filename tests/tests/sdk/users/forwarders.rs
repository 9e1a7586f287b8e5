//! What a user's request gets when the member that has forwarded it changes, or no longer admits the user.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cluster_tests::{Fixtures, Payload, Target, untrusted};
use http::Method;
use microcluster::db::Consistency;
use microcluster::testing::Cluster;
use microcluster::{Access, Endpoint, Json, Resources, Revocation, Server, State, User, WebSocketUpgrade, action};
use microcluster_client::{Client, Invitation, Message, Secret, UserRequest};
use tokio::sync::Notify;

use super::{ENDED, ask, client, product};

async fn close_code(socket: &mut microcluster_client::WebSocket) -> u16 {
    let last = tokio::time::timeout(ENDED, socket.next()).await.expect("the WebSocket ends");
    let Some(Ok(Message::Close(Some(frame)))) = last else { panic!("no close frame: {last:?}") };
    frame.code.into()
}

#[tokio::test]
async fn a_forwarded_write_ends_when_the_application_revokes_its_key() {
    let (is_valid, started) = (Arc::new(AtomicBool::new(true)), Arc::new(Notify::new()));
    let (key, has_started) = (is_valid.clone(), started.clone());
    let wait = move |revocation: Revocation| {
        has_started.notify_one();
        async move { Json(tokio::time::timeout(ENDED, revocation.revoked()).await.is_ok()) }
    };
    let cluster = Cluster::start(2, move |builder| {
        let wait = Endpoint::new("wait").post(action(wait.clone()).access(Access::User).proxy_target());
        let key = key.clone();
        let builder = builder.authenticate(move |_, _, _| {
            std::future::ready(Ok(key.load(Ordering::SeqCst).then(|| User::external("eve", []))))
        });
        builder.server("keys", Server::core_api().resources(Resources::at("1.0").endpoint(wait)))
    })
    .await;
    let eve = client(cluster.member(1), &Secret::from("key")).on_member(cluster.member(0).name().clone());
    let revoke = async {
        started.notified().await;
        is_valid.store(false, Ordering::SeqCst);
    };
    let (is_revoked, ()) = tokio::join!(eve.query::<bool>(Method::POST, "/1.0/wait", ()), revoke);
    assert!(is_revoked.unwrap());
}

#[tokio::test]
async fn the_renewal_of_a_forwarder_asks_its_users_to_try_again() {
    let cluster = Cluster::start(2, product).await;
    let (one, two) = (cluster.member(0), cluster.member(1));
    let alice = client(two, &one.user_token("alice", &["operators"]).await).on_member(one.name().clone());
    let mut socket = alice.websocket("/1.0/echo").await.unwrap();
    two.client().renew_member_certificate().await.unwrap();
    assert_eq!(close_code(&mut socket).await, 1001);
}

#[tokio::test]
async fn a_former_member_cannot_replace_the_caller_of_a_request_that_it_forwards() {
    let cluster = Cluster::start(1, product).await;
    let former = Target::tls(cluster.member(0).address(), Some(&untrusted("former")), &cluster.member(0).trust());
    for request in ["GET /1.0/open", "GET /1.0/operators"] {
        let caller = [("microcluster-passed-on", "user alice operators"), ("microcluster-recovery", "0-0-0-0")];
        assert_eq!(former.send_with(request, Payload::none(), &caller).await.status, 503, "{request}");
    }
}

#[tokio::test]
async fn a_valid_certificate_does_not_make_a_wrong_token_retryable() {
    let cluster = Cluster::start(1, product).await;
    let (member, identity) = (cluster.member(0), untrusted("bob"));
    let invitation = member.client().add_user(&UserRequest::invitation("bob".parse().unwrap())).await.unwrap();
    let invitation: Invitation = invitation.expose().parse().unwrap();
    let bob = Client::tls(member.address(), Some(&identity), &cluster.member(0).trust()).unwrap();
    bob.accept_invitation(&invitation.secret).await.unwrap();
    assert!(ask(&bob, "/1.0/open").await.unwrap().starts_with("bob"));
    assert!(!ask(&bob.bearer("mcu_0"), "/1.0/open").await.unwrap().starts_with("bob"));
}

#[tokio::test]
async fn a_handler_that_meets_the_revocation_first_does_not_close_normally() {
    // Its reads find the revocation before the member's cache of credentials does.
    let leave = async |state: State, upgrade: WebSocketUpgrade| {
        upgrade.on_upgrade(|_socket| async move {
            let database = state.database().unwrap();
            while database.query_row_as::<i64>(Consistency::Local, "SELECT 1", ()).await.is_ok() {
                tokio::task::yield_now().await;
            }
        })
    };
    let cluster = Cluster::start(1, move |builder| {
        let leave = Endpoint::new("leave").get(action(leave).access(Access::User));
        builder.server("sockets", Server::core_api().resources(Resources::at("1.0").endpoint(leave)))
    })
    .await;
    let member = cluster.member(0);
    let mut socket =
        client(member, &member.user_token("alice", &["operators"]).await).websocket("/1.0/leave").await.unwrap();
    member.client().remove_user(&"alice".parse().unwrap()).await.unwrap();
    assert_eq!(close_code(&mut socket).await, 1008);
}
