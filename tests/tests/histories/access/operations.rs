//! What the holders do. Each write stores the number of its attempt, and each read looks for the secrets.

use std::collections::BTreeSet;

use bytes::Bytes;
use cluster_tests::Daemon;
use http::Request;
use http_body_util::BodyExt;
use serde_json::{Value, json};

use super::Notes;
use super::checker::Attempt;
use super::holders::Holder;
use crate::histories::clients::Run;

pub const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const SQL: &str = "/core/internal/sql";
const SELECT: &str = "SELECT * FROM secrets";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    AddUser,
    ListUsers,
    Insert,
    Select,
    LocalSelect,
    /// Through another member.
    ForwardedInsert,
    HranaTransaction,
    HranaSelect,
    CreateObject,
    ReadObject,
    /// Starts with whatever the member has, so it needs no quorum.
    Watch,
}

impl Operation {
    pub fn writes(self) -> bool {
        use Operation::*;
        matches!(self, AddUser | Insert | ForwardedInsert | HranaTransaction | CreateObject)
    }

    /// Sends one request, and notes it as it proceeds. Returns its status. Unless it `is_brief`, a watch lasts until
    /// the member closes it.
    pub async fn attempt(
        self,
        holder: &Holder,
        member: usize,
        run: &Run,
        notes: &Notes,
        is_brief: bool,
    ) -> Option<u16> {
        let (number, Holder { round, kind, .. }) = (run.new_number(), holder);
        let mut attempt =
            Attempt { round: *round, kind: *kind, operation: self, sent_at: run.now(), response: None, secret: None };
        let note = |attempt| _ = notes.lock().unwrap().attempts.insert(number, attempt);
        note(attempt);
        let request = self.request(number, (member + 1) % holder.clients.len());
        let clients = &holder.clients[member];
        let client = if request.uri().path().starts_with(MAPS) { &clients.api } else { &clients.core };
        let (head, mut body) = client.forward(request).await.ok()?.into_parts();
        let (responded_at, mut text) = (run.now(), String::new());
        while !(is_brief && self == Operation::Watch)
            && let Some(frame) = body.frame().await
        {
            text += &String::from_utf8_lossy(&frame.ok()?.into_data().unwrap_or_default());
            attempt.secret =
                text.split("secret-").skip(1).filter_map(|rest| rest.split_once('-')?.0.parse().ok()).max();
            note(attempt);
        }
        // Hrana reports the errors of statements with the status 200.
        let status = match head.status.as_u16() {
            200 if text.contains(r#""code":"FORBIDDEN""#) => 403,
            200 if text.contains(r#""type":"error""#) => 500,
            status => status,
        };
        note(Attempt { response: Some((status, responded_at)), ..attempt });
        Some(status)
    }

    fn request(self, number: u64, other_member: usize) -> Request<Bytes> {
        let (insert, name) = (format!("INSERT INTO writes VALUES ({number})"), format!("w-{number}"));
        let hrana = |request: Value| json!({"requests": [request, {"type": "close"}]});
        let (path, body) = match self {
            Operation::AddUser => {
                ("/core/1.0/users".into(), json!({"name": name, "groups": ["admins"], "token": true}))
            }
            Operation::ListUsers => ("/core/1.0/users".into(), Value::Null),
            Operation::Insert => (SQL.into(), json!({"query": insert})),
            Operation::Select => (SQL.into(), json!({"query": SELECT})),
            Operation::LocalSelect => (SQL.into(), json!({"query": SELECT, "consistency": "local"})),
            Operation::ForwardedInsert => {
                (format!("{SQL}/session?target=c{}", other_member + 1), json!({"query": insert}))
            }
            Operation::HranaTransaction => {
                let sql = format!("BEGIN IMMEDIATE; {insert}; COMMIT");
                ("/v2/pipeline".into(), hrana(json!({"type": "sequence", "sql": sql})))
            }
            Operation::HranaSelect => {
                ("/v2/pipeline".into(), hrana(json!({"type": "execute", "stmt": {"sql": SELECT}})))
            }
            Operation::CreateObject => (MAPS.into(), json!({"metadata": {"name": name}})),
            Operation::ReadObject => (format!("{MAPS}/secrets"), Value::Null),
            Operation::Watch => {
                (format!("{MAPS}?watch=1&resourceVersion=0&fieldSelector=metadata.name%3Dsecrets"), Value::Null)
            }
        };
        let (method, body) = if body.is_null() { ("GET", Bytes::new()) } else { ("POST", body.to_string().into()) };
        Request::builder().method(method).uri(path).header("content-type", "application/json").body(body).unwrap()
    }
}

/// The numbers of all attempts that have written.
pub async fn written(member: &Daemon) -> BTreeSet<u64> {
    let sql = "SELECT number FROM writes UNION SELECT CAST(substr(name, 3) AS INTEGER) \
               FROM (SELECT name FROM core_cluster_users UNION SELECT name FROM apiserver_objects) \
               WHERE name GLOB 'w-*'";
    member.sql(sql).await.iter().map(|row| row[0].as_u64().unwrap()).collect()
}
