//! The requests of each workload, for microcluster and for the systems that it is compared with.

use http::Method;
use serde_json::Value;

use crate::connection::{Connection, Result};
use crate::etcd::EtcdClient;

/// The rows of `microctl_bench`, and the keys of etcd, that clients read and update.
pub const ROWS: usize = 64;
pub const SCHEMA: &str = "CREATE TABLE items (id INTEGER PRIMARY KEY, value TEXT NOT NULL);
    CREATE TABLE pairs (key TEXT PRIMARY KEY, value TEXT NOT NULL);
    CREATE TABLE microctl_bench (id INTEGER PRIMARY KEY, n INTEGER NOT NULL);
    WITH RECURSIVE n (i) AS (VALUES (0) UNION ALL SELECT i + 1 FROM n LIMIT 64)
    INSERT INTO microctl_bench SELECT i, 0 FROM n";
pub const READ: &str = "SELECT n FROM microctl_bench WHERE id = ?";
pub const INSERT: &str = "INSERT INTO items (value) VALUES (?)";
const INCREMENT: &str = "UPDATE microctl_bench SET n = n + 1 WHERE id = ?";
const SWAP: &str = "UPDATE microctl_bench SET n = ?2 + 1 WHERE id = ?1 AND n = ?2";
const HRANA_CLOSE: &str = r#"{"type":"close"}"#;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workload {
    Insert,
    /// An insert with a random key, and a value of this many bytes.
    RandomInsert(usize),
    /// An insert and an update in one request.
    Batch,
    ReadLocal,
    ReadLinearizable,
    /// A linearizable read of the client's own row, and then an update on the condition that the row is unchanged.
    CompareAndSwap,
    /// A read-modify-write transaction in the daemon, on a row for each client. Needs the control socket.
    OwnRow,
    /// The same on one row for all clients.
    SameRow,
    /// `OwnRow` through `begin()`. Needs `transaction-daemon`.
    Interactive,
    HranaInsert,
    /// A read-modify-write transaction in two requests.
    HranaTransaction,
    /// An unconditional put of `kvd`, with a key for each client.
    KvPut,
}

/// One client's connection.
pub enum Sender {
    Member(Connection),
    Etcd(EtcdClient),
    Go(Connection),
}

impl Sender {
    pub async fn send(&mut self, workload: Workload, client: usize) -> Result<()> {
        let row = client % ROWS;
        match (self, workload) {
            (Sender::Member(member), _) => send_to_member(member, workload, row).await,
            (Sender::Etcd(etcd), Workload::Insert) => etcd.put_next().await,
            (Sender::Etcd(etcd), Workload::RandomInsert(bytes)) => etcd.put(random_pair(bytes)).await,
            (Sender::Etcd(etcd), Workload::ReadLocal) => etcd.revision(row, true).await.map(drop),
            (Sender::Etcd(etcd), Workload::ReadLinearizable) => etcd.revision(row, false).await.map(drop),
            (Sender::Etcd(etcd), Workload::CompareAndSwap) => etcd.read_and_swap(row).await,
            // Its endpoint accepts no parameters.
            (Sender::Go(member), Workload::Insert) => {
                member.sql(r#"{"query":"INSERT INTO items (value) VALUES ('a small row')"}"#).await.map(drop)
            }
            _ => Err(format!("this system has no workload {workload:?}").into()),
        }
    }
}

async fn send_to_member(member: &mut Connection, workload: Workload, row: usize) -> Result<()> {
    let insert = || format!(r#"{{"query":"{INSERT}","parameters":["a small row"]}}"#);
    let read = |consistency| format!(r#"{{"query":"{READ}","parameters":[{row}],"consistency":"{consistency}"}}"#);
    let response = match workload {
        Workload::Insert => member.sql(insert()).await,
        Workload::RandomInsert(bytes) => {
            let pair = random_pair(bytes);
            member.sql(format!(r#"{{"query":"INSERT INTO pairs VALUES (?, ?)","parameters":{pair:?}}}"#)).await
        }
        Workload::Batch => {
            member
                .sql(format!(r#"{{"statements":[{},{{"query":"{INCREMENT}","parameters":[{row}]}}]}}"#, insert()))
                .await
        }
        Workload::ReadLocal => member.sql(read("local")).await,
        Workload::ReadLinearizable => member.sql(read("linearizable")).await,
        Workload::CompareAndSwap => {
            let n = first_result(&member.sql(read("linearizable")).await?)?["rows"][0][0].take();
            let swapped =
                first_result(&member.sql(format!(r#"{{"query":"{SWAP}","parameters":[{row},{n}]}}"#)).await?)?;
            return if swapped["rows_affected"] == 1 { Ok(()) } else { Err(swapped.to_string().into()) };
        }
        Workload::OwnRow => member.send(Method::POST, &format!("/core/control/bench?row={row}"), "").await,
        Workload::SameRow => member.send(Method::POST, "/core/control/bench?row=0", "").await,
        Workload::Interactive => member.send(Method::POST, &format!("/1.0/increment/{row}"), "").await,
        Workload::HranaInsert => {
            return pipeline(member, Value::Null, &[&execute(INSERT, Some(row)), HRANA_CLOSE]).await.map(drop);
        }
        Workload::HranaTransaction => {
            let (begin, commit) = (execute("BEGIN IMMEDIATE", None), execute("COMMIT", None));
            let baton = pipeline(member, Value::Null, &[&begin, &execute(READ, Some(row))]).await?;
            return pipeline(member, baton, &[&execute(INCREMENT, Some(row)), &commit, HRANA_CLOSE]).await.map(drop);
        }
        Workload::KvPut => member.send(Method::PUT, &format!("/1.0/kv/key{row}"), r#"{"value":"x"}"#).await,
    };
    response.map(drop)
}

fn random_pair(bytes: usize) -> [String; 2] {
    [format!("{:016x}", rand::random::<u64>()), "v".repeat(bytes)]
}

pub fn first_result(response: &[u8]) -> Result<Value> {
    Ok(serde_json::from_slice::<Value>(response)?["metadata"]["Results"][0].take())
}

/// A Hrana request for one statement.
fn execute(sql: &str, argument: Option<usize>) -> String {
    let argument = argument.map(|value| format!(r#"{{"type":"integer","value":"{value}"}}"#)).unwrap_or_default();
    format!(r#"{{"type":"execute","stmt":{{"sql":"{sql}","args":[{argument}]}}}}"#)
}

/// Sends Hrana requests, and returns the next baton if all of them have succeeded.
async fn pipeline(member: &mut Connection, baton: Value, requests: &[&str]) -> Result<Value> {
    #[derive(serde::Deserialize)]
    struct Response {
        baton: Value,
        results: Vec<Outcome>,
    }
    #[derive(serde::Deserialize)]
    struct Outcome {
        error: Option<Value>,
    }
    let body = format!(r#"{{"baton":{baton},"requests":[{}]}}"#, requests.join(","));
    let Response { baton, results } = serde_json::from_slice(&member.send(Method::POST, "/v2/pipeline", body).await?)?;
    results.into_iter().find_map(|outcome| outcome.error).map_or(Ok(baton), |error| Err(error.to_string().into()))
}
