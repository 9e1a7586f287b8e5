//! An application's change feeds: over HTTP, in-process and across upgrades.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::Method;
use http_body_util::BodyExt;
use microcluster::testing::{Cluster, eventually};
use microcluster::{Builder, Daemon, Endpoint, Feed, Resources, SchemaUpdate, Server, feed};
use microcluster_client::{Change, ChangeKind, Client, Identity, ServerTrust, SqlRequest};

const HOSTS: &str = "CREATE TABLE hosts (name TEXT PRIMARY KEY, zone TEXT NOT NULL) STRICT";

fn product(builder: Builder) -> Builder {
    let watch = Resources::at("1.0").endpoint(Endpoint::new("watch").get(feed("inventory").proxy_target()));
    builder
        .schema([HOSTS])
        .feed("inventory", ["hosts"])
        .server("fleet", Server::core_api().serve_unix().resources(watch))
}

async fn add(cluster: &Cluster, member: usize, name: &str) {
    let database = cluster.member(member).state().database().unwrap();
    database.execute("INSERT INTO hosts VALUES (?1, 'east')", (name,)).await.unwrap();
}

/// What a client reads until its text ends so.
async fn read_to(client: &Client, path: &str, end: &str) -> String {
    let (head, mut body) = client.query_raw(Method::GET, path, Bytes::new()).await.unwrap().into_parts();
    assert_eq!((head.status.as_u16(), &head.headers["content-type"]), (200, &"text/event-stream".parse().unwrap()));
    let mut text = String::new();
    while !text.ends_with(end) {
        let frame = tokio::time::timeout(Duration::from_mins(1), body.frame()).await;
        let frame = frame.unwrap_or_else(|_| panic!("{end:?} does not come after {text}")).unwrap().unwrap();
        text.push_str(std::str::from_utf8(&frame.into_data().unwrap()).unwrap());
    }
    text
}

#[tokio::test]
async fn a_feed_is_sent_as_events_from_a_number_on() {
    let cluster = Cluster::start(2, product).await;
    for name in ["h1", "h2"] {
        add(&cluster, 0, name).await;
    }
    let client = cluster.member(1).client();
    let text = read_to(&client, "/1.0/watch?after=1", "\"east\"}}\n\n").await;
    let (before, rest) = text.split_once(r#""at":""#).unwrap();
    assert_eq!(before, "id: 1\n\nid: 2\ndata: {\"number\":2,");
    let (_, rest) = rest.split_once('"').unwrap();
    assert_eq!(
        rest,
        ",\"kind\":\"put\",\"table\":\"hosts\",\"key\":\"h2\",\"row\":{\"name\":\"h2\",\"zone\":\"east\"}}\n\n"
    );

    let resumed = client.header("last-event-id".parse().unwrap(), "0".parse().unwrap());
    let text = read_to(&resumed, "/1.0/watch?after=2&target=n1", "\"east\"}}\n\n").await;
    assert!(text.starts_with("id: 0\n\nid: 1\n"), "the header counts more: {text}");

    let rejected = async |after: &str| {
        let rejected = client.follow::<Change>(&format!("/1.0/watch?after={after}"), None).await.unwrap_err();
        (rejected.code().unwrap(), rejected.to_string())
    };
    let (code, message) = rejected("3").await;
    assert_eq!(code, 410, "{message}");
    assert!(message.contains("no change 3, the newest one is 2"), "{message}");
    assert_eq!(rejected("x").await.0, 400);
    assert_eq!(rejected("-1").await.0, 400);
}

#[tokio::test]
async fn a_client_has_more_followers_than_one_http2_connection() {
    let cluster = Cluster::start(1, product).await;
    let member = cluster.member(0);
    let read = |file: &str| std::fs::read_to_string(member.dir().join(file)).unwrap();
    let trust = ServerTrust::pinned_pem(&read("cluster.crt")).unwrap();
    let identity = Identity::new(read("server.crt"), read("server.key"));
    let client = Client::tls(member.address(), Some(&identity), &trust).unwrap();
    let mut followers = Vec::new();
    for _ in 0..257 {
        followers.push(client.follow::<Change>("/1.0/watch", None).await.unwrap());
    }
    add(&cluster, 0, "h1").await;
    for follower in &mut followers {
        assert_eq!(follower.next().await.unwrap().key.get(), "\"h1\"");
    }
}

#[tokio::test]
async fn a_client_and_a_handler_continue_after_a_restart() {
    let mut cluster = Cluster::start(3, product).await;
    let mut client = cluster.member(2).client().follow::<Change>("/1.0/watch", None).await.unwrap();
    let mut own = cluster.member(1).state().feed("inventory").await.unwrap();
    add(&cluster, 0, "h1").await;
    assert_eq!((client.next().await.unwrap().number, own.next().await.unwrap().number), (1, 1));
    cluster.member_mut(2).stop().await;
    add(&cluster, 0, "h2").await;
    cluster.member_mut(2).start().await;
    add(&cluster, 0, "h3").await;
    for name in ["\"h2\"", "\"h3\""] {
        assert_eq!((client.next().await.unwrap().key.get(), own.next().await.unwrap().key.get()), (name, name));
    }
    let after = own.number();
    cluster.member(1).state().database().unwrap().execute("DELETE FROM hosts WHERE name = 'h1'", ()).await.unwrap();
    let deleted = cluster.member(0).state().feed_after("inventory", after).await.unwrap().next().await.unwrap();
    assert_eq!((deleted.number, deleted.kind, deleted.row.is_none()), (4, ChangeKind::Delete, true));
}

#[tokio::test]
async fn a_change_that_a_feed_cannot_follow_is_rejected_and_has_a_way_back() {
    const INDEX: &str = "CREATE UNIQUE INDEX lower_names ON hosts (lower(name))";
    let mut cluster = Cluster::start(1, product).await;
    add(&cluster, 0, "h1").await;
    let client = cluster.member(0).client();
    for sql in [INDEX, "DROP TABLE hosts", "ALTER TABLE hosts RENAME TO machines"] {
        let rejected = client.sql(&SqlRequest::new(sql)).await.unwrap_err();
        assert!(rejected.to_string().contains("the feed inventory cannot follow the table hosts"), "{sql}: {rejected}");
    }
    client.sql(&SqlRequest::new(format!("DROP TABLE hosts; {HOSTS}"))).await.unwrap();
    // Earlier releases took such a change, and rejected everything after the next start.
    cluster.member(0).state().database().unwrap().execute(INDEX, ()).await.unwrap();
    cluster.member_mut(0).stop().await;
    cluster.member_mut(0).start().await;
    let client = cluster.member(0).client();
    eventually("the index can be dropped", async || client.sql(&SqlRequest::new("DROP INDEX lower_names")).await).await;
    cluster.member(0).app().ready(Duration::from_mins(1)).await.unwrap();
    add(&cluster, 0, "h2").await;
}

/// The installed release of the product whose schema changes.
static RELEASE: AtomicUsize = AtomicUsize::new(1);

fn growing(builder: Builder) -> Builder {
    let updates = [
        SchemaUpdate::sql(HOSTS),
        SchemaUpdate::sql("ALTER TABLE hosts ADD COLUMN note TEXT; UPDATE hosts SET note = 'old'"),
        SchemaUpdate::sql("ALTER TABLE hosts DROP COLUMN note"),
    ];
    builder.schema(updates[..RELEASE.load(Ordering::Relaxed)].to_vec()).feed("inventory", ["hosts"])
}

#[tokio::test]
async fn a_feed_follows_the_columns_of_its_tables() {
    let mut cluster = Cluster::start(2, growing).await;
    add(&cluster, 0, "h1").await;
    let mut upgrade = async |release| {
        RELEASE.store(release, Ordering::Relaxed);
        for place in 0..2 {
            cluster.member_mut(place).stop().await;
            cluster.member_mut(place).start().await;
        }
        for member in cluster.members() {
            member.app().ready(Duration::from_mins(1)).await.unwrap();
        }
        let state = cluster.member(1).state().clone();
        let name = format!("new{release}");
        let sql = "INSERT INTO hosts (name, zone) VALUES (?1, 'west')";
        state.database().unwrap().execute(sql, (name,)).await.unwrap();
        state
    };
    let state = upgrade(2).await;
    let mut changes = state.feed_after("inventory", 1).await.unwrap();
    assert_eq!(changes.next().await.unwrap().key.get(), "\"h1\"", "the update of the schema has changed it");
    let row = r#"{"name":"new2","zone":"west","note":null}"#;
    assert_eq!(changes.next().await.unwrap().row.as_ref().unwrap().get(), row);
    // They would keep the directory of the member from its next start.
    drop((changes, state));

    // The triggers had to go for that update, so what it changed is not known.
    let state = upgrade(3).await;
    // The follower finds out with its first change if this member is a moment behind.
    let gone = match state.feed_after("inventory", 3).await {
        Ok(mut follower) => microcluster::Error::from(follower.next().await.unwrap_err()),
        Err(error) => error,
    };
    assert_eq!(gone.status(), 410, "{gone}");
    let changes = state.feed_after("inventory", 4).await.unwrap().next().await.unwrap();
    assert_eq!(changes.row.as_ref().unwrap().get(), r#"{"name":"new3","zone":"west"}"#);
}

#[tokio::test]
async fn a_table_that_leaves_its_feed_is_not_sent_even_without_a_migration() {
    static TABLES: AtomicUsize = AtomicUsize::new(2);
    let mut cluster = Cluster::start(1, |builder| {
        let tables = ["hosts", "accounts"][..TABLES.load(Ordering::Relaxed)].to_vec();
        builder.schema([HOSTS, "CREATE TABLE accounts (pin)"]).feed("inventory", tables)
    })
    .await;
    // More than a member keeps in memory, so that the subscriber also reads from the table.
    let accounts = "WITH RECURSIVE n (a) AS (SELECT 1 UNION ALL SELECT a + 1 FROM n LIMIT 5000)
        INSERT INTO accounts SELECT a FROM n";
    cluster.member(0).app().sql(accounts).await.unwrap();
    TABLES.store(1, Ordering::Relaxed);
    cluster.member_mut(0).stop().await;
    cluster.member_mut(0).start().await;
    cluster.member(0).app().ready(Duration::from_mins(1)).await.unwrap();
    cluster.member(0).app().sql("INSERT INTO accounts VALUES (4711)").await.unwrap();
    add(&cluster, 0, "h1").await;
    let change = cluster.member(0).state().feed_after("inventory", 0).await.unwrap().next().await.unwrap();
    assert_eq!((change.table.as_str(), change.number), ("hosts", 5002));
}

#[tokio::test]
async fn sql_from_outside_may_change_the_columns() {
    let cluster = Cluster::start(1, product).await;
    let state = cluster.member(0).state();
    let database = state.database().unwrap();
    let mut changes = state.feed("inventory").await.unwrap();
    database.execute("ALTER TABLE hosts ADD COLUMN rack INTEGER", ()).await.unwrap();
    eventually("the column is in the feed", async || {
        database.execute("REPLACE INTO hosts VALUES ('h1', 'east', 7)", ()).await.unwrap();
        let row = changes.next().await.unwrap().row.as_ref().unwrap().get().to_owned();
        if row.contains("\"rack\":7") { Ok(()) } else { Err(row) }
    })
    .await;
}

#[tokio::test]
async fn a_daemon_does_not_start_with_a_feed_that_cannot_be() {
    let dir = tempfile::tempdir().unwrap();
    let builder = || Daemon::builder(dir.path()).schema([HOSTS, "CREATE UNIQUE INDEX zones ON hosts (lower(zone))"]);
    for (builder, expected) in [
        (builder().feed("Hosts", ["hosts"]), "\"Hosts\" is not a valid feed name"),
        (builder().feed("a", ["racks"]), "the feed a cannot follow the table racks: there is no such table"),
        (builder().feed("a", ["hosts"]), "rows through the unique index zones, which is on an expression"),
        (builder().feed("a", [""; 0]), "the feed a has no tables"),
    ] {
        let rejected = builder.start().await.map(|_| ()).unwrap_err().to_string();
        assert!(rejected.contains(expected), "{rejected}");
    }
}

#[tokio::test]
async fn subscribers_decode_the_named_columns_as_queries_do() {
    #[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Check {
        name: String,
        is_enabled: bool,
        tags: Option<Vec<String>>,
        key: Vec<u8>,
    }
    let product = |builder: Builder, columns: &[&str]| {
        builder
            .schema([
                "CREATE TABLE checks (name TEXT PRIMARY KEY, is_enabled INT, tags TEXT, key BLOB, secret TEXT) STRICT",
            ])
            .feed("checks", Feed::of(["checks"]).columns("Checks", columns.iter().copied()))
    };
    let cluster = Cluster::start(1, move |builder| product(builder, &["name", "is_enabled", "TAGS", "key"])).await;
    let state = cluster.member(0).state();
    let check = Check { name: "web".into(), is_enabled: true, tags: Some(vec!["a".into()]), key: vec![0, 255] };
    let insert = "INSERT INTO checks VALUES (:name, :is_enabled, :tags, :key, 'hidden');";
    state.database().unwrap().execute(insert, microcluster::db::Named::of(&check).unwrap()).await.unwrap();
    // As a migration leaves the changes of a table that it has renamed.
    let renamed = "INSERT INTO feed_checks SELECT 2, at, kind, 'former', key, row FROM feed_checks WHERE number = 1";
    state.database().unwrap().execute(renamed, ()).await.unwrap();
    state.database().unwrap().execute("DELETE FROM checks", ()).await.unwrap();

    let mut changes = state.feed_after("checks", 0).await.unwrap();
    assert_eq!(changes.next().await.unwrap().row::<Check>().unwrap(), Some(check));
    assert_eq!(changes.next().await.unwrap().number, 3);

    for (columns, mistake) in [(["name", "tag"], "has no column \"tag\""), (["tags", "key"], "add \"name\"")] {
        let dir = tempfile::tempdir().unwrap();
        let error = product(Daemon::builder(dir.path()), &columns).start().await.map(drop).unwrap_err().to_string();
        assert!(error.contains(mistake), "{error}");
    }
}

#[tokio::test]
async fn a_change_has_the_text_that_a_json_function_has_written() {
    let schema = "CREATE TABLE documents (id INTEGER PRIMARY KEY, body TEXT, note TEXT) STRICT";
    let feed = || Feed::of(["documents"]).columns("documents", ["id", "body"]);
    let cluster = Cluster::start(1, move |builder| builder.schema([schema]).feed("documents", feed())).await;
    let state = cluster.member(0).state();
    let mut changes = state.feed("documents").await.unwrap();
    let values = [
        (r#"'{"a": 1}'"#, r#""{\"a\": 1}""#),
        (r#"json_set('{"z": 1.50, "a": "é"}', '$.b', 2)"#, r#"{"z":1.50,"a":"é","b":2}"#),
        ("json_array(1, 'a')", r#"[1,"a"]"#),
        ("json('true')", "true"),
        ("'[1e999]' -> 0", "1e999"),
        ("json_quote('a') || ''", r#""\"a\"""#),
        ("NULL", "null"),
    ];
    for (value, sent) in values {
        let sql = format!("REPLACE INTO documents (id, body) VALUES (1, {value}) RETURNING id, body");
        let stored: Option<(i64, Option<String>)> = state.database().unwrap().execute_row_as(&sql, ()).await.unwrap();
        let change = changes.next().await.unwrap();
        assert_eq!(change.row.as_ref().unwrap().get(), format!(r#"{{"id":1,"body":{sent}}}"#));
        assert_eq!(change.row().unwrap(), stored, "{value}");
    }
}
