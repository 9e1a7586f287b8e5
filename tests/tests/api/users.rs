//! Users: invitations, tokens, sessions, and closing the open streams of a revoked credential.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cluster_tests::{
    DEADLINE, Daemon, Finished, Fixtures, Payload, Target, TestCluster, eventually, microctl, microctl_command,
    untrusted,
};
use microcluster_client::{Client, CredentialKind, Invitation, Name, Secret, ServerTrust, UserRequest, client_config};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// Between the idle timeouts of an anonymous connection (10 s) and an authenticated one (60 s).
const CLOSE_DEADLINE: Duration = Duration::from_secs(40);

fn name(text: &str) -> Name {
    text.parse().unwrap()
}

async fn token(daemon: &Daemon, request: UserRequest) -> Secret {
    daemon.client().add_user(&request).await.unwrap()
}

#[tokio::test]
async fn an_invitation_is_accepted_by_one_certificate() {
    let cluster = TestCluster::start(1).await;
    let daemon = &cluster.members[0];
    let invitation = token(daemon, UserRequest::invitation(name("alice"))).await;
    let invitation: Invitation = invitation.expose().parse().unwrap();
    assert_eq!((invitation.user.as_str(), &invitation.addresses[..]), ("alice", &[daemon.address()][..]));
    let trust = ServerTrust::Pinned(invitation.fingerprint);
    let client = |identity| Client::any_as(&invitation.addresses, identity, &trust).unwrap();
    let (alice, mallory) = (untrusted("alice"), untrusted("alice"));
    let rejected = client(&mallory).accept_invitation(&"0".repeat(64).into()).await.unwrap_err();
    assert_eq!(rejected.code(), Some(403), "{rejected}");
    let accepted = client(&alice).accept_invitation(&invitation.secret).await.unwrap();
    let again = client(&alice).accept_invitation(&invitation.secret).await.unwrap();
    assert_eq!(accepted, again, "the first answer may have been lost");
    let used = client(&mallory).accept_invitation(&invitation.secret).await.unwrap_err();
    assert_eq!(used.to_string(), rejected.to_string(), "the text does not tell whether the invitation existed");
    let member = client(&daemon.identity()).accept_invitation(&invitation.secret).await.unwrap_err();
    assert_eq!(member.code(), Some(409), "{member}");
    let anonymous = Client::any(&invitation.addresses, &trust).unwrap();
    let anonymous = anonymous.accept_invitation(&invitation.secret).await.unwrap_err();
    assert!(anonymous.code() == Some(400) && anonymous.to_string().contains("certificate"), "{anonymous}");
}

#[tokio::test]
async fn a_revoked_token_makes_its_connections_anonymous_on_all_members() {
    let cluster = TestCluster::start(3).await;
    cluster.settled(&["c1", "c2", "c3"]).await;
    let (first, viewer) = (&cluster.members[0], [name("viewers")]);
    let request = || UserRequest::token(name("ci")).groups(viewer.clone());
    let (revoked, kept) = (token(first, request()).await, token(first, request()).await);
    let mut connections = Vec::new();
    for member in &cluster.members {
        connections.push((signed_in(member, &revoked).await, signed_in(member, &kept).await));
    }
    let users = cluster.members[1].client().users().await.unwrap();
    let credential = users[0].credentials.iter().find(|credential| credential.fingerprint == fingerprint(&revoked));
    cluster.members[1].client().revoke_credential(&name("ci"), credential.unwrap()).await.unwrap();
    for (member, (mut revoked_stream, mut kept_stream)) in cluster.members.iter().zip(connections) {
        let mut rest = Vec::new();
        let ended = tokio::time::timeout(CLOSE_DEADLINE, revoked_stream.read_to_end(&mut rest)).await;
        assert!(ended.is_ok() && rest.is_empty(), "{}: {rest:?}", member.name());
        assert!(ask(&mut kept_stream, &kept).await.starts_with("HTTP/1.1 200"), "{}", member.name());
        let response = Client::any([member.address()], &member.trust()).unwrap().bearer(revoked.clone());
        assert_eq!(response.cluster_settings().await.unwrap_err().code(), Some(401));
    }
}

#[tokio::test]
async fn a_user_with_a_certificate_runs_sql_within_the_permissions_of_a_group() {
    let mut daemon = Daemon::new("c1");
    daemon.arguments(["--apiserver", &cluster_tests::address_free().to_string()]);
    let (cluster, home) = (TestCluster::of(vec![daemon]).await, tempfile::tempdir().unwrap());
    let daemon = cluster.any();
    let run = async |arguments: &[&str]| {
        cluster_tests::finished(microctl_command().env("XDG_CONFIG_HOME", home.path()).args(arguments)).await
    };
    let sql = async |text: &str| run(&["--remote", "prod", "sql", "-f", "csv", text]).await;
    microctl(daemon, &["users", "sql", "grant", "shop", "--schema", "*"]).await.done();
    assert_eq!(microctl(daemon, &["users", "sql", "list", "-f", "csv"]).await.done(), "shop,,,*\n");
    let invitation = microctl(daemon, &["users", "add", "alice", "-g", "shop"]).await.done();
    run(&["remote", "add", "prod", invitation.trim()]).await.done();
    sql("CREATE TABLE orders (item); INSERT INTO orders VALUES ('tea')").await.done();
    assert_eq!(sql("SELECT * FROM orders").await.done(), "tea\n");
    let dump = sql(".dump").await.done();
    assert!(dump.contains("'tea'") && !dump.contains("apiserver_"), "{dump}");
    for table in ["apiserver_objects", "apiserver_changes", "apiserver_keys", "core_certificates"] {
        let error = sql(&format!("SELECT * FROM {table}")).await.failed();
        assert!(error.contains(&format!("permission denied for {table}")), "{error}");
    }
    assert!(dump.starts_with("PRAGMA"), "{dump}");
    microctl(daemon, &["users", "sql", "revoke", "shop"]).await.done();
    microctl(daemon, &["users", "sql", "grant", "shop", "--read", "other"]).await.done();
    assert_eq!(sql(".dump").await.stderr, "Warning: this dump lacks what the user may not read: \"orders\"\n");
    microctl(daemon, &["users", "sql", "revoke", "shop"]).await.done();
    assert!(sql("SELECT 1").await.failed().contains("users sql grant"));

    let typo = microctl(daemon, &["users", "token", "bob", "-g", "admin"]).await;
    assert!(typo.code == Some(0) && typo.stderr.contains("did you mean admins?"), "{}", typo.stderr);
}

#[tokio::test]
async fn a_user_changes_its_groups_and_keeps_its_credentials() {
    let cluster = TestCluster::start(2).await;
    let (first, second) = (&cluster.members[0], &cluster.members[1]);
    let token = token(first, UserRequest::token(name("ci")).groups([name("viewers")])).await;
    let user = Client::any([second.address()], &second.trust()).unwrap().bearer(token);
    let status = async |expected: Option<u16>| {
        eventually("the member has the new groups", async || {
            let code = user.users().await.err().and_then(|error| error.code());
            if code == expected { Ok(()) } else { Err(format!("{code:?}")) }
        })
        .await;
    };
    assert_eq!(user.set_user_groups(&name("ci"), &[name("admins")]).await.unwrap_err().code(), Some(403));
    microctl(first, &["users", "set-groups", "ci", "viewers,admins", "admins"]).await.done();
    status(None).await;
    assert_eq!(user.who_am_i().await.unwrap().groups, ["admins", "viewers"]);

    assert_eq!(microctl(first, &["users", "set-groups", "ci"]).await.code, Some(2), "that must be explicit");
    microctl(first, &["users", "set-groups", "ci", "--none"]).await.done();
    status(Some(403)).await;
    assert!(user.who_am_i().await.unwrap().groups.is_empty());

    let too_many: Vec<_> = (0..33).map(|number| name(&format!("g{number}"))).collect();
    assert_eq!(first.client().set_user_groups(&name("ci"), &too_many).await.unwrap_err().code(), Some(400));
    assert!(microctl(first, &["users", "set-groups", "nobody", "admins"]).await.failed().contains("no user nobody"));
}

#[tokio::test]
async fn an_expired_token_makes_its_connection_anonymous() {
    let cluster = TestCluster::start(1).await;
    let daemon = &cluster.members[0];
    let request = UserRequest::token(name("ci")).groups([name("viewers")]).expire_after(Duration::from_secs(2));
    let mut stream = signed_in(daemon, &token(daemon, request).await).await;
    let mut rest = Vec::new();
    let ended = tokio::time::timeout(CLOSE_DEADLINE, stream.read_to_end(&mut rest)).await;
    assert!(ended.is_ok() && rest.is_empty(), "{rest:?}");
    assert_eq!(daemon.client().users().await.unwrap()[0].credentials, []);
}

#[tokio::test]
async fn a_browser_turns_a_token_into_a_cookie() {
    let cluster = TestCluster::start(1).await;
    let daemon = &cluster.members[0];
    let token = token(daemon, UserRequest::token(name("alice")).groups([name("viewers")])).await;
    let target = Target::tls(daemon.address(), None, &daemon.trust());
    let bearer = format!("Bearer {}", token.expose());
    let begun =
        target.send_with("POST /core/1.0/users/session", Payload::none(), &[("authorization", bearer.as_str())]).await;
    assert_eq!(begun.metadata()["name"], "alice");
    let cookie = begun.headers["set-cookie"].to_str().unwrap();
    for attribute in ["Max-Age=3600", "HttpOnly", "Secure", "SameSite=Strict", "Path=/"] {
        assert!(cookie.contains(attribute), "{cookie}");
    }
    let cookie = cookie.split(';').next().unwrap().to_owned();
    let ask = async |request: &str, origin: &str| {
        target.send_with(request, Payload::none(), &[("cookie", cookie.as_str()), ("origin", origin)]).await.status
    };
    assert_eq!(ask("GET /core/1.0/settings", "https://localhost").await, 200);
    let headers = [("cookie", cookie.as_str()), ("origin", "https://localhost")];
    let private = target.send_with("GET /core/1.0/settings", Payload::none(), &headers).await;
    assert_eq!(private.headers["cache-control"], "no-store");
    assert_eq!(ask("GET /core/1.0/settings", "https://localhost:8080").await, 401, "the page of another server");
    assert_eq!(ask("POST /core/1.0/users/session", "https://localhost").await, 400, "a cookie does not prolong itself");
    let kinds = async || {
        let users = daemon.client().users().await.unwrap();
        users[0].credentials.iter().map(|credential| credential.kind).collect::<Vec<_>>()
    };
    assert_eq!(kinds().await, [CredentialKind::Token, CredentialKind::Session]);
    assert_eq!(ask("DELETE /core/1.0/users/session", "https://localhost").await, 200);
    assert_eq!(ask("GET /core/1.0/settings", "https://localhost").await, 401);
    assert_eq!(kinds().await, [CredentialKind::Token]);
}

#[tokio::test]
async fn a_remote_chooses_its_member_or_is_told_which_one_it_got() {
    let (cluster, home) = (TestCluster::start(2).await, tempfile::tempdir().unwrap());
    let (first, second) = (&cluster.members[0], &cluster.members[1]);
    let add = ["users", "add", "alice", "--group", "admins", "--address", &first.address().to_string()];
    run(home.path(), &["remote", "add", "prod", microctl(first, &add).await.done().trim()]).await.done();
    let remote = async |line: &str| {
        run(home.path(), &["--remote", "prod"].into_iter().chain(line.split(' ')).collect::<Vec<_>>()).await
    };
    let file = home.path().join("backup").display().to_string();
    first.sql("CREATE TABLE t (a)").await;
    let backup = format!("backup --local {file}");
    for line in
        ["log", "status", "waitready", "servers list", "sql --local VALUES(1)", "cluster upgrade --wait 50s", &backup]
    {
        let (any, chosen) = (remote(line).await, remote(&format!("{line} --target c2")).await);
        assert!(any.code == Some(0) && any.stderr.contains("On the member c1;"), "{line}: {any:?}");
        assert!(chosen.code == Some(0) && !chosen.stderr.contains("On the member"), "{line}: {chosen:?}");
        assert!(remote(&format!("{line} --target c9")).await.failed().contains("no member named c9"), "{line}");
    }

    remote("--target c2 log error").await.done();
    assert_eq!(second.client().log_levels().await.unwrap().levels, "error");
    assert_ne!(first.client().log_levels().await.unwrap().levels, "error");

    first.sql("INSERT INTO t VALUES (1)").await;
    let restored = remote(&format!("restore {file} --target c2")).await;
    assert!(restored.stderr.contains("made by c2"), "{restored:?}");
    assert_eq!(first.sql("SELECT count(*) FROM t").await, [[0]]);
    let misdirected = remote("restore --undo").await;
    assert!(misdirected.code == Some(1) && misdirected.stderr.contains("--target c2"), "{misdirected:?}");
    remote("restore --undo --target c2").await.done();
    assert_eq!(first.sql("SELECT count(*) FROM t").await, [[1]]);

    let before = [first.read("server.crt"), second.read("server.crt")];
    remote("certificates renew server --target c2").await.done();
    assert!(first.read("server.crt") == before[0] && second.read("server.crt") != before[1]);
    assert_eq!(remote("certificates renew cluster --target c2").await.code, Some(2));
}

#[tokio::test]
async fn microctl_controls_a_remote_cluster() {
    let mut cluster = TestCluster::start(3).await;
    cluster.settled(&["c1", "c2", "c3"]).await;
    let home = tempfile::tempdir().unwrap();
    let remote = async |arguments: &[&str]| run(home.path(), arguments).await;
    let invitation = microctl(&cluster.members[0], &["users", "add", "alice", "--group", "admins"]).await.done();
    remote(&["remote", "add", "prod", invitation.trim()]).await.done();
    let listed = remote(&["remote", "list", "-f", "csv"]).await.done();
    assert!(
        listed.starts_with("prod,alice,") && listed.contains(&cluster.members[2].address().to_string()),
        "{listed}"
    );
    assert_eq!(remote(&["--remote", "prod", "cluster", "list", "-f", "csv"]).await.done().lines().count(), 3);
    // The first address does not respond any more.
    cluster.members[0].kill();
    remote(&["--remote", "prod", "sql", "CREATE TABLE t (x)"]).await.done();
    remote(&["--remote", "prod", "tokens", "add", "c4"]).await.done();
    let token = remote(&["--remote", "prod", "users", "token", "ci", "-e", "1h"]).await.done();
    assert!(token.starts_with("mcu_"), "{token}");
    let rejected = remote(&["--remote", "prod", "shutdown"]).await;
    assert!(rejected.code == Some(2) && rejected.stderr.contains("does not work with --remote"), "{rejected:?}");
    // The user may remove itself, and gets a response.
    remote(&["--remote", "prod", "users", "remove", "alice"]).await.done();
    let message = remote(&["--remote", "prod", "cluster", "list"]).await.failed();
    assert!(message.contains("no member or user"), "{message}");
    remote(&["remote", "remove", "prod"]).await.done();
    assert_eq!(remote(&["remote", "list", "-f", "csv"]).await.done(), "");
}

#[tokio::test]
async fn a_remote_cluster_can_renew_its_certificate() {
    let cluster = TestCluster::start(2).await;
    cluster.settled(&["c1", "c2"]).await;
    let home = tempfile::tempdir().unwrap();
    let remote = async |arguments: &[&str]| run(home.path(), arguments).await;
    // In no group: also such users need the certificate.
    let invitation = microctl(&cluster.members[0], &["users", "add", "alice"]).await.done();
    remote(&["remote", "add", "prod", invitation.trim()]).await.done();
    let renew = async |index: usize| cluster.members[index].client().renew_member_certificate().await.unwrap();
    let (renewed, _) = tokio::join!(renew(0), renew(1));
    assert!(remote(&["--remote", "prod", "cluster", "list"]).await.failed().contains("alice"));
    let stored = std::fs::read_to_string(home.path().join("microcluster/remotes/prod/remote.json")).unwrap();
    assert!(stored.contains(&renewed.fingerprint.to_string()), "each command learns the members' certificates");
    // The remote misses these.
    tokio::join!(renew(0), renew(1));
    microctl(&cluster.members[1], &["certificates", "renew", "cluster"]).await.done();
    let rejected = remote(&["--remote", "prod", "cluster", "list"]).await.failed();
    assert!(rejected.contains("microctl remote renew"), "{rejected}");
    remote(&["remote", "renew", "prod"]).await.done();
    let responded = remote(&["--remote", "prod", "cluster", "list"]).await.failed();
    assert!(responded.contains("alice"), "the cluster knows her: {responded}");
}

#[tokio::test]
async fn the_owner_of_a_new_cluster_is_its_first_admin() {
    let (daemon, home) = (Daemon::start("c1").await, tempfile::tempdir().unwrap());
    let owner = untrusted("owner");
    let [certificate, key] = ["owner.pem", "owner.key"].map(|file| home.path().join(file).display().to_string());
    std::fs::write(&certificate, &owner.cert_pem).unwrap();
    std::fs::write(&key, owner.key_pem.expose()).unwrap();
    let address = daemon.address().to_string();
    microctl(&daemon, &["init", "c1", &address, "--bootstrap", "--owner", &certificate]).await.done();
    let add = ["remote", "add", "prod", &address, "--owner", &certificate, "--key", &key];
    let asked = run(home.path(), &add).await;
    let fingerprint = microcluster_client::Fingerprint::of_pem(&daemon.read("cluster.crt")).unwrap().to_string();
    assert!(asked.code == Some(2) && asked.stderr.contains(&fingerprint), "{asked:?}");
    run(home.path(), &[&add[..], &["--fingerprint", &fingerprint]].concat()).await.done();
    run(home.path(), &["--remote", "prod", "users", "add", "bob"]).await.done();
}

#[tokio::test]
async fn kubeconfig_replaces_its_oldest_token_and_a_removal_says_what_it_did() {
    let mut daemon = Daemon::new("c1");
    daemon.arguments(["--apiserver", &cluster_tests::address_free().to_string()]);
    let cluster = TestCluster::of(vec![daemon]).await;
    let (daemon, kubectl) = (&cluster.members[0], || UserRequest::token(name("kubectl")));
    let other = token(daemon, kubectl().expire_after(Duration::from_hours(1))).await;
    let oldest = token(daemon, kubectl()).await;
    for _ in 2..32 {
        token(daemon, kubectl()).await;
    }
    let printed = microctl(daemon, &["kubeconfig"]).await;
    assert!(printed.stderr.contains(&fingerprint(&oldest).to_string()[..12]), "{}", printed.stderr);
    assert!(printed.done().contains("mcu_"));
    let credentials = daemon.client().users().await.unwrap().remove(0).credentials;
    let is_valid = |token| credentials.iter().any(|credential| credential.fingerprint == fingerprint(token));
    assert_eq!((credentials.len(), is_valid(&other), is_valid(&oldest)), (32, true, false));
    assert!(microctl(daemon, &["kubeconfig", "--user", "kubectl"]).await.done().contains("mcu_"));
    let misspelt = microctl(daemon, &["kubeconfig", "--user", "kubctl"]).await.failed();
    assert!(misspelt.contains("there is no user kubctl"), "{misspelt}");
    assert_eq!(daemon.client().users().await.unwrap().len(), 1);
    let removed = microctl(daemon, &["users", "remove", "kubectl"]).await;
    assert!(removed.stderr.contains("removed the user kubectl"), "{}", removed.stderr);
}

/// Runs `microctl` on a machine without a daemon.
async fn run(home: &Path, arguments: &[&str]) -> Finished {
    let output = microctl_command().env("XDG_CONFIG_HOME", home).args(arguments).output();
    let output = tokio::time::timeout(DEADLINE, output).await.expect("microctl ends").unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    Finished { code: output.status.code(), stdout: text(output.stdout), stderr: text(output.stderr) }
}

fn fingerprint(token: &Secret) -> microcluster_client::Fingerprint {
    microcluster_client::Fingerprint::of_der(token.expose().strip_prefix("mcu_").unwrap().as_bytes())
}

/// An open connection on which a user was let in.
async fn signed_in(daemon: &Daemon, token: &Secret) -> TlsStream<TcpStream> {
    let config = client_config(None, &daemon.trust()).unwrap();
    let tcp = TcpStream::connect(daemon.address().socket_addr()).await.unwrap();
    let name = ServerName::from(daemon.address().ip());
    let mut stream = TlsConnector::from(Arc::new(config)).connect(name, tcp).await.unwrap();
    let response = ask(&mut stream, token).await;
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    stream
}

async fn ask(stream: &mut TlsStream<TcpStream>, token: &Secret) -> String {
    let request =
        format!("GET /core/1.0/settings HTTP/1.1\r\nhost: x\r\nauthorization: Bearer {}\r\n\r\n", token.expose());
    stream.write_all(request.as_bytes()).await.unwrap();
    let (mut response, mut bytes) = (String::new(), [0; 4096]);
    while !response.ends_with("}}") {
        let count = tokio::time::timeout(DEADLINE, stream.read(&mut bytes)).await.unwrap().unwrap();
        assert_ne!(count, 0, "the connection ended after {response}");
        response.push_str(std::str::from_utf8(&bytes[..count]).unwrap());
    }
    response
}
