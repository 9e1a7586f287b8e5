//! An application for the tests of the request path. Its routes exist twice: below `/target` with `proxy_target()`, and
//! below `/leader` with `leader_only()`.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::Method;
use microcluster::axum::body::Body;
use microcluster::{Access, Action, Builder, Endpoint, Error, Json, MemberClient, Name, Path, Resources};
use microcluster::{Response, Result, Server, Shared, State, action};
use serde::{Deserialize, Serialize};

use crate::DEADLINE;

pub(crate) const SCHEMA: &str = "CREATE TABLE effects (number, step, member)";
pub(crate) const INSERT: &str = "INSERT INTO effects VALUES (?1, ?2, ?3)";
const PEER_TIMEOUT: Duration = Duration::from_secs(2);
static CHUNK: [u8; 64 << 10] = [b'x'; 64 << 10];

/// A step of an order. Each effect is a row with the order's number, the step's position and the member's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// A plain write.
    Write,
    /// A write in a closure.
    Closure,
    /// A write in a transaction from `begin()`.
    Commit,
    /// Both kinds of transaction write and roll back.
    Rollback,
    /// Every other member writes.
    FanOut,
    /// The same, one member after the other.
    FanOutInOrder,
}

/// How many long polls have started.
#[derive(Default)]
struct Polls(AtomicUsize);

/// Adds the application to a daemon.
pub fn application(builder: Builder) -> Builder {
    let routes = |prefix: &str, forwarded: fn(Action) -> Action| {
        Resources::at(prefix)
            .access(Access::User)
            .endpoint(Endpoint::new("orders/{number}").post(forwarded(action(order))))
            .endpoint(Endpoint::new("notes").post(note))
            .endpoint(Endpoint::new("download/{mebibytes}").get(forwarded(action(download))))
            .endpoint(Endpoint::new("upload").put(forwarded(action(upload).body_limit(usize::MAX))))
            .endpoint(Endpoint::new("poll").get(forwarded(action(poll))).post(poll))
            .endpoint(Endpoint::new("polls").get(forwarded(action(polls))))
            .endpoint(Endpoint::new("peers").get(peers))
    };
    let server = Server::core_api().serve_unix().resources(routes("target", Action::proxy_target));
    builder
        .schema([SCHEMA])
        .shared(Arc::new(Polls::default()))
        .server("orders", server.resources(routes("leader", Action::leader_only)))
}

/// Runs the steps of an order, and returns this member's name.
///
/// # Errors
/// That of the first step that fails.
pub async fn order(state: State, Path(number): Path<u32>, Json(steps): Json<Vec<Step>>) -> Result<Json<Option<Name>>> {
    let (database, connect) = (state.database()?, state.connect()?);
    for (position, step) in (0_u32..).zip(steps) {
        let row = (number, position, state.name().map(|name| name.to_string()));
        let notify = |peer: MemberClient| async move {
            peer.client.query::<()>(Method::POST, "/target/notes", (number, position)).await
        };
        match step {
            Step::Write => _ = database.execute(INSERT, row).await?,
            Step::Closure => _ = database.local_transaction(move |tx| tx.execute(INSERT, row.clone())).await?,
            Step::Commit => {
                let tx = database.begin().await?;
                tx.execute(INSERT, row).await?;
                tx.commit().await?;
            }
            Step::Rollback => {
                let tx = database.begin().await?;
                tx.execute(INSERT, row.clone()).await?;
                tx.rollback().await?;
                let aborted = database.try_transaction(move |tx| {
                    tx.execute(INSERT, row.clone())?;
                    Result::<()>::Err(Error::conflict("aborted"))
                });
                aborted.await.or_else(|error| if error.message() == "aborted" { Ok(()) } else { Err(error) })?;
            }
            Step::FanOut => connect.fan_out(PEER_TIMEOUT, notify).await.into_iter().try_for_each(|(_, it)| it)?,
            Step::FanOutInOrder => _ = connect.fan_out_in_order(PEER_TIMEOUT, notify).await?,
        }
    }
    Ok(Json(state.name()))
}

async fn note(state: State, Json((number, position)): Json<(u32, u32)>) -> Result<Response> {
    state.database()?.execute(INSERT, (number, position, state.name().map(|name| name.to_string()))).await?;
    Ok(Response::empty())
}

async fn download(Path(mebibytes): Path<usize>) -> Response {
    let chunks = stream::repeat_with(|| std::io::Result::Ok(Bytes::from_static(&CHUNK)));
    Response::stream("text/plain", chunks.take((mebibytes << 20) / CHUNK.len()))
}

/// Streams the body, and returns its length.
///
/// # Errors
/// 400 if the body fails.
pub async fn upload(body: Body) -> Result<Json<usize>> {
    let (mut chunks, mut length) = (body.into_data_stream(), 0);
    while let Some(chunk) = chunks.next().await {
        length += chunk.map_err(|error| Error::bad_request(error.to_string()))?.len();
    }
    Ok(Json(length))
}

async fn poll(Shared(polls): Shared<Polls>) -> Response {
    polls.0.fetch_add(1, Ordering::Relaxed);
    std::future::pending().await
}

async fn polls(Shared(polls): Shared<Polls>) -> Json<usize> {
    Json(polls.0.load(Ordering::Relaxed))
}

async fn peers(state: State) -> Result<Response> {
    state.connect()?.fan_out_in_order(DEADLINE, |peer: MemberClient| async move { peer.client.status().await }).await?;
    Ok(Response::empty())
}
