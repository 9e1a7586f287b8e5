//! Replays a recorded request with the names, addresses and certificates of the test cluster.

use std::fmt;
use std::path::Path;

use cluster_tests::{
    Answer, Caller, Daemon, Fixtures, Payload, Target, TestCluster, address_free, self_signed, untrusted,
};
use microcluster_client::{Member, Name};
use serde_json::{Value, json};

use super::shape;

/// The request with which a joiner presents its token.
const JOIN: &str = "POST /core/internal/cluster";

/// The daemons that receive the requests.
pub(super) struct World {
    /// An uninitialised daemon.
    pub fresh: Daemon,
    /// Three members with the same content as the recorded ones.
    pub cluster: TestCluster,
}

/// A line of the recording.
pub(super) struct Exchange {
    /// The line number in the file, from 1.
    line: usize,
    case: String,
    over: String,
    request: String,
    body: Value,
    status: u16,
    response: Value,
}

/// How our response differs from the recorded one.
#[derive(Debug)]
pub(super) enum Found {
    /// The status differs.
    Status { ours: u16, recorded: u16, error: String },
    /// Both succeed, with different content.
    Content(String),
}

/// All lines of a recording.
pub(super) fn recorded(file: &str) -> Vec<Exchange> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(file);
    let text = std::fs::read_to_string(path).unwrap();
    let exchange = |(index, line): (usize, &str)| {
        let mut json: Value = serde_json::from_str(line).unwrap();
        let text = |json: &Value, key: &str| json[key].as_str().unwrap().to_owned();
        Exchange {
            line: index + 1,
            case: text(&json, "case"),
            over: text(&json, "over"),
            request: text(&json, "request"),
            status: u16::try_from(json["status"].as_u64().unwrap()).unwrap(),
            body: json["body"].take(),
            response: json["response"].take(),
        }
    };
    text.lines().enumerate().map(exchange).collect()
}

impl Exchange {
    /// Whether a pattern matches this exchange. A pattern is `case`, `case: request` or `case: request#status`.
    /// A `*` at the start or end of the case or the request matches any text.
    pub fn is(&self, pattern: &str) -> bool {
        let (case, request) = pattern.split_once(": ").unwrap_or((pattern, "*"));
        let (request, status) = request.split_once('#').map_or((request, None), |(r, status)| (r, Some(status)));
        matches(case, &self.case)
            && matches(request, &self.request)
            && status.is_none_or(|status| status == self.status.to_string())
    }

    /// The kind of caller that sent the request.
    pub fn caller(&self) -> Caller {
        match self.over.split(", User-Agent").next().unwrap() {
            "unix" => Caller::Socket,
            "tls, certificate of a member" => Caller::Member,
            "tls, cluster certificate" => Caller::Cluster,
            "tls, certificate of a stranger" | "tls, joining member" => Caller::Untrusted,
            "tls, no certificate" => Caller::Nobody,
            other => panic!("line {}: unknown caller: {other}", self.line),
        }
    }

    /// Sends the request and compares the response.
    pub async fn difference(&self, world: &World) -> Option<Found> {
        let reply = self.send(world).await;
        if reply.status != self.status {
            let error = serde_json::from_slice::<Value>(&reply.body)
                .map_or_else(|_| String::new(), |json| json["error"].as_str().unwrap_or_default().to_owned());
            return Some(Found::Status { ours: reply.status, recorded: self.status, error });
        }
        if self.status != 200 {
            assert!(!reply.error(self.status).is_empty());
            return None;
        }
        if self.response == json!("") {
            return (!reply.body.is_empty()).then(|| Found::Content(format!("{:?}", reply.body)));
        }
        let recorded = self.with_our_addresses(world, self.response["metadata"].clone());
        // Requests between members were recorded while the cluster grew, so their values depend on the moment.
        let with_values = self.case != "member-to-member";
        shape::difference("metadata", &reply.metadata(), &recorded, with_values).map(Found::Content)
    }

    async fn send(&self, world: &World) -> Answer {
        let members = &world.cluster.members;
        let receiver = match (&*self.case, &*self.request) {
            (case, _) if case.starts_with("preinit-") || case.starts_with("before-") => &world.fresh,
            ("init-on-follower-get-1.0", _) => &members[1],
            // A removed member gets this request itself.
            (_, "PUT /core/internal/cluster/c3") => &members[2],
            _ => &members[0],
        };
        let target = match self.caller() {
            // At the time of the recording the receiver did not know this sender yet.
            Caller::Member if self.status == 403 => Target::new(receiver, Caller::Untrusted),
            Caller::Member => Target::tls(receiver.address(), Some(&members[1].identity()), &receiver.trust()),
            caller => Target::new(receiver, caller),
        };
        let payload = match &self.body {
            Value::Null => Payload::none(),
            Value::Object(fields) if fields.contains_key("not-json") => {
                Payload::bytes(fields["not-json"].as_str().unwrap().to_owned())
            }
            body => Payload::json(&self.our_body(world, body.clone()).await),
        };
        let agent = match self.over.split_once("User-Agent ") {
            // A joiner must not appear as a Go program, because the cluster rejects those.
            Some((_, agent)) if self.request != JOIN => agent,
            _ => "recorded",
        };
        let request = match self.request == JOIN && self.body["name"].is_string() {
            true => members[0].join_request().await,
            false => self.request.clone(),
        };
        target.send_with(&request, payload, &[("user-agent", agent)]).await
    }

    /// Sends the request of a joiner with our versions, but with the `User-Agent` of a Go program.
    pub async fn sent_by_a_go_daemon(&self, cluster: &TestCluster) -> Answer {
        let first = &cluster.members[0];
        let mut body = self.body.clone();
        self.be_a_joiner(first, &mut body).await;
        let (_, agent) = self.over.split_once("User-Agent ").unwrap();
        let target = Target::new(first, Caller::Untrusted);
        target.send_with(&self.request, Payload::json(&body), &[("user-agent", agent)]).await
    }

    /// The body as a client of our cluster would send it.
    async fn our_body(&self, world: &World, body: Value) -> Value {
        let mut body = self.with_our_addresses(world, body);
        if body["cert"] == json!("<PEM>") {
            let pair = self_signed("cluster.example");
            (body["cert"], body["key"]) = (json!(pair.cert), json!(pair.key.expose()));
        }
        if self.request == JOIN && body["name"].is_string() {
            let first = &world.cluster.members[0];
            self.be_a_joiner(first, &mut body).await;
        }
        body
    }

    /// Turns a recorded joiner into one for our cluster: with our versions, a free name and
    /// address, a certificate for the name, and a token if the recording has one.
    async fn be_a_joiner(&self, first: &Daemon, body: &mut Value) {
        let own: Member = first.members().await.unwrap().remove(0);
        for (field, recorded, ours) in [
            ("schema_internal_version", 6, own.schema_internal_version),
            ("schema_external_version", 2, own.schema_external_version),
        ] {
            if body[field] == json!(recorded) {
                body[field] = json!(ours);
            }
        }
        if body["extensions"].as_array().is_some_and(|extensions| extensions.len() == 4) {
            body["extensions"] = json!(own.extensions);
        }
        if self.case == "member-to-member" {
            // The names of the recorded joiners belong to members of our cluster.
            body["name"] = json!(format!("new-{}", body["name"].as_str().unwrap()));
            body["address"] = json!(address_free().to_string());
        }
        let name: Name = body["name"].as_str().unwrap().parse().unwrap();
        if body["certificate"] == json!("<PEM>") {
            body["certificate"] = json!(untrusted(name.as_str()).cert_pem);
        }
        if body["secret"] == json!("<HEX64>") {
            use base64::Engine;
            // Joiners that were rejected had a token for another name, or an unknown one.
            let secret = match self.status {
                200 => first.token(&name).await,
                404 => return,
                _ => first.token(&format!("for-line-{}", self.line).parse().unwrap()).await,
            };
            let content = base64::engine::general_purpose::STANDARD.decode(secret.expose()).unwrap();
            body["secret"] = serde_json::from_slice::<Value>(&content).unwrap()["secret"].take();
        }
    }

    /// Replaces the recorded addresses and the recorded host name by ours.
    fn with_our_addresses(&self, world: &World, json: Value) -> Value {
        let mut text = json.to_string();
        for (index, member) in world.cluster.members.iter().enumerate() {
            text = text.replace(&format!("127.0.0.1:900{}", index + 1), &member.address().to_string());
        }
        let machine = rustix::system::uname();
        let machine = machine.nodename().to_string_lossy();
        text = text.replace(r#""name":"vm""#, &format!(r#""name":"{machine}""#));
        serde_json::from_str(&text).unwrap()
    }
}

impl fmt::Display for Exchange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}, {}: {} over {}", self.line, self.case, self.request, self.over)
    }
}

impl fmt::Display for Found {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Found::Status { ours, recorded, error } => write!(f, "{ours}, recorded is {recorded}; {error}"),
            Found::Content(what) => f.write_str(what),
        }
    }
}

fn matches(pattern: &str, text: &str) -> bool {
    match (pattern.strip_prefix('*'), pattern.strip_suffix('*')) {
        _ if pattern == "*" => true,
        (Some(end), None) => text.ends_with(end),
        (None, Some(start)) => text.starts_with(start),
        _ => pattern == text,
    }
}
