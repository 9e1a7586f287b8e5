//! The extractor `Once`.

use http::request::Parts;
use microcluster::axum::extract::FromRequestParts;
use serde_json::json;

use super::*;

#[tokio::test]
async fn a_write_takes_effect_once_and_keeps_its_result() {
    let (cluster, _) = start(2, |builder| builder).await;
    let [one, two] = [0, 1].map(|index| cluster.member(index).client());
    assert_eq!(post(&one, "items", "read", "").await.unwrap(), json!([]));
    let first = insert("'a'");
    let copies = [&one, &two, &one, &two].map(|client| post(client, "items", "a", &first));
    for response in futures_util::future::join_all(copies).await {
        assert_eq!(response.unwrap(), json!(["a"]));
    }
    assert_eq!(post(&two, "items", "read", "").await.unwrap(), json!([]));
    assert_fails(post(&two, "items", "a", "").await, 422, "A new key may repeat the effect");

    let conflicting = insert("'b'") + &first;
    assert_fails(post(&one, "items", "conflict", &conflicting).await, 409, "UNIQUE");
    assert_fails(post(&one, "items", "large", &insert("hex(zeroblob(40000))")).await, 500, "nothing was changed");
    let without_key = one.query::<Value>(Method::POST, "/1.0/items", "DELETE FROM items WHERE name = 'a'");
    assert_eq!(without_key.await.unwrap(), json!([]), "both failures were rolled back");
    assert_fails(post(&two, "items", "conflict", &conflicting).await, 409, "UNIQUE");
    assert_eq!(count(cluster.member(1), "core_cluster_operations").await, 3);
}

#[tokio::test]
async fn the_record_costs_no_commit_and_grants_no_access() {
    let (cluster, _) = start(1, |builder| builder).await;
    let member = cluster.member(0);
    let alice = user(member, "alice").await;
    let applied = member.state().database().unwrap().applied_index_watch();
    let mut indexes = Vec::new();
    for number in (0..10).map(|number| number.to_string()) {
        post(&alice, "items", &number, &insert(&number)).await.unwrap();
        member.state().database().unwrap().linearize().await.unwrap();
        indexes.push(*applied.borrow());
    }
    // The daemon's own writes can come in between.
    assert!(indexes.windows(2).any(|pair| pair[1] == pair[0] + 1), "{indexes:?}");
    assert_fails(post(&alice, "items", "read", "SELECT * FROM core_cluster_operations").await, 403, "");
    assert_fails(post(&member.client(), "items", "write", "DELETE FROM core_cluster_operations").await, 500, "SQL");

    let document = member.client().query_raw(Method::GET, "/core/1.0/openapi.json", "").await.unwrap();
    let document = http_body_util::BodyExt::collect(document).await.unwrap().to_bytes();
    let document: Value = serde_json::from_slice(&document).unwrap();
    for path in ["/1.0/items", "/1.0/tracked"] {
        let parameters = document["paths"][path]["post"]["parameters"].as_array().unwrap();
        assert!(parameters.iter().any(|it| it["name"] == "Idempotency-Key" && it["in"] == "header"), "{path}");
        let outcome = &document["paths"][path]["post"]["responses"]["500"]["headers"]["Microcluster-Outcome"];
        assert!(outcome["description"].as_str().unwrap().contains("`interrupted`"), "{path}");
    }
}

#[tokio::test]
async fn an_error_after_the_commit_is_no_clean_failure() {
    let (cluster, _) = start(1, |builder| builder).await;
    let client = cluster.member(0).client();
    for step in ["fail", "panic", "fail"] {
        let script = format!("{} -- then {step}", insert("hex(randomblob(8))"));
        assert_outcome(post(&client, "items", step, &script).await, 500, Outcome::FinishedWithoutBody, "");
    }
    assert_eq!(count(cluster.member(0), "items").await, 2);
}

/// Keeps any extractor on the heap, so that only its type's name shows a `Once`.
struct Boxed<T>(Box<T>);

impl<T: FromRequestParts<State>> FromRequestParts<State> for Boxed<T> {
    type Rejection = T::Rejection;

    async fn from_request_parts(parts: &mut Parts, state: &State) -> Result<Self, T::Rejection> {
        Ok(Boxed(Box::new(T::from_request_parts(parts, state).await?)))
    }
}

/// Has nothing to do with `Once`.
#[repr(align(4096))]
struct Block;

impl FromRequestParts<State> for Block {
    type Rejection = Error;

    async fn from_request_parts(_: &mut Parts, _: &State) -> Result<Block> {
        Ok(Block)
    }
}

#[tokio::test]
async fn a_boxed_extractor_is_found_and_an_aligned_one_may_serve_a_get() {
    let (cluster, _) = start(1, |builder| {
        let add = async |Boxed(once): Boxed<Once>| {
            once.transaction(|tx| Ok(tx.execute(INSERT, [None::<i64>])?)).await.map(Json)
        };
        let endpoint = Endpoint::new("items").post(add).get(async |_: Block| Json(7));
        builder.server("other", Server::core_api().serve_unix().resources(Resources::at("2.0").endpoint(endpoint)))
    })
    .await;
    let client = cluster.member(0).client();
    for _ in 0..2 {
        client.once().key("key").query::<u64>(Method::POST, "/2.0/items", ()).await.unwrap();
    }
    assert_eq!(count(cluster.member(0), "items").await, 1);
    assert_eq!(client.query::<u8>(Method::GET, "/2.0/items", ()).await.unwrap(), 7);
}
