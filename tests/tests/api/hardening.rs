//! Daemon hardening: limits for unauthenticated clients, request logging, secrets and file permissions.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;

use cluster_tests::{
    Authority, Caller, DEADLINE, Daemon, Fixtures, Payload, Target, TestCluster, eventually, self_signed, untrusted,
};
use microcluster_client::{Identity, KeyPair, Secret, client_config};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustls::pki_types::ServerName;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// How many connections a cluster address accepts from clients that are no members, with a small memory budget.
const UNAUTHENTICATED_MAX: usize = 512;
const REQUEST: &[u8] = b"GET /core/1.0 HTTP/1.1\r\nhost: x\r\n\r\n";

/// Opens an HTTP/2 connection without sending a request; `None` if the daemon rejects it.
async fn held_open(daemon: &Daemon, identity: &Identity) -> Option<TlsStream<TcpStream>> {
    let mut config = client_config(Some(identity), &daemon.trust()).unwrap();
    config.alpn_protocols = vec![b"h2".to_vec()];
    let tcp = TcpStream::connect(daemon.address().socket_addr()).await.unwrap();
    let name = ServerName::from(daemon.address().ip());
    let mut stream = TlsConnector::from(Arc::new(config)).connect(name, tcp).await.ok()?;
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.ok()?;
    let mut begin = [0; 9];
    let read = tokio::time::timeout(DEADLINE, stream.read_exact(&mut begin))
        .await
        .expect("the daemon answers or closes the connection");
    // Frame type 4: the daemon has sent its settings.
    read.is_ok_and(|_| begin[3] == 4).then_some(stream)
}

/// Opens a connection and sends a request; `None` if the daemon does not respond to it.
async fn served(daemon: &Daemon, identity: Option<&Identity>) -> Option<TlsStream<TcpStream>> {
    let config = client_config(identity, &daemon.trust()).unwrap();
    let tcp = TcpStream::connect(daemon.address().socket_addr()).await.unwrap();
    let name = ServerName::from(daemon.address().ip());
    let mut stream = TlsConnector::from(Arc::new(config)).connect(name, tcp).await.ok()?;
    stream.write_all(REQUEST).await.ok()?;
    let mut begin = [0; 12];
    let read = tokio::time::timeout(DEADLINE, stream.read_exact(&mut begin))
        .await
        .expect("the daemon answers or closes the connection");
    read.is_ok_and(|_| begin == *b"HTTP/1.1 200").then_some(stream)
}

#[tokio::test]
async fn untrusted_clients_cannot_starve_members() {
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files }).unwrap();
    let mut small = Daemon::new("c1");
    small.arguments(["--memory-budget", "128MiB"]);
    let cluster = TestCluster::of(vec![small, Daemon::new("c2")]).await;
    let (daemon, other) = (&cluster.members[0], &cluster.members[1]);
    let identity = untrusted("c1");
    let mut held = Vec::new();
    // Use up all connection slots for unauthenticated clients, then leave many handshakes unfinished.
    for _ in 0..UNAUTHENTICATED_MAX + 8 {
        held.extend(held_open(daemon, &identity).await);
    }
    assert_eq!(held.len(), UNAUTHENTICATED_MAX + 8, "a new connection replaces the oldest idle one");
    let closed = tokio::time::timeout(DEADLINE, held[0].read_to_end(&mut Vec::new())).await.map(drop);
    closed.expect("the oldest connection is closed");
    assert!(served(daemon, None).await.is_some());
    let mut stalled = Vec::new();
    for _ in 0..UNAUTHENTICATED_MAX + 50 {
        stalled.push(TcpStream::connect(daemon.address().socket_addr()).await.unwrap());
    }
    for _ in 0..20 {
        assert!(served(daemon, Some(&other.identity())).await.is_some(), "a member is refused");
        let member = Target::tls(daemon.address(), Some(&other.identity()), &daemon.trust());
        let _ = member.send("GET /core/1.0/cluster", Payload::none()).await.metadata();
    }
    cluster.settled(&["c1", "c2"]).await;
    other.sql("CREATE TABLE t (a)").await;
    drop((held, stalled));
    eventually("strangers are served again", async || {
        served(daemon, Some(&identity)).await.map(drop).ok_or("strangers are refused")
    })
    .await;
}

/// The response has a request id. The log has that id in each line about the request, and names the caller.
#[tokio::test]
async fn responses_and_log_lines_have_the_same_request_id() {
    let mut daemon = Daemon::new("c1");
    daemon.arguments(["--debug"]);
    daemon.start_again().await;
    daemon.bootstrap().await;
    let mut ids = BTreeSet::new();
    for (caller, who) in [
        (Caller::Socket, format!("process {}", std::process::id())),
        (Caller::Member, "127.".to_owned()),
        (Caller::Nobody, "127.".to_owned()),
    ] {
        let target = Target::new(&daemon, caller);
        for (request, body) in [
            ("GET /core/1.0/cluster/nobody", ""),
            // Requests to this route have no tracing span, because there are too many.
            ("POST /core/internal/sql", "{}"),
            ("POST /core/internal/cluster", "{}"),
            ("GET /core/nowhere", ""),
            ("PATCH /core/1.0", ""),
        ] {
            let response = target.send(request, Payload::bytes(body)).await;
            assert!(response.status >= 400, "{request} by {caller:?}");
            let id = response.headers["x-request-id"].to_str().unwrap().to_owned();
            let path = request.split_once(' ').unwrap().1;
            eventually("the refusal is in the log", async || {
                let log = daemon.log();
                let lines: Vec<_> = log.lines().filter(|line| line.contains(&id)).map(str::to_owned).collect();
                let rejection = lines.iter().find(|line| line.contains("request rejected"));
                match rejection {
                    Some(line) if line.contains(path) && line.contains(&who) => Ok(()),
                    _ => Err(format!("{request} by {caller:?}, {id}: {lines:?}")),
                }
            })
            .await;
            assert!(ids.insert(id), "a request id was used twice");
        }
    }
}

/// Log lines name the request at the usual log level too, and also when a background task writes them.
#[tokio::test]
async fn log_lines_name_their_request_at_each_log_level() {
    let mut cluster = TestCluster::start(3).await;
    let logged = async |daemon: &Daemon, words: [&str; 2]| {
        eventually(&format!("{words:?} are in the log of {}", daemon.name()), async || {
            let log = daemon.log();
            let line = log.lines().find(|line| words.iter().all(|word| line.contains(word)));
            line.map(str::to_owned).ok_or("no such line")
        })
        .await
    };
    let who = format!("process {}", std::process::id());
    let begun = logged(&cluster.members[0], ["bootstrapped a cluster", "/core/control"]).await;
    assert!(begun.contains(&who), "{begun}");
    let asked = logged(&cluster.members[0], ["control socket request to change", "/core/control/tokens"]).await;
    assert!(asked.contains(&who), "{asked}");
    // Raft runs beyond the request that started it, so its lines must not name that request.
    for member in &cluster.members {
        let log = member.log();
        let raft = log.lines().find(|line| line.contains("/core/control") && line.contains("openraft::"));
        assert_eq!(raft, None);
    }
    for member in &mut cluster.members {
        member.environment("MICROCLUSTERD_LOG", "warn");
        member.stop().await;
    }
    cluster.start_all().await;
    cluster.settled(&["c1", "c2", "c3"]).await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    cluster.members[follower].kill();
    let name = cluster.members[follower].name().clone();
    let target = Target::new(&cluster.members[leader], Caller::Socket);
    let response = target.send(&format!("DELETE /core/1.0/cluster/{name}?force=1"), Payload::none()).await;
    let id = response.headers["x-request-id"].to_str().unwrap().to_owned();
    let _ = response.metadata();
    let line = logged(&cluster.members[leader], ["a removed member", &id]).await;
    assert!(line.contains(&who), "{line}");
}

/// Each connection needs a file, so the daemon raises its limit of open files to the maximum.
#[tokio::test]
async fn a_daemon_raises_its_limit_of_open_files() {
    let daemon = Daemon::start("c1").await;
    let limits = fs::read_to_string(format!("/proc/{}/limits", daemon.process_id())).unwrap();
    let files = limits.lines().find_map(|line| line.strip_prefix("Max open files")).unwrap();
    let [soft, hard] = [0, 1].map(|index| files.split_whitespace().nth(index).unwrap());
    assert_eq!(soft, hard);
}

/// Neither the log at its highest level nor an error may contain a key, a token or a secret.
#[tokio::test]
async fn logs_and_errors_contain_no_secret() {
    let mut daemons = [Daemon::new("c1"), Daemon::new("c2")];
    for daemon in &mut daemons {
        daemon.environment("MICROCLUSTERD_LOG", "trace");
        daemon.start_again().await;
    }
    let [mut first, second] = daemons;
    let mut secrets = Secrets::default();
    first.bootstrap().await;
    let token = first.token(second.name()).await;
    secrets.token(&token);
    // Send invalid requests with secrets, and collect the errors.
    let mut said = String::new();
    let control = Target::new(&second, Caller::Socket);
    let address = second.address().to_string();
    for body in [
        json!({"join_token": token.expose(), "name": "wrong", "address": address}),
        json!({"join_token": [token.expose()], "name": "c2", "address": address}),
        json!({"join_token": format!("{}x", token.expose()), "name": "c2", "address": address}),
        json!({"bootstrap": token.expose(), "name": "c2", "address": address}),
        json!({"config": token.expose(), "join_token": token.expose(), "name": "c2", "address": address}),
    ] {
        let response = control.send("POST /core/control", Payload::json(&body)).await;
        assert!(response.status >= 400, "{response:?}");
        said.push_str(&String::from_utf8_lossy(&response.body));
    }
    second.join(&token).await.unwrap();
    secrets.key(&first.read("cluster.key"));
    for daemon in [&first, &second] {
        secrets.key(&daemon.read("server.key"));
    }
    let authority = Authority::new();
    let good = authority.sign("cluster.example", -1, 30);
    let other = self_signed("other");
    let target = Target::new(&second, Caller::Socket);
    for pair in [
        KeyPair { key: other.key.clone(), ..good.clone() },
        KeyPair { key: Secret::new(good.key.expose().replace('\n', "")), ..good.clone() },
        KeyPair { key: Secret::new(good.key.expose().replace("-----END", "END")), ..good.clone() },
        KeyPair { cert: "x".into(), ..good.clone() },
        good.clone(),
    ] {
        secrets.key(pair.key.expose());
        let body = Payload::json(&serde_json::to_value(&pair).unwrap());
        let response = target.send("PUT /core/1.0/cluster/certificates/cluster", body).await;
        said.push_str(&String::from_utf8_lossy(&response.body));
    }
    let _ = first.client().tokens().await.unwrap();
    let unused = first.token(&"third".parse().unwrap()).await;
    secrets.token(&unused);
    let claim = json!({"name": "third", "address": "127.0.0.1:1", "certificate": "x", "secret": secrets.last()});
    let response = Target::new(&first, Caller::Nobody).send("POST /core/internal/cluster", Payload::json(&claim)).await;
    said.push_str(&String::from_utf8_lossy(&response.body));
    let status = first.stop().await;
    assert!(status.success());
    first.start_again().await;
    let dump = first.sql("SELECT count(*) FROM core_certificates").await;
    assert_eq!(dump, [[json!(1)]]);
    assert!(secrets.0.len() > 12, "there are too few secrets to look for");
    for (what, text) in [("an error", said), ("the log of c1", first.log()), ("the log of c2", second.log())] {
        let found = secrets.0.iter().find(|secret| text.contains(&***secret));
        let line = found.and_then(|secret| text.lines().find(|line| line.contains(&**secret)));
        assert!(found.is_none(), "{what} shows a secret: {line:?}");
    }
    assert!(first.log().contains("TRACE"), "the log lacks the highest level");
}

/// Secret texts, in the chunks in which a log could contain them.
#[derive(Default)]
struct Secrets(BTreeSet<String>);

impl Secrets {
    /// Adds the lines of a key.
    fn key(&mut self, pem: &str) {
        self.0.extend(pem.lines().filter(|line| line.len() > 30 && !line.contains("-----")).map(str::to_owned));
    }

    /// Adds a token and the secret in it.
    fn token(&mut self, token: &Secret) {
        use base64::Engine;
        let content = base64::engine::general_purpose::STANDARD.decode(token.expose()).unwrap();
        let content: serde_json::Value = serde_json::from_slice(&content).unwrap();
        self.0.insert(content["secret"].as_str().unwrap().to_owned());
        self.0.insert(token.expose().to_owned());
    }

    /// The secret of some token.
    fn last(&self) -> &str {
        self.0.iter().find(|secret| secret.len() == 64 && secret.bytes().all(|b| b.is_ascii_hexdigit())).unwrap()
    }
}

/// Only the daemon's own user can read secrets or list the folders that contain them.
#[tokio::test]
async fn other_users_cannot_read_the_secrets_of_a_member() {
    let mut cluster = TestCluster::start(2).await;
    cluster.members[0].token(&"third".parse().unwrap()).await;
    let pair = self_signed("c");
    let target = Target::new(&cluster.members[1], Caller::Socket);
    let body = || Payload::json(&serde_json::to_value(&pair).unwrap());
    let _ = target.send("PUT /core/1.0/cluster/certificates/cluster", body()).await.metadata();
    for daemon in &mut cluster.members {
        let stopped = daemon.stop().await;
        assert!(stopped.success());
        daemon.start_again().await;
        let mut seen = Vec::new();
        check_permissions(&daemon.dir(), &daemon.dir(), false, &mut seen);
        for file in ["server.key", "cluster.key", "control.socket", "daemon.yaml"] {
            assert!(seen.iter().any(|name| name == file), "{file} is not among {seen:?}");
        }
        assert!(seen.iter().any(|name| name.starts_with("database/")), "{seen:?}");
    }
}

/// Checks the permissions in a directory. `is_closed` is set when other users cannot enter it.
fn check_permissions(root: &Path, dir: &Path, is_closed: bool, seen: &mut Vec<String>) {
    let mode = |path: &Path| fs::symlink_metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(dir) & !0o711, 0, "{} has the mode {:o}", dir.display(), mode(dir));
    let is_closed = is_closed || mode(dir) & 0o077 == 0;
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            check_permissions(root, &path, is_closed, seen);
            continue;
        }
        let name = path.strip_prefix(root).unwrap().to_str().unwrap().to_owned();
        let content = fs::read(&path).unwrap_or_default();
        let text = String::from_utf8_lossy(&content);
        // The database holds the cluster's key and the tokens.
        let is_secret = text.contains("PRIVATE KEY") || name.starts_with("database/");
        let mode = mode(&path);
        assert!(!is_secret || mode & 0o077 == 0 || is_closed, "{name} is secret and has the mode {mode:o}");
        assert_eq!(mode & 0o022 & !0o020, 0, "{name} is writable for everyone");
        if name.ends_with(".key") {
            assert_eq!(mode, 0o600, "{name}");
        }
        if name == "control.socket" {
            assert_eq!(mode, 0o660);
        }
        seen.push(name);
    }
}
