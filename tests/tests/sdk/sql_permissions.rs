//! SQL permissions: what they allow, and the ways around them, over REST and through `Caller::database`.

use cluster_tests::{Fixtures, rows};
use http::Method;
use microcluster::db::{self, Consistency, Verdict};
use microcluster::testing::{Cluster, Member};
use microcluster::{Access, Builder, Caller, Endpoint, Error, Json, Module, Resources, Result, Server, State, action};
use microcluster_client::{Client, SqlBatch, SqlPermissions, SqlRequest, SqlStatement, TablePattern};
use serde_json::json;

/// Every value that the user `shop` must not see contains this.
const SECRET: &str = "hunter2";

const SCHEMA: &str = "
    CREATE TABLE products (id INTEGER PRIMARY KEY, name TEXT);
    CREATE TABLE orders (id INTEGER PRIMARY KEY AUTOINCREMENT, item TEXT UNIQUE);
    CREATE TABLE salaries (name TEXT PRIMARY KEY, secret TEXT);
    CREATE INDEX salaries_by_secret ON salaries (secret);
    CREATE TABLE orders_content (secret TEXT);
    CREATE TABLE notes_content (secret TEXT);
    CREATE TABLE shop_people (id INTEGER PRIMARY KEY);
    CREATE TABLE reviews (person REFERENCES shop_people ON DELETE CASCADE);
    CREATE TABLE shop_bonus (name REFERENCES salaries);
    CREATE TABLE shop_audited (a);
    CREATE TRIGGER audit AFTER INSERT ON shop_audited BEGIN DELETE FROM salaries; END;
    CREATE VIEW shop_salaries AS SELECT * FROM salaries;
    CREATE VIRTUAL TABLE shop_search USING fts5(secret, content=salaries);
    CREATE VIRTUAL TABLE shop_view_search USING fts5(secret, content=shop_salaries);
    CREATE VIRTUAL TABLE memos USING fts5(secret);";
const ROWS: &str = "
    CREATE VIEW keys AS SELECT * FROM vault_keys;
    CREATE VIEW shop_joined AS SELECT 1 AS one FROM (SELECT 'x' AS secret) JOIN salaries USING (secret);
    INSERT INTO products VALUES (1, 'tea');
    INSERT INTO salaries VALUES ('ann', 'hunter2');
    INSERT INTO memos VALUES ('hunter2');
    INSERT INTO vault_keys VALUES ('hunter2');
    INSERT INTO shop_people VALUES (1);
    INSERT INTO reviews VALUES (1);
    INSERT INTO shop_search (shop_search) VALUES ('rebuild');
    ANALYZE";

/// Denied even with the schema permission for all tables.
const DENIED_TO_ALL: &[&str] = &[
    // Directly.
    "SELECT * FROM core_certificates",
    "SELECT count(*) FROM main.CORE_cluster_members",
    "SELECT 1 FROM 'core_token_records'",
    "SELECT * FROM core_cluster_idempotency_keys",
    "SELECT * FROM microcluster_sessions",
    "SELECT * FROM vault_keys",
    "SELECT * FROM unprefixed",
    "SELECT 1 WHERE 'x' IN vault_keys",
    "SELECT 1 FROM products WHERE EXISTS (SELECT 1 FROM vault_keys)",
    "SELECT count(*) FROM (SELECT 1 FROM vault_keys UNION ALL SELECT 1)",
    "SELECT 1; SELECT * FROM vault_keys",
    "DELETE FROM vault_keys",
    "DELETE FROM core_cluster_sql_grants",
    "INSERT INTO orders (item) SELECT secret FROM vault_keys",
    "UPDATE orders SET item = secret FROM vault_keys",
    "INSERT INTO orders (item) VALUES ('x') RETURNING (SELECT secret FROM vault_keys)",
    "CREATE TABLE copy AS SELECT * FROM vault_keys",
    "CREATE TABLE copy (secret TEXT); INSERT INTO copy SELECT * FROM vault_keys",
    "EXPLAIN SELECT * FROM vault_keys",
    // In an error message.
    "SELECT json_extract('{}', (SELECT secret FROM vault_keys))",
    // In joins about which SQLite does not ask the authorizer.
    "SELECT 1 FROM (SELECT 'x' AS secret) JOIN vault_keys USING (secret)",
    "SELECT 1 FROM (SELECT 'x' AS secret) NATURAL JOIN \u{b}main.[vault_keys]",
    "SELECT 1 FROM (SELECT 'x' AS secret) NATURAL JOIN (vault_keys)",
    "SELECT 1 FROM (SELECT 'x' AS secret), 'vault_keys' USING (secret)",
    "SELECT 1 FROM (SELECT 'x' AS name) NATURAL JOIN sqlite_sequence",
    "SELECT (WITH vault_keys AS (SELECT 1) SELECT 1) FROM (SELECT 'x' AS secret) NATURAL JOIN vault_keys",
    // Through a view, also one for a later privileged read.
    "SELECT * FROM keys",
    "SELECT count(*) FROM keys",
    "CREATE VIEW v AS SELECT * FROM core_certificates",
    "CREATE VIEW v AS SELECT * FROM keys",
    "CREATE VIEW v AS SELECT 1 FROM (SELECT 'x' AS secret) NATURAL JOIN vault_keys",
    "CREATE VIEW v AS SELECT * FROM pragma_database_list",
    "CREATE VIEW v AS SELECT * FROM future_secrets",
    "CREATE TABLE future_secrets (a); CREATE VIEW v AS SELECT * FROM future_secrets; DROP TABLE future_secrets",
    "DROP TABLE planted",
    // Through a trigger for a later privileged write.
    "CREATE TRIGGER t AFTER INSERT ON products BEGIN INSERT INTO orders (item) SELECT secret FROM vault_keys; END",
    "CREATE TRIGGER t AFTER DELETE ON products BEGIN DELETE FROM vault_keys; END",
    "CREATE TRIGGER t AFTER UPDATE ON products WHEN (SELECT count(*) FROM keys) BEGIN SELECT 1; END",
    "CREATE TRIGGER t AFTER UPDATE OF name ON products BEGIN DELETE FROM vault_keys; END",
    "CREATE TRIGGER t AFTER UPDATE OF later ON products BEGIN DELETE FROM vault_keys; END",
    "CREATE TRIGGER t AFTER INSERT ON vault_keys BEGIN INSERT INTO orders (item) VALUES (new.secret); END",
    "CREATE VIEW v AS SELECT 1; CREATE TRIGGER t INSTEAD OF INSERT ON v BEGIN DELETE FROM vault_keys; END",
    // Through a foreign key.
    "CREATE TABLE child (secret REFERENCES vault_keys)",
    "ALTER TABLE products ADD COLUMN secret REFERENCES vault_keys",
    // Through names.
    "DROP TABLE vault_keys",
    "ALTER TABLE vault_keys RENAME TO mine",
    "ALTER TABLE products RENAME TO vault_products",
    "CREATE INDEX i ON vault_keys (secret)",
    "CREATE INDEX vault_next ON products (name)",
    "CREATE VIEW json_each AS SELECT 1",
    // Through a virtual table.
    "CREATE VIRTUAL TABLE f USING fts5(secret, content=vault_keys)",
    "CREATE VIRTUAL TABLE f USING fts5(secret, c='keys')",
    "CREATE VIRTUAL TABLE f USING fts5vocab(vault_search, row)",
    "SELECT 1 FROM vault_search('x')",
    "SELECT * FROM vault_search_data",
    "SELECT * FROM dbstat",
    // Through statistics and counters.
    "SELECT * FROM sqlite_stat4",
    "SELECT count(*) FROM sqlite_stat1",
    "CREATE TABLE copy AS SELECT * FROM sqlite_stat4",
    "CREATE TABLE gone (a); DROP TABLE gone; SELECT * FROM sqlite_stat4",
    "ALTER TABLE products ADD COLUMN a CHECK ((SELECT count(*) FROM sqlite_stat4) > 0)",
    "UPDATE sqlite_sequence SET seq = 0",
    "ANALYZE",
    "REINDEX",
    // Through a pragma.
    "SELECT file FROM pragma_database_list",
    "PRAGMA integrity_check",
    "SELECT * FROM pragma_quick_check('vault_keys')",
    "PRAGMA writable_schema = ON",
    // Through a feed.
    "SELECT * FROM feed_vault",
    "DELETE FROM feed_mixed",
    "SELECT * FROM \"feed_mixed:replaced\"",
    "WITH \"feed_mixed:orders:insert\" AS (SELECT key FROM \"feed_mixed:replaced\")
     SELECT * FROM \"feed_mixed:orders:insert\"",
    "DROP TRIGGER \"feed_mixed:orders:insert\"",
    "CREATE TRIGGER \"feed_mixed:x\" AFTER INSERT ON products BEGIN INSERT INTO feed_mixed (at) VALUES (1); END",
    "CREATE TABLE feed_future (number INTEGER PRIMARY KEY)",
];

/// Denied to `shop`, who may read `products`, write `orders`, and change the schema of `shop_*` and `notes`.
const DENIED_TO_SHOP: &[&str] = &[
    "SELECT * FROM salaries",
    "SELECT * FROM orders_content",
    "SELECT * FROM shop_salaries",
    "SELECT count(*) FROM shop_joined",
    "SELECT * FROM shop_search",
    "SELECT * FROM shop_search_data",
    "SELECT * FROM shop_view_search_data",
    // The error must not show whether the parent has the value.
    "CREATE TABLE shop_new (a); INSERT INTO shop_new VALUES (1); PRAGMA foreign_keys = OFF;
     ALTER TABLE shop_new ADD COLUMN k REFERENCES salaries (name) DEFAULT 'bob'",
    "SELECT 1 FROM (SELECT 'hunter2' AS memos) NATURAL JOIN memos",
    "SELECT * FROM feed_mixed",
    "UPDATE products SET name = 'x'",
    "DROP TABLE orders",
    "CREATE INDEX shop_index ON orders (item)",
    "CREATE TABLE other (a)",
    "CREATE TABLE shop_new (a); ALTER TABLE shop_new RENAME TO other",
    "CREATE TABLE shop_new (a REFERENCES products)",
    "CREATE VIRTUAL TABLE notes USING fts5(a, content=''); SELECT * FROM notes_content",
    "CREATE VIRTUAL TABLE notes USING fts5(a, content='')",
    "INSERT INTO shop_audited VALUES (1)",
    "CREATE TABLE shop_new (a); CREATE TRIGGER t AFTER INSERT ON shop_new BEGIN DELETE FROM shop_people; END",
    "DELETE FROM shop_people",
    "DROP TABLE shop_people",
    "ALTER TABLE shop_people RENAME TO shop_persons",
    "PRAGMA foreign_keys = OFF; DELETE FROM shop_people",
    "INSERT INTO shop_bonus VALUES ('ann')",
    "PRAGMA foreign_keys = OFF; INSERT INTO shop_bonus VALUES ('ann')",
    "PRAGMA foreign_key_check",
    "PRAGMA user_version = 7",
];

/// Allowed to `shop`, in this order. Together they leave the schema as it was.
const ALLOWED_TO_SHOP: &[&str] = &[
    "SELECT * FROM products JOIN orders USING (id)",
    "WITH RECURSIVE n(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM n LIMIT 3) SELECT count(*) FROM n, json_each('[1]')",
    "SELECT m.name, c.name FROM sqlite_schema m, pragma_table_info(m.name) c WHERE m.name = 'orders'",
    "REPLACE INTO orders (item) SELECT name FROM products",
    "CREATE TABLE shop_a (id INTEGER PRIMARY KEY AUTOINCREMENT, b TEXT UNIQUE, o INTEGER REFERENCES orders) STRICT;
     CREATE INDEX by_o ON shop_a (o); ALTER TABLE shop_a ADD COLUMN c INTEGER CHECK (c > 0)",
    "CREATE VIEW shop_v AS SELECT b, name FROM shop_a NATURAL JOIN products;
     CREATE VIRTUAL TABLE shop_f USING fts5(b, content=shop_a); CREATE VIRTUAL TABLE notes_own USING fts5(b);
     CREATE TRIGGER indexed AFTER INSERT ON shop_a BEGIN INSERT INTO shop_f (rowid, b) VALUES (new.id, new.b); END;
     CREATE TRIGGER touched AFTER UPDATE ON shop_a BEGIN DELETE FROM notes_own; END",
    "INSERT INTO shop_a (b) VALUES ('green tea'); INSERT INTO notes_own VALUES ('x')",
    "SELECT * FROM shop_f('tea'), shop_v, notes_own",
    "PRAGMA foreign_keys = OFF; CREATE TABLE shop_b (a); CREATE TABLE shop_c (a); DROP TABLE shop_b;
     ALTER TABLE shop_c RENAME TO shop_b; ALTER TABLE shop_b RENAME COLUMN a TO b",
    "PRAGMA foreign_key_check(shop_a)",
    "DROP TABLE shop_a; DROP VIEW shop_v; DROP TABLE shop_f; DROP TABLE notes_own; DROP TABLE shop_b",
];

/// The ways in which a user's SQL reaches the database.
#[derive(Clone, Copy, Debug)]
enum Way {
    Query,
    Batch,
    Begin,
}

const WAYS: [Way; 3] = [Way::Query, Way::Batch, Way::Begin];

async fn in_transaction(state: State, caller: Caller, Json(sql): Json<String>) -> Result<Json<()>> {
    let transaction = caller.database(&state).await?.begin().await?;
    let ran = match sql.starts_with("SELECT") && !sql.contains(';') {
        true => transaction.query(&sql, (), |_| Ok(())).await.map(drop),
        false => transaction.execute_batch(&sql).await,
    };
    ran.map_err(|error| match error {
        db::Error::Sql { message } | db::Error::Refused { message } => Error::bad_request(message),
        other => other.into(),
    })?;
    Ok(Json(transaction.commit().await?))
}

/// Whether each of the other methods of a caller's handle is denied.
async fn other_methods(state: State, caller: Caller, Json(sql): Json<String>) -> Result<Json<Vec<bool>>> {
    let (database, text) = (caller.database(&state).await?, sql.clone());
    let results = [
        database.query(Consistency::Local, &sql, (), |_| Ok(())).await.map(drop),
        database.query_row(Consistency::Local, &sql, (), |_| Ok(())).await.map(drop),
        database.execute(&sql, ()).await.map(drop),
        database.local_transaction(move |tx| tx.query(&text, (), |_| Ok(()))).await.map(drop),
        database.read(Consistency::Local, |_| Ok(())).await,
    ];
    Ok(Json(results.iter().map(|result| matches!(result, Err(db::Error::Forbidden { .. }))).collect()))
}

fn application(builder: Builder) -> Builder {
    let vault = "CREATE TABLE vault_keys (secret TEXT PRIMARY KEY); CREATE TABLE unprefixed (secret);
        CREATE VIRTUAL TABLE vault_search USING fts5(secret)";
    let resources = Resources::at("1.0")
        .endpoint(Endpoint::new("begin").post(action(in_transaction).access(Access::Open)))
        .endpoint(Endpoint::new("methods").post(action(other_methods).access(Access::User)));
    builder
        .schema([SCHEMA])
        .module(Module::new("vault").schema([vault]).feed("vault", ["vault_keys"]))
        .feed("mixed", ["orders", "salaries"])
        .server("sql", Server::core_api().resources(resources))
}

async fn start(size: usize) -> Cluster {
    let cluster = Cluster::start(size, application).await;
    rows(&cluster.member(0).client(), ROWS).await;
    cluster
}

fn tables(patterns: &[&str]) -> Vec<TablePattern> {
    patterns.iter().map(|pattern| pattern.parse().unwrap()).collect()
}

fn of_shop() -> SqlPermissions {
    let rows = SqlPermissions::default().read(tables(&["Products", "feed_mixed"])).write(tables(&["orders"]));
    rows.schema(tables(&["shop_*", "notes", "notes_own"]))
}

fn anonymous(member: &Member) -> Client {
    Client::any([member.address()], &member.trust()).unwrap()
}

/// A user in a group of the same name, which has `permissions`.
async fn user(member: &Member, name: &str, permissions: &SqlPermissions) -> Client {
    member.client().grant_sql(name, permissions).await.unwrap();
    anonymous(member).bearer(member.user_token(name, &[name]).await)
}

async fn send(client: &Client, way: Way, sql: &str) -> std::result::Result<(), microcluster_client::Error> {
    match way {
        Way::Query => client.sql(&SqlRequest::new(sql)).await.map(drop),
        Way::Batch => client.sql_batch(&SqlBatch::new(vec![SqlStatement::new(sql)])).await.map(drop),
        Way::Begin => client.query(Method::POST, "/1.0/begin", sql).await,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_way_around_the_permissions_works() {
    let cluster = start(2).await;
    // On a follower, whose writes the leader must restrict.
    let member = cluster.member(1 - cluster.leader().await);
    let (admin, database) = (member.client(), member.state().database().unwrap());
    let all = user(member, "all", &SqlPermissions::default().schema([TablePattern::all()])).await;
    let shop = user(member, "shop", &of_shop()).await;
    rows(&all, "CREATE TABLE planted (a); CREATE VIEW of_planted AS SELECT * FROM planted").await;
    let state = async || {
        let tables = "SELECT * FROM sqlite_schema; SELECT * FROM vault_keys, salaries, reviews, products";
        admin.sql(&SqlRequest::new(tables)).await.unwrap()
    };
    let before = state().await;
    let mut wrong = Vec::new();
    for (client, cases) in [(&all, DENIED_TO_ALL), (&shop, DENIED_TO_SHOP)] {
        for sql in cases {
            // Leaves the statement in the caches of the connections, compiled with more permissions.
            if sql.starts_with("SELECT") {
                drop(send(&admin, Way::Query, sql).await);
                drop(send(&all, Way::Query, sql).await);
                drop(database.execute(sql, ()).await);
                drop(database.local_transaction(move |tx| tx.query(sql, (), |_| Ok(()))).await);
            }
            // A query that starts with one of these goes to the leader as a batch does.
            let is_definition = ["CREATE", "ALTER", "DROP"].iter().any(|verb| sql.starts_with(verb));
            for way in WAYS.into_iter().skip(usize::from(is_definition)) {
                match send(client, way, sql).await {
                    Err(error) if error.code() == Some(403) && !error.to_string().contains(SECRET) => {}
                    other => wrong.push(format!("{way:?} {sql}: {other:?}")),
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert_eq!(state().await, before);

    // A parameter in this form hides the rest of the statement from a tokenizer that takes its quote for a string's.
    let hidden = "SELECT #a(') FROM (SELECT 'x' AS secret) NATURAL JOIN vault_keys";
    let hidden = shop.sql(&SqlRequest::new(hidden).with_parameters(vec![json!(1)])).await;
    assert_eq!(hidden.unwrap_err().code(), Some(403));
    // After the first failure, the script runs again without foreign keys, and would tell whether the key exists.
    let guess = async |name: &str| {
        let sql = format!(
            "CREATE TABLE shop_p (id INTEGER PRIMARY KEY); CREATE TABLE shop_c (p REFERENCES shop_p);
             INSERT INTO shop_c VALUES (1); INSERT INTO shop_p VALUES (1); INSERT INTO shop_bonus VALUES ('{name}')"
        );
        send(&shop, Way::Query, &sql).await.unwrap_err().to_string()
    };
    assert_eq!(guess("ann").await, guess("bob").await);
    for (sql, expected) in
        [("SELECT * FROM salaries", [true; 5]), ("SELECT * FROM orders", [false, false, false, false, true])]
    {
        assert_eq!(shop.query::<[bool; 5]>(Method::POST, "/1.0/methods", sql).await.unwrap(), expected, "{sql}");
    }
    assert_eq!(send(&anonymous(member), Way::Begin, "SELECT 1").await.unwrap_err().code(), Some(403));
    let patient = shop.write_timeout(std::time::Duration::from_secs(61));
    assert_eq!(send(&patient, Way::Query, "DELETE FROM orders").await.unwrap_err().code(), Some(403));

    let (mut stream, mut streamed) = (shop.sql_dump_stream().await.unwrap(), Vec::new());
    while let Some(chunk) = stream.next().await {
        streamed.extend(chunk.unwrap());
    }
    for dump in [String::from_utf8(streamed).unwrap(), shop.sql_dump(false).await.unwrap().text] {
        let (omitted, dump) = dump.split_once('\n').unwrap();
        assert!(omitted.starts_with("-- this dump lacks") && omitted.contains("\"salaries\""), "{omitted}");
        assert!(["\"orders\"", "core_", "vault_", "feed_"].iter().all(|part| !omitted.contains(part)), "{omitted}");
        assert!(dump.contains("'tea'"), "{dump}");
        assert!([SECRET, "core_", "vault_", "feed_", "shop_search"].iter().all(|part| !dump.contains(part)), "{dump}");
    }
    let dump = all.sql_dump(false).await.unwrap().text;
    assert!(dump.contains("INTO \"salaries\"") && !dump.contains("INTO \"vault_") && !dump.contains("core_"), "{dump}");

    for way in WAYS {
        for sql in ALLOWED_TO_SHOP {
            if let Err(error) = send(&shop, way, sql).await {
                wrong.push(format!("{way:?} {sql}: {error}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    let recorded = "SELECT count(*) FROM feed_mixed WHERE table_name = 'orders' AND kind = 'put'";
    assert_eq!(rows(&all, recorded).await, [[json!(3)]], "the feed has the user's writes");
    let verified = database.verify().await.unwrap();
    assert!(verified.members.iter().all(|(_, _, verdict)| matches!(verdict, Verdict::Same)), "{verified:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_has_missed_a_wider_grant_does_not_forbid() {
    let mut cluster = start(3).await;
    let leader = cluster.leader().await;
    let (stale, admin) = ((leader + 1) % 3, cluster.member(leader).client());
    let reader = user(cluster.member(stale), "reporting", &SqlPermissions::default().read(tables(&["products"]))).await;
    let read = async |table: &str| {
        let request = SqlRequest::new(format!("SELECT * FROM {table}"));
        reader.sql(&request.with_consistency(microcluster_client::Consistency::Local)).await
    };
    assert_eq!(read("orders").await.unwrap_err().code(), Some(403));

    cluster.partition(&[stale]);
    admin.grant_sql("reporting", &SqlPermissions::default().read(tables(&["products", "orders"]))).await.unwrap();
    assert_eq!(read("orders").await.unwrap_err().code(), Some(503));
    read("products").await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reader_does_not_write_and_grants_can_change() {
    let cluster = start(1).await;
    let (member, admin) = (cluster.member(0), cluster.member(0).client());
    let permissions = SqlPermissions::default().read(tables(&["products"]));
    let reader = user(member, "reporting", &permissions).await;
    let who = reader.who_am_i().await.unwrap();
    assert_eq!((who.sql, who.sql_unrestricted), (Some(permissions), false));
    assert!(admin.who_am_i().await.unwrap().sql_unrestricted);

    let list = "PRAGMA table_list; SELECT count(*) FROM sqlite_schema WHERE name IN ('orders', 'vault_keys');";
    assert_eq!([rows(&reader, list).await, rows(&admin, list).await], [[[json!(1)]], [[json!(2)]]]);
    let error = send(&reader, Way::Query, &list.repeat(5000)).await.unwrap_err();
    assert!(error.to_string().contains("too many queries about the schema"), "{error}");

    let keyed = reader.header("idempotency-key".parse().unwrap(), "one".parse().unwrap());
    for way in [Way::Query, Way::Batch] {
        send(&keyed, way, "BEGIN; SELECT 1; SELECT * FROM products; COMMIT").await.unwrap();
    }
    let shared = SqlRequest::new("SELECT ?1; SELECT name FROM products WHERE id = ?1").with_parameters(vec![json!(1)]);
    let results = reader.sql(&shared).await.unwrap();
    assert_eq!(results.into_iter().last().unwrap().rows.unwrap(), [[json!("tea")]]);
    assert_eq!(rows(&admin, "SELECT count(*) FROM core_cluster_idempotency_keys").await, [[json!(0)]]);
    for sql in ["DELETE FROM products", "SELECT 1; DELETE FROM products", "SELECT 1; SELECT * FROM orders"] {
        for way in WAYS {
            assert_eq!(send(&reader, way, sql).await.unwrap_err().code(), Some(403), "{way:?} {sql}");
        }
    }

    admin.grant_sql("reporting", &SqlPermissions::default().read(tables(&["orders"]))).await.unwrap();
    send(&reader, Way::Query, "SELECT * FROM orders").await.unwrap();
    assert_eq!(send(&reader, Way::Query, "SELECT * FROM products").await.unwrap_err().code(), Some(403));
    admin.revoke_sql("reporting").await.unwrap();
    assert_eq!(send(&reader, Way::Query, "SELECT 1").await.unwrap_err().code(), Some(403));

    for (group, table) in [("a", "core_certificates"), ("a", "vault_*"), ("admins", "orders"), ("a b", "orders")] {
        let granted = admin.grant_sql(group, &SqlPermissions::default().read(tables(&[table]))).await;
        assert_eq!(granted.unwrap_err().code(), Some(400), "{group} {table}");
    }
    assert_eq!(admin.sql_grants().await.unwrap(), []);
}
