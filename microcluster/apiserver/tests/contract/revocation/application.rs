//! An application with every kind of long-running route, and with access checks of its own.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::{Stream, StreamExt as _, stream};
use microcluster::axum::body::Bytes;
use microcluster::axum::http::HeaderMap;
use microcluster::testing::address_free;
use microcluster::{
    Access, Builder, Caller, Endpoint, Error, Resources, Response, Result, Revocation, Server, Shared, State,
    WebSocketUpgrade, action,
};
use microcluster_apiserver::{ApiServer, Question, Requester, SignIn, Verdict, by_roles};
use parking_lot::Mutex;

pub const INSERT: &str = "INSERT INTO written VALUES (1)";

#[derive(Default)]
pub struct Product {
    /// Whether the API server has an authenticator and an authorizer.
    pub has_own_checks: bool,
    /// The tickets, badges and users that the application rejects.
    pub rejected: Mutex<HashSet<String>>,
    /// How many mutating handlers have started.
    pub started: AtomicUsize,
}

impl Product {
    pub fn describe(self: &Arc<Self>, builder: Builder) -> Builder {
        let mut api = ApiServer::new().kubernetes_kinds().listen(address_free().to_string());
        if self.has_own_checks {
            api = api.authenticate(authenticate).authorize(authorize);
        }
        let routes = Server::core_api()
            .resources(by_roles(routes("roles")))
            .resources(routes("ticket").access(ticket(false)))
            .resources(routes("single-use").access(ticket(true).once()));
        builder.schema(["CREATE TABLE written (a)"]).shared(self.clone()).module(api).server("routes", routes)
    }
}

fn routes(prefix: &str) -> Resources {
    Resources::at(prefix)
        .endpoint(Endpoint::new("endless").get(async || Response::endless("text/plain", unfinished())))
        .endpoint(Endpoint::new("download").get(async || Response::stream("text/plain", unfinished())))
        .endpoint(Endpoint::new("socket").get(socket))
        .endpoint(Endpoint::new("late").post(write_late))
        .endpoint(Endpoint::new("forwarded").post(action(write_late).leader_only()))
        .endpoint(Endpoint::new("hold").post(hold_lock))
        .endpoint(Endpoint::new("closure").post(write_in_closure))
        .endpoint(Endpoint::new("statement").post(write_statement))
        .endpoint(Endpoint::new("session").post(sql_session))
        .endpoint(Endpoint::new("upload").post(upload))
}

fn unfinished() -> impl Stream<Item = std::io::Result<Bytes>> {
    stream::iter([Ok(Bytes::from_static(b"begun"))]).chain(stream::pending())
}

async fn socket(upgrade: WebSocketUpgrade) -> Response {
    upgrade.on_upgrade(|mut socket| async move { while let Some(Ok(_)) = socket.recv().await {} })
}

async fn write_late(state: State, Shared(product): Shared<Product>, revocation: Revocation) -> Result<Response> {
    product.started.fetch_add(1, Ordering::SeqCst);
    revocation.revoked().await;
    state.database()?.execute(INSERT, ()).await?;
    Ok(Response::empty())
}

/// Keeps a transaction open until it is cancelled.
async fn hold_lock(state: State, Shared(product): Shared<Product>) -> Result<Response> {
    let tx = state.database()?.with_timeout(Duration::from_mins(10)).begin().await?;
    tx.execute(INSERT, ()).await?;
    product.started.fetch_add(1, Ordering::SeqCst);
    // More often than the idle timeout.
    let mut ticks = tokio::time::interval(Duration::from_millis(20));
    loop {
        ticks.tick().await;
        tx.execute(INSERT, ()).await?;
    }
}

async fn write_in_closure(state: State, Shared(product): Shared<Product>) -> Result<Response> {
    product.started.fetch_add(1, Ordering::SeqCst);
    state.database()?.local_transaction(|tx| tx.execute(INSERT, ())).await?;
    Ok(Response::empty())
}

async fn write_statement(state: State, Shared(product): Shared<Product>) -> Result<Response> {
    product.started.fetch_add(1, Ordering::SeqCst);
    state.database()?.execute(INSERT, ()).await?;
    Ok(Response::empty())
}

/// Writes with the caller's SQL permissions, but only after a revocation.
async fn sql_session(
    state: State,
    caller: Caller,
    product: Shared<Product>,
    revocation: Revocation,
) -> Result<Response> {
    let database = caller.database(&state).await?;
    product.0.started.fetch_add(1, Ordering::SeqCst);
    revocation.revoked().await;
    database.execute(INSERT, ()).await?;
    Ok(Response::empty())
}

async fn upload(Shared(product): Shared<Product>, request: microcluster::axum::extract::Request) -> Result<Response> {
    product.started.fetch_add(1, Ordering::SeqCst);
    let body = microcluster::axum::body::to_bytes(request.into_body(), usize::MAX).await;
    body.map(|_| Response::empty()).map_err(|error| Error::bad_request(error.to_string()))
}

fn ticket(is_single_use: bool) -> Access {
    Access::check_request(move |state, _caller, request| async move {
        let (product, ticket) = (product(&state), bearer(&request.headers));
        let mut rejected = product.rejected.lock();
        let is_valid = match is_single_use {
            true => rejected.insert(format!("{ticket} {} {:?}", request.uri, state.name())),
            false => !rejected.contains(ticket),
        };
        if is_valid { Ok(()) } else { Err(Error::forbidden("the ticket is not valid")) }
    })
}

async fn authenticate(request: SignIn) -> Result<Option<Requester>> {
    let badge = bearer(&request.headers);
    let is_valid = !product(&request.state).rejected.lock().contains(badge);
    Ok(badge.strip_prefix("badge-").filter(|_| is_valid).map(|name| Requester::new(name, [])))
}

async fn authorize(question: Question) -> Result<Verdict> {
    let is_rejected = product(&question.state).rejected.lock().contains(&question.user.name);
    Ok(if is_rejected { Verdict::Deny } else { Verdict::AskRoles })
}

fn product(state: &State) -> Arc<Product> {
    state.shared().expect("the application")
}

fn bearer(headers: &HeaderMap) -> &str {
    let value = headers.get("authorization").and_then(|value| value.to_str().ok());
    value.and_then(|value| value.strip_prefix("Bearer ")).unwrap_or_default()
}
