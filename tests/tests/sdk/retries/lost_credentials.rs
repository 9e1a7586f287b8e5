//! A tracked request whose caller loses its credential while the handler runs.

use super::*;

const CAUSE: &str = "credential was revoked or has expired, or its groups changed";

#[tokio::test]
async fn a_request_is_interrupted_only_if_the_expiry_stops_a_write() {
    let (cluster, workshop) = start(2, |builder| builder).await;
    let member = cluster.member(0);
    let lasting = user(member, "shop").await;
    let short = UserRequest::token("shop".parse().unwrap()).expire_after(Duration::from_secs(6));
    let short = anonymous(member).bearer(token(member, short).await);
    let requests = [
        ["tracked", "direct", "write"],
        ["tracked?target=n2", "forwarded", "write"],
        ["tracked", "ignored", "careless-write"],
        ["tracked", "success", "x"],
        ["tracked", "rejection", "invalid"],
    ];
    workshop.hold(true);
    let firsts = requests.map(|request| spawn(short.clone(), request));
    workshop.started(requests.len()).await;
    eventually("the token expires", async || short.who_am_i().await.err().ok_or("it is valid")).await;
    // A handler's own timer counts whole seconds from its start.
    tokio::time::sleep(Duration::from_secs(1)).await;
    workshop.hold(false);
    for ([route, key, order], first) in requests.into_iter().zip(firsts) {
        for response in [first.await.unwrap(), post(&lasting, route, key, order).await] {
            match key {
                "success" => drop(response.unwrap()),
                "rejection" => assert_fails(response, 400, "no such disk"),
                _ => assert_outcome(response, 500, Outcome::Interrupted, CAUSE),
            }
        }
    }
    assert_eq!((workshop.starts(), count(member, "items").await), (requests.len(), 0));
    assert_eq!(count(member, "core_cluster_operations WHERE cause IS NOT NULL AND status IS NULL").await, 3);
}

#[tokio::test]
async fn a_revocation_that_cancels_an_open_transaction_interrupts_the_request() {
    let (cluster, workshop) = start(1, |builder| builder).await;
    let member = cluster.member(0);
    let running = spawn(user(member, "shop").await, ["exclusive", "a", "open-transaction"]);
    eventually("the handler writes", async || workshop.writes.lock().unwrap().first().copied().ok_or("not yet")).await;
    member.client().remove_user(&"shop".parse().unwrap()).await.unwrap();
    assert_outcome(running.await.unwrap(), 500, Outcome::Interrupted, CAUSE);
    assert!(member.client().operations(None, 1).await.unwrap().operations[0].cause.as_ref().unwrap().contains(CAUSE));
}
