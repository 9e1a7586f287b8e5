//! A response invites a repetition only if its request has had no effect.

use std::time::Duration;

use cluster_tests::Payload;
use cluster_tests::orders::{self, Step};
use http::{Method, StatusCode};
use microcluster::axum::response::IntoResponse;
use microcluster::axum::{Router, routing::post};
use microcluster::testing::{Cluster, eventually};
use microcluster::{
    Builder, Endpoint, Error, Json, Path, Resources, Result, Revocation, Server, State, action, service,
};
use serde_json::json;

use super::forwarding::transports;

async fn steps_then_503(state: State, steps: Json<Vec<Step>>) -> Result<()> {
    orders::order(state, Path(0), steps).await?;
    Err(Error::unavailable("the cause").retry_after(1))
}

fn own_429() -> Error {
    Error::new(StatusCode::TOO_MANY_REQUESTS, "the cause")
}

fn product(builder: Builder) -> Builder {
    let plain = async |state, steps| (steps_then_503(state, steps).await.unwrap_err().status(), "the cause");
    let guarded = async |state, revocation: Revocation, steps| {
        tokio::spawn(async move { revocation.guard(steps_then_503(state, steps)).await? }).await.unwrap()
    };
    let limited = async |state: State, steps| -> Result<()> {
        orders::order(state.clone(), Path(0), steps).await?;
        Ok(state.connect()?.member("n1")?.client.query(Method::POST, "/1.0/own-429", [(); 0]).await?)
    };
    let beat = async |state: State, steps| {
        state.presence("agents").beat("a", Duration::from_mins(1)).await?;
        steps_then_503(state, steps).await
    };
    let late = async |state, steps| {
        steps_then_503(state, steps).await.or(Err(Error::new(StatusCode::REQUEST_TIMEOUT, "the cause")))
    };
    let form = |_: &Method, error: &Error| match error.status() {
        StatusCode::GATEWAY_TIMEOUT => Error::internal(error.message()).into_response(),
        status => Error::new(status, error.message()).into_response(),
    };
    let resources = Resources::at("1.0")
        .endpoint(Endpoint::new("steps").post(action(steps_then_503).proxy_target()).get(steps_then_503))
        .endpoint(Endpoint::new("idempotent").post(action(steps_then_503).idempotent().proxy_target()))
        .endpoint(Endpoint::new("late").post(action(late).proxy_target()))
        .endpoint(Endpoint::new("guarded").post(guarded))
        .endpoint(Endpoint::new("formed").post(action(steps_then_503).errors(form)))
        .endpoint(Endpoint::new("declared").post(action(steps_then_503).side_effects()))
        .endpoint(Endpoint::new("gated").post(action(steps_then_503).needs_extension("new").side_effects()))
        .endpoint(
            Endpoint::new("own-429").post(async |state, steps| steps_then_503(state, steps).await.or(Err(own_429()))),
        )
        .endpoint(Endpoint::new("limited").post(limited))
        .endpoint(Endpoint::new("beat").post(beat))
        .mount("mount", service(Router::new().route("/", post(plain))));
    orders::application(builder).presence("agents").server("test", Server::core_api().serve_unix().resources(resources))
}

#[tokio::test]
async fn a_request_with_an_effect_is_never_reported_as_not_executed() {
    let mut cluster = Cluster::start(2, product).await;
    let client = cluster.member(0).client();
    let send = async |request: &str, step: Option<Step>| {
        let (method, route) = request.split_once(' ').unwrap();
        client.query::<()>(method.parse().unwrap(), &format!("/1.0/{route}"), step.as_slice()).await.unwrap_err()
    };
    for (request, step, status) in [
        ("POST steps", None, 503),
        ("POST steps", Some(Step::Rollback), 503),
        ("POST steps", Some(Step::Write), 504),
        ("POST steps", Some(Step::Closure), 504),
        ("POST steps", Some(Step::Commit), 504),
        ("POST steps", Some(Step::FanOut), 504),
        ("GET steps", Some(Step::Write), 503),
        ("POST steps?target=n2", None, 503),
        ("POST steps?target=n2", Some(Step::Write), 504),
        ("POST idempotent", Some(Step::Write), 503),
        ("POST idempotent?target=n2", Some(Step::Write), 503),
        ("POST late", Some(Step::Write), 504),
        ("POST late?target=n2", None, 408),
        ("POST late?target=n2", Some(Step::Write), 504),
        ("POST guarded", Some(Step::Write), 504),
        ("POST mount", Some(Step::Write), 504),
        ("POST formed", Some(Step::Write), 500),
        ("POST declared", None, 504),
        ("POST own-429", Some(Step::Write), 429),
        ("POST limited", None, 429),
        ("POST limited", Some(Step::Write), 504),
        ("POST beat", None, 503),
    ] {
        let error = send(request, step).await;
        assert_eq!(error.code(), Some(status), "{request} {step:?}: {error}");
        assert!(error.to_string().starts_with("the cause"), "{request} {step:?}: {error}");
        assert!(status != 504 || error.retry_after().is_none());
    }
    let gated = send("POST gated", None).await;
    assert!(!gated.outcome_unknown(), "{gated}");

    cluster.member_mut(1).stop().await;
    let peer = cluster.member(0).state().connect().unwrap().member("n2").unwrap();
    let is_refused = async || matches!(peer.client.status().await, Err(microcluster_client::Error::Unreachable { .. }));
    eventually("the connection is closed", async || is_refused().await.then_some(()).ok_or("it is not")).await;
    assert_eq!(send("POST steps", Some(Step::FanOut)).await.code(), Some(503), "the call was not executed");
}

#[tokio::test]
async fn a_write_that_changes_nothing_is_no_effect() {
    const SCHEMA: &str = r#"
        CREATE TABLE log (a);
        CREATE TABLE slots (owner UNIQUE);
        INSERT INTO slots VALUES ('ann');
        CREATE TRIGGER late AFTER UPDATE ON slots BEGIN INSERT INTO log VALUES (1); END;
        CREATE TABLE "a b" (a);
        CREATE TRIGGER early INSERT ON "a b" BEGIN INSERT INTO log VALUES (1); SELECT RAISE(IGNORE); END;
        CREATE VIEW v AS SELECT 1;
        CREATE TRIGGER after INSTEAD OF INSERT ON v BEGIN INSERT INTO log VALUES (1); END"#;
    let write = async |state: State, Json((step, sql)): Json<(Step, String)>| -> Result<()> {
        let database = state.database()?;
        match step {
            Step::Write => _ = database.execute(&sql, ()).await?,
            Step::Closure => _ = database.local_transaction(move |tx| tx.execute(&sql, ())).await?,
            _ => {
                let tx = database.begin().await?;
                tx.execute(&sql, ()).await?;
                tx.commit().await?;
            }
        }
        Err(Error::unavailable("no free slot"))
    };
    let server =
        Server::core_api().serve_unix().resources(Resources::at("").endpoint(Endpoint::new("sql").post(write)));
    let cluster = Cluster::start(2, move |builder| builder.schema([SCHEMA]).server("test", server.clone())).await;
    for (sql, status) in [
        ("UPDATE slots SET owner = 'me' WHERE owner IS NULL", 503),
        ("INSERT OR IGNORE INTO slots VALUES ('ann')", 503),
        ("DELETE FROM slots WHERE owner = 'me' RETURNING owner", 503),
        ("UPDATE slots SET owner = 'ann'", 504),
        ("INSERT INTO [A B] VALUES (1)", 504),
        ("INSERT INTO v VALUES (1)", 504),
        ("CREATE TABLE IF NOT EXISTS new (a)", 504),
    ] {
        for member in cluster.members() {
            for step in [Step::Write, Step::Closure, Step::Commit] {
                let error = member.client().query::<()>(Method::POST, "/sql", (step, sql)).await.unwrap_err();
                assert_eq!(error.code(), Some(status), "{step:?} {sql}: {error}");
            }
        }
    }
}

#[tokio::test]
async fn a_504_keeps_the_payload_and_only_a_foreign_502_is_an_unknown_outcome() {
    let (status, progress) = (StatusCode::SERVICE_UNAVAILABLE, || json!({"progress": 40}));
    let endpoint = Endpoint::new("")
        .post(action(move || async move { (status, Json(progress())) }).side_effects())
        .put(action(move || async move { (status, microcluster::axum::Json(progress())) }).side_effects())
        .patch(async || (StatusCode::BAD_GATEWAY, "<h1>Bad Gateway</h1>"))
        .delete(async || Error::new(StatusCode::BAD_GATEWAY, "S3 fails"));
    let server = Server::core_api().serve_unix().resources(Resources::at("a").endpoint(endpoint));
    let cluster = Cluster::start(1, move |builder| builder.server("test", server.clone())).await;
    let [socket, ..] = transports(cluster.member(0));
    let (enveloped, raw) =
        tokio::join!(socket.send("POST /a", Payload::none()), socket.send("PUT /a", Payload::none()));
    assert_eq!((enveloped.status, raw.status, raw.json()), (504, 504, progress()));
    assert_eq!((&enveloped.json()["error_code"], &enveloped.json()["metadata"]), (&json!(504), &progress()));
    for (method, is_unknown) in [(Method::PATCH, true), (Method::DELETE, false)] {
        let error = cluster.member(0).client().query::<()>(method, "/a", ()).await.unwrap_err();
        assert_eq!((error.code(), error.outcome_unknown()), (Some(502), is_unknown), "{error}");
    }
}
