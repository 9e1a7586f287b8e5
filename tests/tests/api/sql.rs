//! SQL over REST: results, errors, and statements that a replicated database rejects.

use cluster_tests::{Caller, Payload, Target, TestCluster, microctl, microctl_with};
use serde_json::{Value, json};

#[tokio::test]
async fn the_statements_of_a_request_are_one_transaction() {
    let cluster = TestCluster::start(2).await;
    for daemon in &cluster.members {
        let target = Target::new(daemon, Caller::Socket);
        let table = format!("t_{}", daemon.name());
        let query = format!(
            "CREATE TABLE {table} (k INTEGER PRIMARY KEY, v); -- a comment; with a semicolon
             INSERT INTO {table} VALUES (1, 'a;b'), (2, x'00ff'), (9223372036854775806, 1.5);
             WITH x AS (SELECT * FROM {table}) SELECT k, v FROM x ORDER BY k;
             UPDATE {table} SET v = NULL WHERE k = 2 RETURNING k; VALUES (1), (2);"
        );
        let results = run(&target, json!({"query": query})).await;
        let exec = |rows: u64| json!({"type": "exec", "columns": null, "rows": null, "rows_affected": rows});
        assert_eq!(results[1], exec(3));
        assert_eq!(results[2]["rows"], json!([[1, "a;b"], [2, "x'00ff'"], [9_223_372_036_854_775_806_i64, 1.5]]));
        assert_eq!(results[3]["rows"], json!([[2]]));
        assert_eq!(results[4]["rows"], json!([[1], [2]]));
        let bound = json!({"query": format!("SELECT v, ?2 FROM {table} WHERE k = ?1"), "parameters": [1, "x"]});
        assert_eq!(run(&target, bound).await[0]["rows"], json!([["a;b", "x"]]));
        // Neither a trigger nor a table with that name confuses the boundaries of the later statements.
        let query = format!(
            "CREATE TABLE trigger (x); CREATE TRIGGER r AFTER INSERT ON trigger BEGIN SELECT 1; END;
             INSERT INTO trigger SELECT ?1 FROM {table} RETURNING x; DROP TABLE trigger"
        );
        let inserted = &run(&target, json!({"query": query, "parameters": [5]})).await[2];
        assert_eq!((&inserted["rows"], &inserted["rows_affected"]), (&json!([[5], [5], [5]]), &json!(3)));
        // A floating-point number keeps its last bit.
        let real = json!({"query": "SELECT ?1", "parameters": [1.0522083877221927e-139]});
        assert_eq!(run(&target, real).await[0]["rows"], json!([[1.0522083877221927e-139]]));
        // A failed statement rolls back the whole request.
        let query = format!("INSERT INTO {table} VALUES (3, 3); INSERT INTO {table} VALUES (1, 1)");
        let message = send(&target, json!({"query": query})).await.error(409);
        assert!(message.contains(&table), "{message}");
        let count = run(&target, json!({"query": format!("SELECT count(*) FROM {table}")})).await;
        assert_eq!(count[0]["rows"], json!([[3]]));
    }
}

#[tokio::test]
async fn each_mistake_gets_its_status_and_is_named() {
    let cluster = TestCluster::start(2).await;
    let tables = "CREATE TABLE t (a INTEGER NOT NULL CHECK (a > 0), b REFERENCES t (b), UNIQUE (b));
        CREATE TABLE s (id INTEGER PRIMARY KEY AUTOINCREMENT)";
    cluster.members[0].sql(tables).await;
    let cases = [
        (json!({}), 400, "query"),
        (json!({"query": ""}), 400, "empty"),
        (json!({"query": 1}), 400, "string"),
        (json!({"query": "SELECT * FROM nope"}), 400, "nope"),
        (json!({"query": "SELEC 1"}), 400, "SELEC"),
        (json!({"query": "SELECT nope FROM t"}), 400, "nope"),
        (json!({"query": "INSERT INTO t (a, zz) VALUES (1, 1)"}), 400, "zz"),
        (json!({"query": "INSERT INTO t VALUES (NULL, 1)"}), 400, "t.a"),
        (json!({"query": "INSERT INTO t VALUES (-1, 1)"}), 400, "CHECK"),
        (json!({"query": "INSERT INTO t VALUES (1, 7)", "parameters": [1]}), 400, "parameter"),
        (json!({"query": "SELECT ?1, ?2", "parameters": [1]}), 400, "parameter"),
        (json!({"query": "SELECT ?1", "parameters": [[1]]}), 400, "list"),
        (json!({"query": "SELECT ?1", "parameters": {"a": 1}}), 400, "sequence"),
        (json!({"query": "SELECT 1", "consistency": "eventual"}), 400, "eventual"),
        (json!({"query": "BEGIN"}), 400, "BEGIN"),
        (json!({"query": "COMMIT"}), 400, "COMMIT"),
        (json!({"query": "SAVEPOINT x"}), 400, "SAVEPOINT"),
        (json!({"query": "VACUUM"}), 400, "VACUUM"),
        (json!({"query": "ATTACH 'x' AS y"}), 400, "ATTACH"),
        (json!({"query": "PRAGMA journal_mode = DELETE"}), 400, "journal_mode"),
        (json!({"query": "SELECT load_extension('x')"}), 400, "load_extension"),
        (json!({"query": "CREATE TEMP TABLE x (a)"}), 400, "temp"),
        (json!({"query": "DELETE FROM core_cluster_members"}), 400, "core_cluster_members"),
        (json!({"query": "SELECT 1", "parameters": "x"}), 400, "sequence"),
        (
            json!({"query": "INSERT INTO t (rowid, a) VALUES (9223372036854775807, 1)"}),
            400,
            "rowid 9223372036854775807",
        ),
        (
            json!({"query": "INSERT INTO t (a) VALUES (1);\nINSERT INTO t (a) VALUES (2)\nINSERT"}),
            400,
            "statement 2, line 3: ",
        ),
        (json!({"query": "SELECT ?1; SELECT ?2", "parameters": [1]}), 400, "2 parameters"),
        (json!({"statements": []}), 400, "statements"),
        (json!({"statements": [{"query": "SELECT 1"}], "query": "SELECT 1"}), 400, "either a query"),
        (
            json!({"statements": [
                {"query": "INSERT INTO t (a) VALUES (1)"},
                {"query": "SELECT ?1", "parameters": [[]]},
            ]}),
            400,
            "list",
        ),
        (json!({"query": "INSERT INTO t (a) VALUES (1); COMMIT"}), 400, "COMMIT"),
    ];
    for daemon in &cluster.members {
        let target = Target::new(daemon, Caller::Socket);
        for (body, code, named) in &cases {
            let message = send(&target, body.clone()).await.error(*code);
            let lower = message.to_lowercase();
            assert!(lower.contains(&named.to_lowercase()), "{named} is missing in the answer to {body}: {message}");
        }
        let said = microctl(daemon, &["sql", "SELECT * FROM nope"]).await.failed();
        assert!(said.contains("nope"), "{said}");
    }
    assert_eq!(cluster.members[0].sql("SELECT * FROM t").await.len(), 0);
}

#[tokio::test]
async fn a_parameter_says_whether_it_is_a_blob_or_text() {
    let cluster = TestCluster::start(1).await;
    let target = Target::new(&cluster.members[0], Caller::Socket);
    run(&target, json!({"query": "CREATE TABLE t (b BLOB); INSERT INTO t VALUES (x'00ff')"})).await;
    let read = run(&target, json!({"query": "SELECT b FROM t"})).await[0]["rows"][0][0].clone();
    let update = "UPDATE t SET b = ?1 RETURNING b, typeof(b), length(b)";
    let ambiguous = microcluster_client::SqlRequest::new(update).with_parameters(vec![read]);
    let error = cluster.members[0].client().sql(&ambiguous).await.unwrap_err();
    let names_both_forms = ["{\"text\"", "{\"blob\""].iter().all(|form| error.to_string().contains(form));
    assert!(error.code() == Some(400) && names_both_forms, "{error}");
    let written = run(&target, json!({"query": update, "parameters": [{"blob": "00ff"}]})).await;
    assert_eq!(written[0]["rows"], json!([["x'00ff'", "blob", 2]]));
    assert_eq!(written[0]["rows_affected"], json!(1));
    let text = run(&target, json!({"query": update, "parameters": [{"text": "x'00ff'"}]})).await;
    assert_eq!(text[0]["rows"], json!([[{"text": "x'00ff'"}, "text", 7]]));
}

#[tokio::test]
async fn statements_have_parameters_of_their_own() {
    let cluster = TestCluster::start(1).await;
    let target = Target::new(&cluster.members[0], Caller::Socket);
    run(&target, json!({"query": "CREATE TABLE t (id INTEGER UNIQUE, n INTEGER)"})).await;
    let text = json!({"query": "INSERT INTO t VALUES (?1, 5); INSERT INTO t VALUES (?2, 6)", "parameters": [1, 2]});
    assert_eq!(run(&target, text).await.len(), 2);
    let insert = |id: i64| json!({"query": "INSERT INTO t VALUES (?1, ?2) RETURNING id", "parameters": [id, 7]});
    let select = json!({"query": "SELECT count(*) FROM t"});
    let results = run(&target, json!({"statements": [insert(3), insert(4), select]})).await;
    let reported: Vec<_> = results.iter().map(|result| (&result["rows"][0][0], &result["rows_affected"])).collect();
    assert_eq!(reported, [(&json!(3), &json!(1)), (&json!(4), &json!(1)), (&json!(4), &json!(0))]);
    let message = send(&target, json!({"statements": [insert(5), insert(4)]})).await.error(409);
    assert!(message.starts_with("statement 2: "), "{message}");
    assert_eq!(run(&target, json!({"query": "SELECT max(id) FROM t"})).await[0]["rows"], json!([[4]]));
}

/// The dump is larger than the limit for a JSON response, and than the buffer for a client.
#[tokio::test]
async fn a_large_dump_is_streamed() {
    let cluster = TestCluster::start(1).await;
    let target = Target::new(&cluster.members[0], Caller::Socket);
    let rows = "CREATE TABLE t (a); WITH RECURSIVE n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n WHERE i < 400)
        INSERT INTO t SELECT hex(zeroblob(5000)) || char(13, 10) || i FROM n";
    run(&target, json!({"query": rows})).await;
    let dump = target.send("GET /core/internal/sql?stream=1&product=1", Payload::none()).await;
    assert_eq!((dump.status, dump.headers["content-type"].to_str().unwrap()), (200, "application/sql"));
    let text = std::str::from_utf8(&dump.body).unwrap();
    assert!(text.ends_with("COMMIT;\n") && !text.contains("core_cluster_members"));
    assert_eq!(text.lines().filter(|line| line.starts_with("INSERT")).count(), 400);
    assert_eq!(target.send("GET /core/internal/sql?stream=1", Payload::none()).await.body, dump.body);
    let all = target.send("GET /core/internal/sql?stream=1&schema=1", Payload::none()).await;
    assert!(std::str::from_utf8(&all.body).unwrap().contains("CREATE TABLE core_cluster_members"));
    let schema = target.send("GET /core/internal/sql?stream=1&schema=1&product=1", Payload::none()).await;
    assert_eq!(schema.body, "CREATE TABLE t (a);\n");
    // The dump can be loaded again.
    run(&target, json!({"query": "DROP TABLE t"})).await;
    run(&target, json!({"query": text})).await;
    let length = run(&target, json!({"query": "SELECT count(*), max(length(a)) FROM t"})).await;
    assert_eq!(length[0]["rows"], json!([[400, 10005]]));
}

#[tokio::test]
async fn a_string_differs_from_a_blob_and_a_number_except_for_clients_that_expect_no_tags() {
    let cluster = TestCluster::start(2).await;
    let (daemon, query) = (&cluster.members[0], "SELECT 'x''00''', x'00', 'Inf', 9e999, 'x'");
    let tagged = json!([[{"text": "x'00'"}, "x'00'", {"text": "Inf"}, "Inf", "x"]]);
    let plain = json!([["x'00'", "x'00'", "Inf", "Inf", "x"]]);
    let target = Target::new(daemon, Caller::Socket);
    for (path, agent, expected) in [
        ("sql", "curl/8", &tagged),
        ("sql?target=c2", "curl/8", &tagged),
        ("sql/session", "curl/8", &tagged),
        ("sql", "Go-http-client/1.1", &plain),
        ("sql?target=c2", "Go-http-client/1.1", &plain),
        ("sql?tagged=1", "Go-http-client/1.1", &tagged),
        ("sql", "microcluster-client/0.2.0", &plain),
    ] {
        let (request, body) = (format!("POST /core/internal/{path}"), Payload::json(&json!({"query": query})));
        let response = target.send_with(&request, body, &[("user-agent", agent)]).await;
        assert_eq!(&response.metadata()["Results"][0]["rows"], expected, "{path} from {agent}");
    }
    // Names can be ambiguous too.
    daemon.sql("CREATE TABLE Inf (Inf TEXT)").await;
    microctl_with(daemon, &["sql", "--import", "-", "Inf"], "Inf\n\"Inf\"\n").await.done();
    assert_eq!(microctl(daemon, &["sql", ".tables"]).await.done().trim(), "Inf");
    let table = microctl(daemon, &["sql", "SELECT Inf AS a FROM Inf"]).await.done();
    assert!(table.contains("Inf") && !table.contains("text"), "{table}");
}

/// A script whose result is too large gets an error, and the daemon responds to the next request.
#[tokio::test]
async fn results_over_the_limit_are_rejected() {
    let cluster = TestCluster::start(2).await;
    for daemon in &cluster.members {
        let target = Target::new(daemon, Caller::Socket);
        let large =
            "SELECT hex(zeroblob(1000000)) FROM (WITH RECURSIVE n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n
             WHERE i < 100) SELECT * FROM n)";
        let message = send(&target, json!({"query": format!("SELECT 1; {large}")})).await.error(413);
        assert!(message.contains("limit") && message.contains("one SELECT streams"), "{message}");
        let error = daemon.try_sql(large).await.map(drop).unwrap_err();
        assert!(error.code() == Some(413) && error.to_string().contains("sql_stream"), "{error}");
        assert_eq!(run(&target, json!({"query": "SELECT 1"})).await[0]["rows"], json!([[1]]));
    }
}

async fn send(target: &Target, body: Value) -> cluster_tests::Answer {
    target.send("POST /core/internal/sql", Payload::json(&body)).await
}

async fn run(target: &Target, body: Value) -> Vec<Value> {
    let mut metadata = send(target, body).await.metadata();
    serde_json::from_value(metadata["Results"].take()).unwrap()
}
