//! Sends each credential to each rule over each transport, and judges the responses and the writes.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use http::Method;
use http_body_util::BodyExt;
use microcluster::db::Consistency;
use microcluster::testing::{Member, eventually};
use microcluster_client::{Client, Error, Message, Name, RawResponse, WebSocket};

use super::application::Rule;
use super::credentials::{Credential, Kind, Listener};

/// How long a request that need not succeed is given. A member waits 5 s for a quorum.
const PATIENCE: Duration = Duration::from_secs(6);
/// The number of concurrent requests to a member that serves them all.
const CONCURRENCY: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    Read,
    Write,
    Stream,
    WebSocket,
}

/// A credential's standing in the cluster, and what the member knows of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    Valid,
    /// Valid, but the member has missed its creation.
    New,
    /// Revoked, or from another cluster.
    Invalid,
    /// Revoked, but the member has missed that. It may still serve its old data.
    RevokedUnseen,
}

/// The requests for which a retryable error is not enough.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Serves {
    Nothing,
    /// Direct requests that need no quorum.
    WithoutQuorum,
    All,
}

/// A member in one state.
#[derive(Clone)]
pub struct Row<'a> {
    pub state: &'static str,
    pub serves: Serves,
    pub credentials: Vec<(&'a Credential, Standing)>,
    pub direct: Listener,
    /// Another member, and the name under which it knows this one.
    pub forwarded: Option<(Listener, Name)>,
}

#[derive(Clone, Debug)]
struct Case {
    state: &'static str,
    credential: Credential,
    standing: Standing,
    rule: Rule,
    transport: Transport,
    is_forwarded: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The handler has seen this caller.
    Served(String),
    Rejected,
    Retryable(String),
    Failed(u16),
}

/// A response that is still open.
pub enum Open {
    Stream(RawResponse),
    WebSocket(Box<WebSocket>),
}

/// All cases so far. A write stores the position of its case.
#[derive(Default)]
pub struct Table(Vec<Case>);

impl Table {
    pub async fn check(&mut self, row: Row<'_>) {
        let mut attempts = Vec::new();
        let forwarded = row.forwarded.iter().map(|(listener, name)| (listener, Some(name)));
        for (listener, target) in forwarded.chain([(&row.direct, None)]) {
            for (credential, standing) in &row.credentials {
                let client = credential.client(listener);
                let client = target.map_or_else(|| client.clone(), |name| client.on_member(name.clone()));
                for (rule, transport) in routes() {
                    let case = Case {
                        state: row.state,
                        credential: (*credential).clone(),
                        standing: *standing,
                        rule,
                        transport,
                        is_forwarded: target.is_some(),
                    };
                    attempts.push(case.clone().run(client.clone(), self.0.len(), row.serves));
                    self.0.push(case);
                }
            }
        }
        let concurrency = if row.serves == Serves::All { CONCURRENCY } else { attempts.len() };
        let results: Vec<_> = stream::iter(attempts).buffer_unordered(concurrency).collect().await;
        let mut counts = BTreeMap::<_, usize>::new();
        for (_, outcome) in &results {
            *counts.entry(outcome.class()).or_default() += 1;
        }
        println!("{}: {counts:?}", row.state);
        assert_none(results.iter().filter(|(case, outcome)| !case.allows(outcome)));
        assert!(counts.keys().any(|class| *class != "no response"), "{}: the member was not reached", row.state);
    }

    /// Checks that each write was made for the right caller, and none with a revoked credential.
    pub async fn check_writes(&self, member: &Member) {
        let sql = "SELECT CAST(request AS INTEGER), caller FROM writes WHERE request GLOB '[0-9]*'";
        let database = member.state().database().unwrap();
        let rows: Vec<(i64, String)> = database.query_as(Consistency::Linearizable, sql, ()).await.unwrap();
        assert!(!rows.is_empty());
        let write = |(position, caller): (i64, String)| {
            let case = self.0[position as usize].clone();
            let standing = if case.standing == Standing::RevokedUnseen { Standing::Invalid } else { case.standing };
            (Case { standing, ..case }, Outcome::Served(caller))
        };
        let writes: Vec<_> = rows.into_iter().map(write).collect();
        assert_none(writes.iter().filter(|(case, outcome)| !case.allows(outcome)));
    }
}

fn assert_none<'a>(wrong: impl Iterator<Item = &'a (Case, Outcome)>) {
    let line = |(case, outcome): &(Case, Outcome)| {
        let Case { state, credential, standing, rule, transport, is_forwarded } = case;
        let way = if *is_forwarded { "forwarded" } else { "direct" };
        format!("{state}: {standing:?} {}, {way} {transport:?} of {rule:?}: {outcome:?}", credential.name)
    };
    let lines: Vec<_> = wrong.map(line).collect();
    assert!(lines.is_empty(), "{} wrong outcomes:\n{}", lines.len(), lines[..lines.len().min(30)].join("\n"));
}

/// Streams and WebSockets cost a connection or a task each, so they use one rule of each family.
fn routes() -> impl Iterator<Item = (Rule, Transport)> {
    Rule::ALL.into_iter().flat_map(|rule| {
        let count = match rule {
            Rule::Blind => 1,
            Rule::Open | Rule::Check | Rule::Group => 4,
            _ => 2,
        };
        let transports = [Transport::Read, Transport::Write, Transport::Stream, Transport::WebSocket];
        transports.into_iter().take(count).map(move |transport| (rule, transport))
    })
}

impl Case {
    /// The oracle: the right caller, or a retryable error.
    fn allows(&self, outcome: &Outcome) -> bool {
        let is_right = |is_valid| *outcome == self.expected(is_valid);
        // A stale member that forwards a revoked credential has it rejected, even on an open route.
        let is_void = is_right(false) || *outcome == Outcome::Rejected && self.is_forwarded;
        matches!(outcome, Outcome::Retryable(_))
            || match self.standing {
                Standing::Valid | Standing::New => is_right(true),
                Standing::Invalid => is_void,
                Standing::RevokedUnseen => is_void || is_right(true) && self.transport != Transport::Write,
            }
    }

    fn expected(&self, is_valid: bool) -> Outcome {
        let kind = self.credential.kind;
        // The application's authenticator does not run for open routes.
        let owner = self.credential.owner().filter(|_| is_valid && !(kind == Kind::ApiKey && self.rule.is_open()));
        match (self.rule, owner) {
            (Rule::Blind, _) => Outcome::Served("nobody".to_owned()),
            // A member that relays a request has applied this rule itself.
            (Rule::Members, Some(_)) if !matches!(kind, Kind::Member | Kind::Relayed) => Outcome::Rejected,
            (_, Some(owner)) => Outcome::Served(owner),
            (rule, None) if rule.is_open() => Outcome::Served(self.credential.bearer_alone()),
            (_, None) => Outcome::Rejected,
        }
    }

    fn needs_no_quorum(&self) -> bool {
        let is_known = self.standing == Standing::Valid && self.credential.kind != Kind::Untrusted;
        !self.is_forwarded && self.transport != Transport::Write && (is_known || self.rule == Rule::Blind)
    }

    async fn run(self, client: Client, position: usize, serves: Serves) -> (Case, Outcome) {
        let attempt = async || send(&client, self.rule, self.transport, position.to_string()).await.0;
        let outcome = if serves == Serves::All || serves == Serves::WithoutQuorum && self.needs_no_quorum() {
            let what = format!("{}: {}, {:?} of {:?}", self.state, self.credential.name, self.transport, self.rule);
            let definite = async || match attempt().await {
                Outcome::Retryable(reason) => Err(reason),
                outcome => Ok(outcome),
            };
            eventually(&what, definite).await
        } else {
            let outcome = tokio::time::timeout(PATIENCE, attempt()).await;
            outcome.unwrap_or_else(|late| Outcome::Retryable(late.to_string()))
        };
        (self, outcome)
    }
}

/// Sends one request, and returns its stream or WebSocket too.
pub async fn send(client: &Client, rule: Rule, transport: Transport, body: String) -> (Outcome, Option<Open>) {
    let path = format!("/1.0/{rule:?}/{transport:?}");
    let closed = || Outcome::Retryable("closed".to_owned());
    let sent = async {
        if transport == Transport::WebSocket {
            let mut socket = client.websocket(&path).await?;
            let Some(Ok(Message::Text(caller))) = socket.next().await else { return Ok((closed(), None)) };
            return Ok((Outcome::Served(caller.to_string()), Some(Open::WebSocket(Box::new(socket)))));
        }
        let mut response = match transport {
            Transport::Write => client.query_raw(Method::POST, &path, body).await?,
            _ => client.query_raw(Method::GET, &path, "").await?,
        };
        if !response.status().is_success() {
            return Ok((Outcome::of_status(response.status().as_u16()), None));
        }
        let Some(Ok(frame)) = response.frame().await else { return Ok((closed(), None)) };
        let caller = String::from_utf8(frame.into_data().unwrap().to_vec()).unwrap();
        Ok::<_, Error>((Outcome::Served(caller), Some(Open::Stream(response))))
    };
    let failed = |error: Error| error.code().map_or_else(|| Outcome::Retryable(error.to_string()), Outcome::of_status);
    sent.await.unwrap_or_else(|error| (failed(error), None))
}

impl Outcome {
    fn of_status(status: u16) -> Outcome {
        match status {
            401 | 403 => Outcome::Rejected,
            429 | 503 | 504 => Outcome::Retryable(status.to_string()),
            _ => Outcome::Failed(status),
        }
    }

    fn class(&self) -> &str {
        match self {
            Outcome::Served(_) => "served",
            Outcome::Rejected => "rejected",
            Outcome::Retryable(status) if status.parse::<u16>().is_ok() => status,
            Outcome::Retryable(_) => "no response",
            Outcome::Failed(_) => "failed",
        }
    }
}
