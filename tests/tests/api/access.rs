//! API access control: every route for every kind of caller, over the control socket and over TLS.

use std::process::Stdio;

use base64::Engine;
use base64::prelude::BASE64_STANDARD as BASE64;
use cluster_tests::{
    Caller, Daemon, Fixtures, Payload, Protocol, Target, TestCluster, address_free, eventually, reserved_port,
    untrusted,
};
use http::StatusCode;
use microcluster::testing::core_routes;
use microcluster_client::{Fingerprint, Identity, ServerTrust};
use serde_json::{Value, json};

/// A request, its body, and the expected status for six callers: the control socket, a member, an
/// admitted joiner that is not confirmed, an untrusted client with a certificate, a client without one, and the
/// control socket of an uninitialised daemon. A removed member gets the same as an untrusted client. So does
/// the joiner, except for the Raft transport and the member list, which it needs to receive the log.
type Row = (&'static str, &'static str, [u16; 6]);

/// One harmless request for each route: it fails for authorised callers rather than change
/// anything. 404 means that the route is not served there.
pub(super) const ROUTES: &[Row] = &[
    ("GET /", "", [200, 200, 200, 200, 200, 200]),
    ("GET /core/1.0", "", [200, 200, 200, 200, 200, 200]),
    ("GET /core/1.0/openapi.json", "", [200, 200, 200, 200, 200, 200]),
    ("GET /core/1.0/ready", "", [200, 200, 403, 403, 403, 200]),
    ("GET /core/1.0/daemon/config", "", [200, 200, 403, 403, 403, 503]),
    ("PUT /core/1.0/daemon/config", "{}", [200, 200, 403, 403, 403, 503]),
    ("PATCH /core/1.0/daemon/config", "{}", [200, 200, 403, 403, 403, 503]),
    ("GET /core/1.0/daemon/servers", "", [200, 200, 403, 403, 403, 503]),
    ("GET /core/1.0/daemon/servers/status", "", [200, 200, 403, 403, 403, 200]),
    ("GET /core/1.0/daemon/servers/names", "", [200, 200, 403, 403, 403, 200]),
    ("PATCH /core/1.0/daemon/servers", "{}", [200, 200, 403, 403, 403, 200]),
    ("PUT /core/1.0/daemon/servers", "{}", [200, 200, 403, 403, 403, 503]),
    ("GET /core/1.0/daemon/status", "", [200, 200, 403, 403, 403, 503]),
    ("GET /core/1.0/daemon/probe", "", [200, 200, 403, 403, 403, 503]),
    ("GET /core/1.0/daemon/debug", "", [200, 200, 403, 403, 403, 503]),
    ("GET /core/1.0/daemon/profile?seconds=0", "", [400, 400, 403, 403, 403, 400]),
    ("GET /core/1.0/daemon/log", "", [200, 200, 403, 403, 403, 200]),
    ("PUT /core/1.0/daemon/log", "{}", [400, 400, 403, 403, 403, 400]),
    ("GET /core/1.0/metrics", "", [200, 200, 403, 403, 403, 200]),
    ("GET /core/1.0/events?newest=1", "", [200, 200, 403, 403, 403, 503]),
    ("GET /core/1.0/cluster", "", [200, 200, 200, 403, 403, 503]),
    ("GET /core/1.0/cluster/c1", "", [200, 200, 403, 403, 403, 503]),
    ("PATCH /core/1.0/cluster/nobody", r#"{"labels":{}}"#, [404, 404, 403, 403, 403, 503]),
    ("PUT /core/1.0/cluster/nobody/role", r#"{"never_votes":true}"#, [404, 404, 403, 403, 403, 503]),
    ("DELETE /core/1.0/cluster/nobody", "", [404, 404, 403, 403, 403, 503]),
    ("PUT /core/1.0/leader/nobody", "", [404, 404, 403, 403, 403, 503]),
    ("GET /core/1.0/upgrade", "", [200, 200, 403, 403, 403, 503]),
    ("POST /core/1.0/upgrade", r#"{"without":["nobody"]}"#, [404, 404, 403, 403, 403, 503]),
    ("GET /core/1.0/settings", "", [200, 200, 403, 403, 403, 503]),
    ("PATCH /core/1.0/settings", r#"{"voters":2}"#, [400, 400, 403, 403, 403, 503]),
    ("GET /core/1.0/trust", "", [200, 200, 403, 403, 403, 503]),
    ("PATCH /core/1.0/trust", "{}", [200, 200, 403, 403, 403, 503]),
    ("GET /core/1.0/cluster/certificates/cluster", "", [200, 200, 403, 403, 403, 503]),
    ("PUT /core/1.0/cluster/certificates/cluster", "{}", [400, 400, 403, 403, 403, 400]),
    ("POST /core/1.0/cluster/certificates/nobody", "{}", [400, 400, 403, 403, 403, 400]),
    ("DELETE /core/1.0/cluster/certificates/nobody", "", [400, 400, 403, 403, 403, 503]),
    ("GET /core/1.0/backup", "", [200, 200, 403, 403, 403, 503]),
    ("POST /core/1.0/backup/flush", "", [409, 409, 403, 403, 403, 503]),
    ("POST /core/1.0/backup/take-over", "", [409, 409, 403, 403, 403, 503]),
    ("POST /core/1.0/restore", "", [400, 400, 403, 403, 403, 503]),
    ("POST /core/1.0/database/verify", "", [200, 200, 403, 403, 403, 503]),
    ("POST /core/1.0/database/repair/nobody", "", [404, 404, 403, 403, 403, 503]),
    ("DELETE /core/1.0/database/repair-warnings", "", [200, 200, 403, 403, 403, 503]),
    ("GET /core/1.0/database/progress", "", [200, 200, 403, 403, 403, 503]),
    ("GET /core/1.0/operations", "", [200, 200, 403, 403, 403, 503]),
    ("DELETE /core/1.0/operations", "", [400, 400, 403, 403, 403, 503]),
    ("GET /core/1.0/operations/support", "", [400, 400, 403, 403, 403, 503]),
    ("POST /core/1.0/operations/nobody/cancel", "", [404, 404, 403, 403, 403, 503]),
    ("POST /core/1.0/operations/nobody/abandon", "", [404, 404, 403, 403, 403, 503]),
    ("GET /core/1.0/database/activity", "", [200, 200, 403, 403, 403, 503]),
    ("DELETE /core/1.0/database/activity/nothing", "", [400, 400, 403, 403, 403, 503]),
    ("POST /core/control/bench", "", [400, 404, 404, 404, 404, 503]),
    ("DELETE /core/1.0/tokens/nobody", "", [404, 404, 403, 403, 403, 503]),
    ("GET /core/1.0/tokens", "", [200, 200, 403, 403, 403, 503]),
    ("POST /core/1.0/tokens", "{}", [400, 400, 403, 403, 403, 503]),
    ("GET /core/1.0/tickets", "", [200, 200, 403, 403, 403, 503]),
    ("POST /core/1.0/tickets", "{}", [400, 400, 403, 403, 403, 503]),
    ("DELETE /core/1.0/tickets/nobody", "", [404, 404, 403, 403, 403, 503]),
    ("GET /core/1.0/registrations", "", [200, 200, 403, 403, 403, 503]),
    ("POST /core/1.0/registrations/nobody", "{}", [400, 400, 403, 403, 403, 503]),
    ("DELETE /core/1.0/registrations/nobody", "", [400, 400, 403, 403, 403, 503]),
    ("GET /core/1.0/issuers", "", [200, 200, 200, 200, 200, 200]),
    ("GET /core/1.0/whoami/routes", "", [200, 200, 403, 403, 403, 503]),
    ("POST /core/1.0/whoami/renewal", "", [409, 409, 403, 403, 403, 503]),
    ("GET /core/1.0/whoami", "", [200, 200, 403, 403, 403, 503]),
    ("GET /core/1.0/sql-grants", "", [200, 200, 403, 403, 403, 503]),
    ("PUT /core/1.0/sql-grants/nobody", "{}", [400, 400, 403, 403, 403, 503]),
    ("DELETE /core/1.0/sql-grants/nobody", "", [404, 404, 403, 403, 403, 503]),
    ("GET /core/1.0/users", "", [200, 200, 403, 403, 403, 503]),
    ("POST /core/1.0/users", "{}", [400, 400, 403, 403, 403, 503]),
    ("POST /core/1.0/users/accept", "{}", [400, 400, 400, 400, 400, 503]),
    ("POST /core/1.0/users/session", "", [400, 400, 403, 403, 403, 503]),
    ("DELETE /core/1.0/users/session", "", [400, 400, 403, 403, 403, 503]),
    ("DELETE /core/1.0/users/nobody", "", [404, 404, 403, 403, 403, 503]),
    ("PUT /core/1.0/users/nobody/groups", r#"{"groups":[]}"#, [404, 404, 403, 403, 403, 503]),
    ("DELETE /core/1.0/users/nobody/credentials/nothing", "", [400, 400, 403, 403, 403, 503]),
    ("POST /core/control", "{}", [409, 404, 404, 404, 404, 400]),
    ("POST /core/control/restore", "", [400, 404, 404, 404, 404, 400]),
    ("PUT /core/control/shutdown", "", [405, 404, 404, 404, 404, 405]),
    ("POST /core/control/stop", "[", [400, 404, 404, 404, 404, 400]),
    ("POST /core/control/reset", "{}", [409, 404, 404, 404, 404, 200]),
    ("POST /core/control/address", "{}", [400, 404, 404, 404, 404, 503]),
    ("GET /core/control/tokens", "", [200, 404, 404, 404, 404, 503]),
    ("POST /core/control/tokens", "{}", [400, 404, 404, 404, 404, 503]),
    ("DELETE /core/control/tokens/nobody", "", [404, 404, 404, 404, 404, 503]),
    ("GET /core/control/sql?schema=1", "", [200, 404, 404, 404, 404, 503]),
    ("POST /core/control/sql", r#"{"query":"SELECT 1"}"#, [200, 404, 404, 404, 404, 503]),
    // A token in the body authorises these requests, so the daemon checks the body first.
    ("POST /core/internal/cluster", "{}", [400, 400, 400, 400, 400, 503]),
    ("POST /core/internal/cluster/nobody/confirm", "{}", [404, 400, 400, 400, 400, 404]),
    ("POST /core/internal/cluster/nobody/drop", "{}", [404, 400, 400, 400, 400, 404]),
    ("POST /core/internal/cluster/nobody/rebuild", "{}", [404, 400, 403, 403, 403, 404]),
    ("PUT /core/internal/cluster/nobody/address", "{}", [404, 400, 403, 403, 403, 404]),
    ("PUT /core/internal/cluster/nobody", "", [404, 404, 403, 403, 403, 404]),
    ("POST /core/internal/registrations", "{}", [404, 400, 400, 400, 400, 404]),
    ("GET /core/internal/unattended", "", [200, 200, 403, 403, 403, 200]),
    ("GET /core/internal/membership", "", [404, 200, 200, 200, 403, 404]),
    ("GET /core/internal/sql?schema=1", "", [200, 200, 403, 403, 403, 503]),
    ("POST /core/internal/sql", r#"{"query":"SELECT 1"}"#, [200, 200, 403, 403, 403, 503]),
    ("POST /core/internal/sql/session", r#"{"query":"SELECT 1"}"#, [200, 200, 403, 403, 403, 503]),
    ("POST /core/internal/database", "", [400, 400, 400, 403, 403, 503]),
    ("PATCH /core/internal/database", "", [200, 200, 403, 403, 403, 503]),
    ("POST /core/internal/certificates", "", [200, 200, 403, 403, 403, 503]),
    ("POST /core/internal/heartbeat", "{}", [200, 200, 403, 403, 403, 503]),
    ("POST /core/internal/hooks/nobody", "{}", [404, 404, 403, 403, 403, 503]),
    ("GET /core/internal/votes", "", [200, 200, 403, 403, 403, 503]),
    ("POST /core/internal/votes", "", [200, 200, 403, 403, 403, 503]),
    ("GET /core/internal/jobs", "", [200, 200, 403, 403, 403, 503]),
    ("POST /core/internal/member-jobs", r#"{"job":"nobody","index":0,"timeout_ms":1}"#, [404, 404, 403, 403, 403, 503]),
    ("GET /core/internal/requests", "", [200, 200, 403, 403, 403, 503]),
    ("POST /core/internal/disconnects/nobody", "", [404, 404, 403, 403, 403, 503]),
    ("GET /core/internal/backup", "", [200, 200, 403, 403, 403, 503]),
    ("POST /core/internal/presence", r#"{"group":"a","names":[]}"#, [200, 200, 403, 403, 403, 503]),
    ("POST /core/internal/truststore", "{}", [400, 400, 403, 403, 403, 503]),
    ("DELETE /core/internal/truststore/nobody", "", [200, 200, 403, 403, 403, 503]),
    ("POST /core/internal/users", "", [404, 200, 403, 403, 403, 404]),
    ("POST /core/internal/revocation", "7", [404, 400, 403, 403, 403, 404]),
    ("GET /livez", "", [200, 200, 200, 200, 200, 200]),
    ("GET /core/internal", "", [404, 404, 404, 404, 404, 404]),
    ("GET /nowhere", "", [404, 404, 404, 404, 404, 404]),
];

/// What the pre-init address serves to an unauthenticated client. All other routes get 404 there.
const PRE_INIT: &[(&str, u16)] = &[
    ("GET /", 200),
    ("GET /core/1.0", 200),
    ("GET /core/1.0/openapi.json", 200),
    ("GET /core/1.0/ready", 503),
    ("GET /livez", 200),
];

#[tokio::test]
async fn each_route_responds_to_each_caller_as_listed() {
    let mut cluster = TestCluster::start(3).await;
    let removed = cluster.members.pop().unwrap();
    let (leader, follower) = (&cluster.members[0], &cluster.members[1]);
    let was_member = Target::tls(leader.address(), Some(&removed.identity()), &leader.trust());
    leader.remove(removed.name()).await;
    let (mut uninitialised, early) = (Daemon::new("c4"), address_free());
    uninitialised.arguments(["--pre-init-listen", &early.to_string()]);
    uninitialised.start_again().await;
    let trust = ServerTrust::pinned_pem(&uninitialised.read("server.crt")).unwrap();
    let early = Target::tls(early, Some(&untrusted("c1")), &trust);
    let member = Target::tls(leader.address(), Some(&follower.identity()), &leader.trust());
    let joiner = Target::tls(leader.address(), Some(&admitted(leader, "c5").await), &leader.trust());
    let callers = [
        ("socket", Target::new(leader, Caller::Socket)),
        ("member", member),
        ("joiner", joiner),
        ("stranger", Target::new(leader, Caller::Untrusted)),
        ("no certificate", Target::new(leader, Caller::Nobody)),
        ("the socket of a daemon without a cluster", Target::new(&uninitialised, Caller::Socket)),
        ("a removed member", was_member),
        ("a stranger before initialisation", early),
    ];
    let mut wrong = Vec::new();
    // The joiner goes first, because the leader drops it after a minute.
    let rows = [true, false].into_iter().flat_map(|is_joiner| ROUTES.iter().map(move |row| (is_joiner, row)));
    for (is_joiner, (request, body, expected)) in rows {
        let early = PRE_INIT.iter().find(|(open, _)| open == request).map_or(404, |(_, code)| *code);
        let expected = expected.iter().chain([&expected[3], &early]);
        for ((caller, target), expected) in callers.iter().zip(expected) {
            if (*caller == "joiner") != is_joiner {
                continue;
            }
            let response = target.send(request, Payload::bytes(*body)).await;
            if response.status != *expected {
                wrong.push(format!("{request} for {caller}: {} instead of {expected}", response.status));
            } else if *expected >= 400 {
                let message = response.error(*expected);
                let is_unknown = *expected == 404 && !message.contains("nobody");
                assert!(!is_unknown || message == "not found", "{request}: {message}");
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    uninitialised.is_uninitialised().await.unwrap();
    assert_eq!(leader.member_names().await.unwrap()[..2], ["c1", "c2"]);
}

/// Admits a joiner that never asks for its confirmation, and returns its certificate.
async fn admitted(leader: &Daemon, name: &str) -> Identity {
    let (identity, own) = (untrusted(name), leader.members().await.unwrap().remove(0));
    let token = leader.token(&name.parse().unwrap()).await;
    let token: Value = serde_json::from_slice(&BASE64.decode(token.expose()).unwrap()).unwrap();
    let presented = json!({
        "name": name,
        "address": address_free(),
        "certificate": identity.cert_pem,
        "schema_internal_version": own.schema_internal_version,
        "schema_external_version": own.schema_external_version,
        "extensions": own.extensions,
        "secret": token["secret"],
    });
    let target = Target::tls(leader.address(), Some(&identity), &leader.trust());
    let _ = target.send(&leader.join_request().await, Payload::json(&presented)).await.metadata();
    identity
}

/// This also holds on a follower, and after a restart, when members know the joiner only from the member table.
#[tokio::test]
async fn an_unconfirmed_joiner_has_no_access_of_a_member() {
    let mut cluster = TestCluster::start(2).await;
    let joiner = admitted(&cluster.members[0], "c5").await;
    for is_restarted in [false, true] {
        for member in &cluster.members {
            let target = Target::tls(member.address(), Some(&joiner), &member.trust());
            eventually("the member knows the joiner", async || {
                match target.send("GET /core/1.0/cluster", Payload::none()).await.status {
                    200 => Ok(()),
                    status => Err(status),
                }
            })
            .await;
            let sql = Payload::json(&json!({"query": "SELECT 1"}));
            for (request, payload) in [
                ("POST /core/internal/sql", sql),
                ("GET /core/1.0/daemon/status", Payload::none()),
                ("DELETE /core/1.0/cluster/c2?force=1", Payload::none()),
            ] {
                let message = target.send(request, payload).await.error(403);
                assert!(message.contains("confirmed"), "{request} on {}, {is_restarted}: {message}", member.name());
            }
            assert!(!member.dir().join("truststore/c5.yaml").exists());
        }
        if !is_restarted {
            cluster.members.iter_mut().for_each(Daemon::kill);
            cluster.start_all().await;
        }
    }
}

/// Every route in the route table needs a row above, also the routes between members.
#[test]
fn each_route_is_listed() {
    let is_of = |template: &str, path: &str| {
        let (template, path): (Vec<_>, Vec<_>) = (template.split('/').collect(), path.split('/').collect());
        template.len() == path.len()
            && template.iter().zip(path).all(|(one, other)| one.starts_with('{') || *one == other)
    };
    let has_row = |(method, template): &(String, String)| {
        let mut rows = ROUTES.iter().map(|(request, ..)| request.split('?').next().unwrap().split_once(' ').unwrap());
        // The row for the shutdown route uses another method, because the real request would stop the daemon.
        rows.any(|(own, path)| is_of(template, path) && (own == method || path == "/core/control/shutdown"))
    };
    let routes = core_routes();
    assert!(routes.len() > 30, "{routes:?}");
    let missing: Vec<_> = routes.iter().filter(|route| !has_row(route)).collect();
    assert!(missing.is_empty(), "give these a row: {missing:?}");
}

#[tokio::test]
async fn a_deletion_or_restore_rejects_an_unknown_query_parameter() {
    let cluster = TestCluster::start(1).await;
    let target = Target::new(&cluster.members[0], Caller::Socket);
    for request in [
        "DELETE /core/1.0/cluster/c2?delete_data=1",
        "DELETE /core/1.0/users/alice?keep-access=1",
        "DELETE /core/1.0/operations?owner=members&older_than=3600",
        "POST /core/1.0/restore?dry_run=1",
    ] {
        let message = target.send(request, Payload::none()).await.error(400);
        assert!(message.contains("unknown query parameter"), "{request}: {message}");
    }
    let age = Payload::json(&json!({"older_than_seconds": 3600}));
    let message = target.send("DELETE /core/1.0/operations?owner=members", age).await.error(400);
    assert!(message.contains("has no body"), "{message}");
}

/// A removal can name the id and the address too. Then it does not remove a later member with the same name.
#[tokio::test]
async fn a_removal_checks_the_id_and_the_address() {
    let cluster = TestCluster::start(2).await;
    for member in &cluster.members {
        let target = Target::new(member, Caller::Socket);
        let message = target.send("DELETE /core/1.0/cluster/c2?id=99", Payload::none()).await.error(404);
        assert!(message.contains("c2"), "{message}");
        let message = target.send("DELETE /core/1.0/cluster/c2?id=x", Payload::none()).await.error(400);
        assert!(message.contains("id"), "{message}");
        for address in ["127.0.0.1:1", "127.0.0.1%3A1", "[::1]:9001"] {
            let request = format!("DELETE /core/1.0/cluster/c2?force=1&address={address}");
            let message = target.send(&request, Payload::none()).await.error(400);
            assert!(message.contains(&cluster.members[1].address().to_string()), "{message}");
        }
        let message = target.send("DELETE /core/1.0/cluster/c2?address=x", Payload::none()).await.error(400);
        assert!(message.contains("address"), "{message}");
    }
    assert_eq!(cluster.members[0].member_names().await.unwrap(), ["c1", "c2"]);
    let request = format!("DELETE /core/1.0/cluster/c2?address={}", cluster.members[1].address());
    let target = Target::new(&cluster.members[0], Caller::Socket);
    let _ = target.send(&request, Payload::none()).await.metadata();
    assert_eq!(cluster.members[0].member_names().await.unwrap(), ["c1"]);
}

/// Every member holds the cluster's own certificate, so that certificate must not authorise anything.
#[tokio::test]
async fn the_certificate_of_the_cluster_authorises_nothing() {
    let cluster = TestCluster::start(1).await;
    let target = Target::new(&cluster.members[0], Caller::Cluster);
    let message = target.send("GET /core/1.0/cluster", Payload::none()).await.error(403);
    assert!(message.contains("no member"), "{message}");
}

/// After its removal every remaining member rejects the certificate of the removed member.
#[tokio::test]
async fn a_removed_member_has_no_access() {
    let mut cluster = TestCluster::start(3).await;
    let removed = cluster.members.remove(2);
    let targets: Vec<_> = cluster
        .members
        .iter()
        .map(|member| Target::tls(member.address(), Some(&removed.identity()), &member.trust()))
        .collect();
    for target in &targets {
        let _ = target.send("GET /core/1.0/cluster", Payload::none()).await.metadata();
    }
    cluster.members[0].remove(removed.name()).await;
    for target in &targets {
        eventually("the removed member is refused", async || {
            match target.send("GET /core/1.0/cluster", Payload::none()).await.status {
                403 => Ok(()),
                other => Err(format!("the removed member gets {other}")),
            }
        })
        .await;
    }
    removed.wait_uninitialised().await;
}

/// Every caller gets the same responses over HTTP/1.1 and HTTP/2.
#[tokio::test]
async fn both_versions_of_http_get_the_same_responses() {
    let cluster = TestCluster::start(1).await;
    let daemon = &cluster.members[0];
    for caller in [Caller::Socket, Caller::Member, Caller::Untrusted, Caller::Nobody] {
        let target = Target::new(daemon, caller);
        let mut responses = Vec::new();
        for protocol in [Protocol::Http1, Protocol::Http2] {
            let target = target.clone().protocol(protocol);
            let status = target.send("GET /core/1.0", Payload::none()).await.metadata();
            let sql = target.send("POST /core/internal/sql", Payload::json(&json!({"query": "SELECT 1"}))).await;
            let expected = if matches!(caller, Caller::Socket | Caller::Member) { 200 } else { 403 };
            assert_eq!(sql.status, expected, "{caller:?} over {protocol:?}");
            responses.push((status, sql.json()));
        }
        assert_eq!(responses[0], responses[1], "{caller:?}");
    }
}

/// Before its bootstrap a daemon may listen on a separate address, with its own certificate and few routes.
#[tokio::test]
async fn the_pre_init_address_closes_after_the_bootstrap() {
    let address = address_free();
    let mut daemon = Daemon::new("c1");
    daemon.arguments(["--pre-init-listen", &address.to_string()]);
    daemon.start_again().await;
    let trust = ServerTrust::pinned_pem(&daemon.read("server.crt")).unwrap();
    let target = Target::tls(address, None, &trust);
    let status = target.send("GET /core/1.0", Payload::none()).await.metadata();
    assert_eq!(status["ready"], json!(false));
    for request in
        ["GET /core/1.0/cluster", "POST /core/control", "POST /core/control/shutdown", "GET /core/internal/sql"]
    {
        let message = target.send(request, Payload::none()).await.error(StatusCode::NOT_FOUND.as_u16());
        assert_eq!(message, "not found", "{request}");
    }
    daemon.bootstrap().await;
    eventually("the pre-init address is closed", async || {
        match tokio::net::TcpStream::connect(address.socket_addr()).await {
            Err(_) => Ok(()),
            Ok(_) => Err("it still accepts connections"),
        }
    })
    .await;
}

/// When the pre-init address and the cluster address conflict, the daemon closes the first to open
/// the second. If the join or bootstrap fails, the pre-init address is open again.
#[tokio::test]
async fn the_pre_init_address_makes_way_for_the_cluster_address() {
    let taken = Daemon::start("c0").await;
    let daemon_on = async |everywhere: bool| {
        let port = reserved_port();
        let mut daemon = Daemon::at("c1", format!("127.0.0.1:{port}").parse().unwrap());
        let address = if everywhere { format!("0.0.0.0:{port}") } else { daemon.address().to_string() };
        daemon.arguments(["--pre-init-listen", &address]);
        daemon.start_again().await;
        daemon
    };
    taken.bootstrap().await;
    for everywhere in [false, true] {
        let daemon = daemon_on(everywhere).await;
        let check_open = async || {
            let trust = ServerTrust::pinned_pem(&daemon.read("server.crt")).unwrap();
            let target = Target::tls(daemon.address(), None, &trust);
            let status = target.send("GET /core/1.0", Payload::none()).await.metadata();
            assert_eq!(status["ready"], json!(false));
        };
        check_open().await;
        // The cluster rejects this token only after the daemon has closed its pre-init address.
        let token = taken.token(&format!("other{}", u8::from(everywhere)).parse().unwrap()).await;
        let rejected = daemon.join(&token).await.unwrap_err();
        assert_eq!(rejected.code(), Some(403), "{rejected}");
        check_open().await;
        daemon.bootstrap().await;
        let shown = daemon.shown_certificate().await.unwrap();
        assert_eq!(shown, Fingerprint::of_pem(&daemon.read("cluster.crt")).unwrap());
        assert!(!daemon.log().contains("cannot serve the pre-init address"), "{}", daemon.log());
    }
}

/// A daemon whose pre-init address is in use must not start.
#[tokio::test]
async fn a_daemon_does_not_start_when_its_pre_init_address_is_in_use() {
    let first = TestCluster::start(1).await;
    let taken = first.members[0].address().to_string();
    let mut daemon = Daemon::new("c2");
    daemon.arguments(["--pre-init-listen", &taken]);
    let output = daemon.command().stderr(Stdio::piped()).output().unwrap();
    let said = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{said}");
    assert!(said.contains(&taken), "{said}");
}
