//! Tracked requests and keyed writes: an application whose handlers wait at a gate, and its clients.

mod callers;
mod keyed_writes;
mod limits;
mod lost_credentials;
mod peer_calls;
mod progress;
mod repetitions;
mod restores;
mod tracked;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_tests::Fixtures;
use http::{Method, StatusCode};
use microcluster::axum::extract::Request;
use microcluster::axum::response::IntoResponse;
use microcluster::db::Consistency;
use microcluster::testing::{Cluster, Member, eventually};
use microcluster::{
    Access, App, Builder, Caller, Endpoint, Error, Json, LazyDatabase, MemberClient, Notification, Once, Resources,
    Response, Result, Server, Shared, State, action, operation,
};
use microcluster_client::{self as client, Client, Outcome, UserRequest};
use serde_json::Value;
use tokio::sync::watch;
use tokio::task::JoinHandle;

const INSERT: &str = "INSERT INTO items (name) VALUES (?1)";

/// What all members' handlers share with the test.
#[derive(Default)]
struct Workshop {
    is_held: watch::Sender<bool>,
    starts: watch::Sender<usize>,
    /// Whether each write of the order `every-write` has succeeded.
    writes: Mutex<Vec<bool>>,
}

impl Workshop {
    async fn started(&self, count: usize) {
        eventually("the handler starts", async || (self.starts() == count).then_some(()).ok_or(self.starts())).await;
    }

    fn starts(&self) -> usize {
        *self.starts.borrow()
    }

    fn hold(&self, is_held: bool) {
        self.is_held.send_replace(is_held);
    }
}

async fn start(size: usize, configure: fn(Builder) -> Builder) -> (Cluster, Arc<Workshop>) {
    let workshop = Arc::new(Workshop::default());
    let shared = Arc::clone(&workshop);
    (Cluster::start(size, move |builder| configure(application(builder.shared(Arc::clone(&shared))))).await, workshop)
}

fn application(builder: Builder) -> Builder {
    let agents = Access::check_request(async |_, _, request| {
        request.headers.get("agent").into_iter().for_each(|agent| request.authenticated_as(agent));
        if request.headers.contains_key("banned") { Err(Error::forbidden("banned")) } else { Ok(()) }
    });
    let as_text = |_: &Method, error: &Error| (error.status(), format!("oops: {error}")).into_response();
    let resources = Resources::at("1.0")
        .access(Access::User)
        .endpoint(Endpoint::new("plain").post(work))
        .endpoint(Endpoint::new("tracked").post(operation("Work", work).proxy_target().tracked()))
        .endpoint(Endpoint::new("exclusive").post(action(work).proxy_target().exclusive("keys")))
        .endpoint(Endpoint::new("hasty").post(action(work).exclusive("keys").timeout(Duration::from_secs(2))))
        .endpoint(Endpoint::new("text").post(action(work).tracked().errors(as_text)))
        .endpoint(Endpoint::new("agents").post(action(work).tracked().access(agents)))
        .endpoint(Endpoint::new("everywhere").post(action(everywhere).exclusive("keys")))
        .endpoint(Endpoint::new("harmless").post(action(work).idempotent()))
        .endpoint(Endpoint::new("echo").post(action(async |body: String| Json(body)).tracked()))
        .endpoint(Endpoint::new("items").post(operation("Add an item", item_add)));
    let resources = progress::with_routes(peer_calls::with_routes(resources));
    let early = Arc::new(builder.lazy_database());
    builder
        .schema(["CREATE TABLE items (id INTEGER PRIMARY KEY, name TEXT UNIQUE)"])
        .shared(early)
        .server("workshop", Server::core_api().serve_unix().resources(resources))
}

/// Carries out an order, and returns how many handlers have started.
async fn work(
    state: State,
    caller: Caller,
    Shared(workshop): Shared<Workshop>,
    Shared(early): Shared<LazyDatabase>,
    Json(order): Json<String>,
) -> Result<Response> {
    workshop.starts.send_modify(|starts| *starts += 1);
    let number = workshop.starts();
    if order == "open-transaction" {
        let tx = state.database()?.begin().await?;
        loop {
            tx.execute("DELETE FROM items", ()).await?;
            *workshop.writes.lock().unwrap() = vec![true];
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
    if order != "hurry" {
        workshop.is_held.subscribe().wait_for(|is_held| !is_held).await.unwrap();
    }
    match order.as_str() {
        "unavailable" => return Err(Error::unavailable("the disk is busy")),
        "large" => return Ok(Response::json("x".repeat(70_000))),
        "medium" => return Ok(Response::json("x".repeat(40_000))),
        "created" => {
            let location = http::HeaderValue::from_bytes("/é".as_bytes()).unwrap();
            return Ok(Response::raw((StatusCode::CREATED, [("location", location)], Json(number))));
        }
        "invalid" => return Err(Error::bad_request("no such disk")),
        "write" => drop(state.database()?.execute(INSERT, [None::<i64>]).await?),
        "careless-write" => drop(state.database()?.execute(INSERT, [None::<i64>]).await),
        "panic" => panic!("as ordered"),
        "leave" => App::new(state.state_dir()).remove_member(&state.name().unwrap(), false).await.unwrap(),
        "every-write" => {
            let (own, null) = (state.database()?, [None::<i64>]);
            let mut writes = vec![tokio::spawn(async move { own.execute(INSERT, null).await }).await.unwrap()];
            for database in [early.get()?, caller.database(&state).await?] {
                writes.push(database.execute(INSERT, null).await);
                writes.push(database.try_transaction(move |tx| tx.execute(INSERT, null)).await);
            }
            *workshop.writes.lock().unwrap() = writes.iter().map(Result::is_ok).collect();
        }
        _ => {}
    }
    Ok(Response::json(number))
}

/// Forwards the request to n2, which notifies its peers on the same route.
async fn everywhere(state: State, Notification(is_peer): Notification, request: Request) -> Result<Response> {
    let second = "n2".parse()?;
    if is_peer {
        return Ok(Response::empty());
    } else if state.name().as_ref() != Some(&second) {
        return state.forward_to(&second, request).await.map(Response::raw);
    }
    let notify = |peer: MemberClient| async move { peer.client.query::<()>(Method::POST, "/1.0/everywhere", ()).await };
    Ok(Response::json(state.connect()?.fan_out_in_order(cluster_tests::DEADLINE, notify).await?.len()))
}

/// Runs a script, and returns the names of all items.
async fn item_add(state: State, caller: Caller, once: Once, Json(sql): Json<String>) -> Result<Json<Vec<String>>> {
    let later_step = sql.rsplit("-- ").next().unwrap_or_default().to_owned();
    let names = once.with_database(caller.database(&state).await?).transaction(move |tx| {
        tx.execute_batch(&sql)?;
        Ok(tx.query_as("SELECT name FROM items ORDER BY id", ())?)
    });
    let names = names.await?;
    assert_ne!(later_step, "then panic");
    if later_step == "then fail" { Err(Error::internal("a later step has failed")) } else { Ok(Json(names)) }
}

async fn post(client: &Client, route: &str, key: &str, body: &str) -> Result<Value, client::Error> {
    client.once().key(key).deadline(cluster_tests::DEADLINE).query(Method::POST, &format!("/1.0/{route}"), body).await
}

fn spawn(client: Client, [route, key, body]: [&'static str; 3]) -> JoinHandle<Result<Value, client::Error>> {
    tokio::spawn(async move { post(&client, route, key, body).await })
}

#[track_caller]
fn assert_fails(response: Result<impl std::fmt::Debug, client::Error>, status: u16, text: &str) {
    let error = response.unwrap_err();
    assert!(error.code() == Some(status) && error.to_string().contains(text), "{error:?}");
}

#[track_caller]
fn assert_outcome(response: Result<impl std::fmt::Debug, client::Error>, status: u16, outcome: Outcome, text: &str) {
    let error = response.as_ref().unwrap_err();
    assert_eq!((error.outcome(), error.outcome_unknown()), (Some(outcome), outcome != Outcome::Undone), "{error}");
    assert_fails(response, status, text);
}

fn insert(name: &str) -> String {
    INSERT.replace("?1", name) + ";"
}

async fn backup(client: &Client) -> std::io::Cursor<Vec<u8>> {
    let (mut stream, mut backup) = (client.backup(false).await.unwrap(), Vec::new());
    while let Some(chunk) = stream.next().await {
        backup.extend(chunk.unwrap());
    }
    std::io::Cursor::new(backup)
}

fn with_header(client: &Client, name: &str, value: &str) -> Client {
    client.header(name.parse().unwrap(), value.parse().unwrap())
}

fn anonymous(member: &Member) -> Client {
    let trust = member.trust();
    Client::any([member.address()], &trust).unwrap()
}

/// A new user who may write the table.
async fn user(member: &Member, name: &str) -> Client {
    anonymous(member).bearer(token(member, UserRequest::token(name.parse().unwrap())).await)
}

async fn token(member: &Member, request: UserRequest) -> client::Secret {
    let permissions = client::SqlPermissions::default().write(["items".parse().unwrap()]);
    member.client().grant_sql("staff", &permissions).await.unwrap();
    member.client().add_user(&request.groups(["staff".parse().unwrap()])).await.unwrap()
}

async fn count(member: &Member, table: &str) -> i64 {
    let (database, sql) = (member.state().database().unwrap(), format!("SELECT count(*) FROM {table}"));
    database.query_as(Consistency::Linearizable, &sql, ()).await.unwrap()[0]
}
