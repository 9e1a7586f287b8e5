//! `microctl console` without a browser: its link, its access checks and the data behind the page.

use std::path::Path;
use std::process::Stdio;

use cluster_tests::{
    DEADLINE, Daemon, TestCluster, address_free, eventually, finished, microctl, microctl_command, reserved_port,
};
use microcluster_client::TicketRequest;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::process::Child;

/// A running console, and a browser that has opened its link.
struct Console {
    /// Ends the console when it is dropped.
    process: Child,
    host: String,
    link: String,
    folder: String,
    cookie: String,
}

/// The names and values of headers.
type Headers<'a> = &'a [(&'a str, &'a str)];

struct Answer {
    code: u16,
    head: String,
    body: String,
}

impl Console {
    async fn open(daemon: &Daemon) -> Console {
        Console::at(&daemon.dir()).await
    }

    async fn at(state_dir: &Path) -> Console {
        let mut command = microctl_command();
        command.arg("--state-dir").arg(state_dir).args(["console", "--no-open"]).stdout(Stdio::piped());
        let mut process = command.spawn().unwrap();
        let mut link = String::new();
        let mut stdout = BufReader::new(process.stdout.take().unwrap());
        tokio::time::timeout(DEADLINE, stdout.read_line(&mut link)).await.expect("a link").unwrap();
        let (host, link) = link.trim().strip_prefix("http://").unwrap().split_once('/').unwrap();
        let (host, link) = (host.to_owned(), format!("/{link}"));
        let opened = send(&host, "GET", &link, &[], "").await;
        assert_eq!(opened.code, 200, "{}", opened.body);
        let cookie = opened.header("set-cookie").unwrap();
        assert!(cookie.contains("HttpOnly") && cookie.contains("SameSite=Strict"), "{cookie}");
        let (value, rest) = cookie.split_once(';').unwrap();
        let folder = rest.split_once("Path=").unwrap().1.split_once('/').unwrap().1.split_once('/').unwrap().0;
        assert!(opened.body.contains(folder), "{}", opened.body);
        Console { process, folder: format!("/{folder}"), cookie: value.to_owned(), host, link }
    }

    /// A request as the page sends it.
    async fn ask(&self, method: &str, path: &str, body: &Value) -> Answer {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let origin = format!("http://{}", self.host);
        let headers = [("cookie", &*self.cookie), ("origin", &origin), ("content-type", "application/json")];
        send(&self.host, method, &format!("{}/data/{path}", self.folder), &headers, &body).await
    }

    /// Waits for news with this property.
    async fn shows(&self, what: &str, is_shown: impl Fn(&Value) -> bool) {
        eventually(what, async || {
            let news = self.done("GET", "live", Value::Null).await;
            if is_shown(&news) { Ok(()) } else { Err(news) }
        })
        .await;
    }

    async fn done(&self, method: &str, path: &str, body: Value) -> Value {
        let response = self.ask(method, path, &body).await;
        assert_eq!(response.code, 200, "{method} {path}: {}", response.body);
        serde_json::from_str(&response.body).unwrap()
    }
}

impl Answer {
    fn header(&self, name: &str) -> Option<&str> {
        self.head
            .lines()
            .find_map(|line| line.split_once(": ").filter(|(key, _)| key.eq_ignore_ascii_case(name)))
            .map(|(_, value)| value)
    }
}

async fn send(host: &str, method: &str, path: &str, headers: Headers<'_>, body: &str) -> Answer {
    let mut request = format!("{method} {path} HTTP/1.1\r\nconnection: close\r\ncontent-length: {}\r\n", body.len());
    if !headers.iter().any(|(name, _)| *name == "host") {
        request += &format!("host: {host}\r\n");
    }
    for (name, value) in headers {
        request += &format!("{name}: {value}\r\n");
    }
    let mut stream = TcpStream::connect(host).await.unwrap();
    stream.write_all(format!("{request}\r\n{body}").as_bytes()).await.unwrap();
    let mut response = String::new();
    tokio::time::timeout(DEADLINE, stream.read_to_string(&mut response)).await.expect("an answer").unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    let code = head.split(' ').nth(1).unwrap().parse().unwrap();
    Answer { code, head: head.to_owned(), body: body.to_owned() }
}

#[tokio::test]
async fn only_the_browser_with_the_link_gets_in() {
    let cluster = TestCluster::start(1).await;
    let console = Console::open(cluster.any()).await;
    let (host, cookie) = (&*console.host, ("cookie", &*console.cookie));
    let page = format!("{}/", console.folder);
    let tables = format!("{}/data/tables", console.folder);

    let shown = send(host, "GET", &page, &[cookie], "").await;
    assert_eq!((shown.code, shown.header("content-type")), (200, Some("text/html; charset=utf-8")));
    assert!(shown.header("content-security-policy").unwrap().starts_with("default-src 'none'"), "{}", shown.head);
    // Every file that the page names is there.
    let names = shown.body.split('"').filter(|text| [".js", ".css", ".svg"].iter().any(|end| text.ends_with(end)));
    for name in names {
        assert_eq!(send(host, "GET", &format!("{page}{name}"), &[cookie], "").await.code, 200, "{name}");
    }

    let own = format!("http://{host}");
    let rejected: [(&str, &str, Headers<'_>); 8] = [
        ("the link again", &console.link, &[]),
        ("no cookie", &page, &[]),
        ("a wrong cookie", &page, &[("cookie", "console=0")]),
        ("another path", "/", &[cookie]),
        ("a name that leads here", &page, &[cookie, ("host", "example.com")]),
        ("another site", &tables, &[cookie, ("origin", "http://example.com")]),
        ("another port", &tables, &[cookie, ("sec-fetch-site", "same-site")]),
        ("a hidden origin", &tables, &[cookie, ("origin", "null")]),
    ];
    for (what, path, headers) in rejected {
        let response = send(host, "GET", path, headers, "").await;
        assert_eq!(response.code, 403, "{what}");
        assert!(response.body.contains("microctl console"), "{what}: {}", response.body);
    }
    let query = format!("{}/data/query", console.folder);
    let (json, text) = (("content-type", "application/json"), r#"{"text":"SELECT 1"}"#);
    assert_eq!(send(host, "POST", &query, &[cookie, json], text).await.code, 403, "a change without an origin");
    assert_eq!(send(host, "POST", &query, &[cookie, json, ("origin", &own)], text).await.code, 200);

    let rejected = microctl(cluster.any(), &["console", "--listen", "0.0.0.0:0"]).await;
    assert_eq!(rejected.code, Some(2), "{rejected:?}");
    assert!(rejected.stderr.contains("loopback"), "{rejected:?}");
}

#[tokio::test]
async fn the_page_sees_the_cluster_and_changes_it() {
    let cluster = TestCluster::start(2).await;
    let console = Console::open(cluster.any()).await;
    let news = eventually("the console has seen the cluster twice", async || {
        let news = console.done("GET", "live?moment=0&event=0", Value::Null).await;
        let rates = news["moments"].as_array().unwrap().iter().any(|moment| moment["members"]["c2"]["lag"].is_number());
        if rates && news["events"].is_array() { Ok(news) } else { Err(news) }
    })
    .await;
    let members = news["cluster"]["members"].as_array().unwrap();
    assert_eq!(members.iter().map(|member| &member["name"]).collect::<Vec<_>>(), ["c1", "c2"]);
    assert_eq!(members.iter().filter(|member| member["leads"] == true).count(), 1, "{news}");
    let last = news["events"].as_array().unwrap().last().unwrap()["number"].as_i64().unwrap();

    // What may write asks first, and has not run then.
    let create = "CREATE TABLE t (a INTEGER); INSERT INTO t VALUES (9007199254740993)";
    let asked = console.done("POST", "query", json!({"text": create})).await;
    assert_eq!(asked, json!({"asks": {"statements": 2}}));
    assert_eq!(console.done("GET", "tables", Value::Null).await["product"], json!([]));
    console.done("POST", "query", json!({"text": create, "may_write": true})).await;
    assert_eq!(console.done("GET", "tables", Value::Null).await["product"], json!(["t"]));
    let found = console.done("POST", "query", json!({"text": "SELECT a FROM t"})).await;
    assert_eq!(found["done"]["results"][0]["rows"], json!([["9007199254740993"]]));
    let failed = console.ask("POST", "query", &json!({"text": "SELECT b FROM t"})).await;
    assert!(failed.code == 400 && failed.body.contains("no such column: b"), "{}", failed.body);

    let token = console.done("POST", "users", json!({"name": "ci", "groups": "viewers", "token": true})).await;
    assert!(token["secret"].as_str().unwrap().len() > 20);
    let users = console.done("GET", "users", Value::Null).await;
    assert_eq!((&users[0]["name"], &users[0]["groups"]), (&json!("ci"), &json!(["viewers"])));
    let fingerprint = users[0]["credentials"][0]["fingerprint"].as_str().unwrap();
    console.done("DELETE", &format!("users/ci/{fingerprint}"), Value::Null).await;
    assert_eq!(console.done("GET", "users", Value::Null).await[0]["credentials"], json!([]));
    console.done("DELETE", "users/ci", Value::Null).await;
    assert_eq!(console.done("GET", "objects", Value::Null).await, json!([]), "there is no API server");

    let join = console.done("POST", "tokens", json!({"name": "c3"})).await;
    assert!(join["command"].as_str().unwrap().contains(" init c3 "), "{join}");
    let again = console.done("POST", "tokens", json!({"name": "c3"})).await;
    assert_eq!(again, json!({"command": join["command"], "expires_at": join["expires_at"], "is_new": false}));
    console.done("DELETE", "members/c2?force=false", Value::Null).await;
    eventually("the page has the event of the removal, and no older one", async || {
        let news = console.done("GET", &format!("live?event={last}"), Value::Null).await;
        let events = news["events"].as_array().unwrap();
        assert!(events.iter().all(|event| event["number"].as_i64() > Some(last)), "{news}");
        if events.iter().any(|event| event["text"] == "c2 was removed") { Ok(()) } else { Err(news) }
    })
    .await;
}

#[tokio::test]
async fn the_console_continues_through_other_members() {
    let mut cluster = TestCluster::start(3).await;
    microctl(&cluster.members[0], &["cluster", "settings", "--name", "production"]).await.done();
    // As for a user in the group of the socket, who cannot read the member's key.
    let socket_only = tempfile::tempdir().unwrap();
    let socket = cluster.members[0].dir().join("control.socket");
    std::os::unix::fs::symlink(socket, socket_only.path().join("control.socket")).unwrap();
    let mut consoles = [Console::open(&cluster.members[0]).await, Console::at(socket_only.path()).await];
    for console in &consoles {
        console.shows("the name of the cluster", |news| news["cluster"]["name"] == "production").await;
    }
    // The console has its token once it lists the users, to remove those of killed consoles.
    eventually("one console has made a user", async || {
        let metrics = cluster.members[0].client().metrics().await.unwrap();
        let is_listing = |line: &str| line.contains("route=\"/core/1.0/users\"") && line.contains("GET");
        if metrics.lines().any(is_listing) { Ok(()) } else { Err(metrics) }
    })
    .await;
    assert_eq!(cluster.members[0].client().users().await.unwrap().len(), 1);

    cluster.members[0].kill();
    for console in &consoles {
        let is_dead =
            |news: &Value| news["cluster"]["members"][0]["status"] == "UNREACHABLE" && news["error"].is_null();
        console.shows("c1 is dead", is_dead).await;
        let has_event = |news: &Value| news["events"].to_string().contains("c1 is unresponsive");
        console.shows("the event of its death", has_event).await;
        eventually("a write from the page", async || {
            let write = json!({"text": "CREATE TABLE IF NOT EXISTS t (a)", "may_write": true});
            let response = console.ask("POST", "query", &write).await;
            if response.code == 200 { Ok(()) } else { Err(response.body) }
        })
        .await;
    }
    let [with_key, with_token] = &mut consoles;
    let id = Pid::from_raw(with_token.process.id().unwrap().cast_signed()).unwrap();
    kill_process(id, Signal::TERM).unwrap();
    assert!(with_token.process.wait().await.unwrap().success());
    assert_eq!(cluster.any().client().users().await.unwrap(), [], "the console has removed its user");
    let status = microctl(cluster.any(), &["status"]).await.done();
    assert!(status.contains("of the cluster production;"), "{status}");

    cluster.members[1].kill();
    cluster.members[2].kill();
    with_key.shows("no member answers", |news| news["error"].is_string()).await;
}

#[tokio::test]
async fn during_an_upgrade_all_members_are_online_and_one_that_serves_is_asked() {
    let mut cluster = TestCluster::of(["c1", "c2", "c3"].map(Daemon::steppable).into()).await;
    let upgraded = &mut cluster.members[0];
    assert!(upgraded.stop().await.success());
    upgraded.arguments(["--sqlite-version", "9001000"]);
    upgraded.spawn();
    microctl(upgraded, &["cluster", "upgrade", "--wait", "50s"]).await.done();

    let console = Console::open(upgraded).await;
    let continues = |news: &Value| {
        let members = news["cluster"]["members"].as_array().map_or(&[][..], Vec::as_slice);
        let online = members.iter().filter(|member| member["is_online"] == true && member["status"] != "ONLINE");
        online.count() == 3 && news["cluster"]["contact"] != "c1"
    };
    console.shows("three members in an upgrade, through another member", continues).await;
    console.done("POST", "query", json!({"text": "SELECT 1"})).await;
}

#[tokio::test]
async fn a_viewer_is_offered_only_what_it_may_do_and_an_admin_approves_a_machine() {
    let (mut daemon, files) = (Daemon::new("c1"), tempfile::tempdir().unwrap());
    daemon.arguments(["--apiserver", &address_free().to_string()]);
    let cluster = TestCluster::of(vec![daemon]).await;
    let invitation = microctl(cluster.any(), &["users", "add", "vera", "-g", "viewers"]).await.done();
    let mut add = microctl_command();
    finished(add.env("XDG_CONFIG_HOME", files.path()).args(["remote", "add", "db", invitation.trim()])).await.done();
    let viewer = Console::at(&files.path().join("microcluster/remotes/db")).await;
    let admin = Console::open(cluster.any()).await;

    for (console, user, may) in [(&viewer, json!("vera"), false), (&admin, Value::Null, true)] {
        let session = console.done("GET", "session", Value::Null).await;
        assert_eq!(session["user"], user);
        assert!(session["may"].as_object().unwrap().values().all(|value| *value == may), "{session}");
    }

    // The viewer's objects come from the API server, and the admin's from the database.
    let kinds = viewer.done("GET", "objects", Value::Null).await;
    assert!(kinds.as_array().unwrap().iter().any(|kind| kind["resource"] == "namespaces"), "{kinds}");
    let listed = viewer.done("GET", "objects/namespaces", Value::Null).await;
    assert_eq!(listed, admin.done("GET", "objects/namespaces", Value::Null).await);
    for console in [&viewer, &admin] {
        let object = console.done("GET", "objects/namespaces/default", Value::Null).await;
        assert!(object.as_str().unwrap().contains("kind: Namespace"), "{object}");
    }
    let secrets = viewer.ask("GET", "objects/secrets", &Value::Null).await;
    assert!(secrets.code != 200 && secrets.body.contains("forbidden"), "{}", secrets.body);

    let ticket = cluster.any().client().add_ticket(&TicketRequest::new("image".parse().unwrap())).await.unwrap();
    let (mut machine, file) = (Daemon::new("machine"), files.path().join("ticket"));
    std::fs::write(&file, ticket.expose()).unwrap();
    let (port, api) = (reserved_port().to_string(), address_free().to_string());
    machine.arguments(["--register", file.to_str().unwrap(), "--register-port", &port, "--apiserver", &api]);
    machine.spawn();
    viewer.shows("the machine waits", |news| news["cluster"]["machines"][0]["state"] == "waiting").await;
    let path = format!("machines/{}", cluster.any().client().registrations().await.unwrap()[0].fingerprint);
    assert_eq!(viewer.ask("POST", &path, &json!({"name": "c2"})).await.code, 403);
    admin.done("POST", &path, json!({"name": "c2"})).await;
    let is_pinged = |news: &Value| news["cluster"]["members"][0]["links"]["c2"]["time"].is_string();
    viewer.shows("the new member is pinged", is_pinged).await;
}
