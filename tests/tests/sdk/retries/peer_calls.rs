//! Which locks and keys a handler's calls to other members share.

use cluster_tests::Fixtures;
use serde_json::json;

use super::*;

pub(super) fn with_routes(resources: Resources) -> Resources {
    resources
        .endpoint(Endpoint::new("via-plain").post(relay))
        .endpoint(Endpoint::new("via-tracked").post(action(relay).tracked()))
        .endpoint(Endpoint::new("via-other").post(action(relay).exclusive("other")))
        .endpoint(Endpoint::new("via-keys").post(action(relay).exclusive("keys")))
}

/// Calls the next route on n2, or the last one on both members concurrently. Returns the statuses of those two calls.
async fn relay(
    state: State,
    Shared(workshop): Shared<Workshop>,
    Json(routes): Json<Vec<String>>,
) -> Result<Json<Value>> {
    let (connect, path) = (state.connect()?, format!("/1.0/{}", routes[0]));
    let clients = [connect.member("n1")?.client, connect.member("n2")?.client];
    if routes.len() > 1 {
        return Ok(Json(clients[1].query(Method::POST, &path, &routes[1..]).await?));
    }
    let (first, second) =
        tokio::join!(status_of(&clients[0], &path, &workshop), status_of(&clients[1], &path, &workshop));
    let mut statuses = [first, second];
    statuses.sort_unstable();
    Ok(Json(json!(statuses)))
}

async fn status_of(client: &Client, path: &str, workshop: &Workshop) -> Option<u16> {
    let status = client.query::<Value>(Method::POST, path, "x").await.map_or_else(|error| error.code(), |_| Some(200));
    // If this call was rejected, the other one is still waiting.
    workshop.hold(false);
    status
}

#[tokio::test]
async fn a_peer_call_shares_only_the_locks_that_its_callers_hold() {
    let (cluster, workshop) = start(2, |builder| builder).await;
    let client = cluster.member(0).client().timeout(cluster_tests::DEADLINE);
    for (routes, is_shared) in [
        (&["via-plain", "exclusive"][..], false),
        (&["via-tracked", "exclusive"], false),
        (&["via-other", "exclusive"], false),
        (&["via-other", "via-tracked", "exclusive"], false),
        (&["via-keys", "exclusive"], true),
        (&["via-keys", "via-plain", "via-tracked", "via-other", "exclusive"], true),
    ] {
        workshop.hold(true);
        let (before, path) = (workshop.starts(), format!("/1.0/{}", routes[0]));
        let overlap = async {
            if is_shared {
                workshop.started(before + 2).await;
                workshop.hold(false);
            }
        };
        let (statuses, ()) = tokio::join!(client.query::<Value>(Method::POST, &path, &routes[1..]), overlap);
        assert_eq!(statuses.unwrap(), json!([200, if is_shared { 200 } else { 409 }]), "{routes:?}");
    }
}

#[tokio::test]
async fn a_lock_is_shared_only_between_members() {
    let (cluster, workshop) = start(2, |builder| builder).await;
    let member = cluster.member(0);
    // This client has the certificate of a member, and names the lock as a peer call does.
    let read = |file| std::fs::read_to_string(member.dir().join(file)).unwrap();
    let identity = client::Identity::new(read("server.crt"), read("server.key"));
    let trust = member.trust();
    let peer = Client::any_as([cluster.member(1).address()], &identity, &trust).unwrap();
    let [peer, user] =
        [peer, user(member, "alice").await].map(|it| with_header(&it, "microcluster-lock-group", "keys=7"));
    workshop.hold(true);
    let holder = spawn(peer.clone(), ["exclusive", "a", "x"]);
    workshop.started(1).await;
    post(&peer, "exclusive", "b", "hurry").await.unwrap();
    assert_fails(post(&user, "exclusive?target=n2", "c", "hurry").await, 409, "is held by");
    workshop.hold(false);
    holder.await.unwrap().unwrap();
}

#[tokio::test]
async fn a_fan_out_does_not_take_the_success_of_one_member_for_that_of_another() {
    let (cluster, workshop) = start(3, |builder| builder).await;
    let connect = cluster.member(0).state().connect().unwrap();
    for (route, body) in [("tracked", "x"), ("items", "")] {
        let (path, second) = (format!("/1.0/{route}"), connect.member("n2").unwrap().client);
        post(&second, route, route, body).await.unwrap();
        let call = |peer: MemberClient| async move { post(&peer.client, route, route, body).await };
        let mut results = connect.fan_out(cluster_tests::DEADLINE, call).await.into_iter().map(|(_, result)| result);
        results.next().unwrap().expect("n2 replays its own run");
        assert_fails(results.next().unwrap(), 422, "Idempotency-Key on n2");
        let third = connect.member("n3").unwrap().client.once().key(route);
        let replay = third.response::<Value>(Method::POST, &path, body).await.unwrap();
        assert!(replay.is_replayed && replay.result.is_ok() && replay.member.as_deref() == Some("n2"), "{replay:?}");
    }
    assert_eq!(workshop.starts(), 1);
}
