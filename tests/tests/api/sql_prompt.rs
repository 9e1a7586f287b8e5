//! The prompt of `microctl sql` on a pseudo-terminal, and the sessions behind it.

use std::path::Path;
use std::process::Stdio;

use cluster_tests::{DEADLINE, Daemon, Fixtures, TestCluster, eventually, microctl, microctl_command};
use microcluster_client::{Client, Secret};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};

const ENDLESS: &str = "WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c) SELECT max(n) FROM c;";

struct Prompt(Child);

impl Prompt {
    async fn open(dir: &Path) -> Prompt {
        // A dumb terminal gets no escape sequences.
        Prompt::open_on("dumb", dir).await
    }

    async fn open_on(terminal: &str, dir: &Path) -> Prompt {
        // `script`, from util-linux, runs a command on a pseudo-terminal.
        let mut script = Command::new("script");
        script.args(["-qec", r#"stty -echo; exec "$MICROCTL" sql -f csv --timeout 10m"#, "/dev/null"]);
        script.env("MICROCTL", microctl_command().as_std().get_program()).env("SHELL", "/bin/sh").env("TERM", terminal);
        script.env("MICROCLUSTER_STATE_DIR", dir).env_remove("XDG_STATE_HOME").env_remove("HOME");
        let mut prompt =
            Prompt(script.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap());
        prompt.shows("", "sql> ").await;
        prompt
    }

    async fn press(&mut self, keys: &str) {
        self.0.stdin.as_mut().unwrap().write_all(keys.as_bytes()).await.unwrap();
    }

    async fn shows(&mut self, text: &str, prompt: &str) {
        let mut output = String::new();
        while !["sql> ", "sql*> ", "sql!> "].iter().any(|end| output.ends_with(end)) {
            match tokio::time::timeout(DEADLINE, self.0.stdout.as_mut().unwrap().read_u8()).await {
                Ok(Ok(byte)) => output.push(byte.into()),
                other => panic!("{other:?} after {output:?}"),
            }
        }
        let is_expected = if text.is_empty() { !output.contains("Error") } else { output.contains(text) };
        assert!(is_expected && output.ends_with(prompt), "expected {text:?} and {prompt:?}, got {output:?}");
    }

    /// Each step has an input, a part of its output, and the next prompt.
    async fn run(&mut self, steps: &[(&str, &str, &str)]) {
        for (input, text, prompt) in steps {
            println!("{input}");
            self.press(&format!("{input}\n")).await;
            self.shows(text, prompt).await;
        }
    }
}

async fn until_running(daemon: &Daemon, sql: &str, is_expected: bool) {
    eventually(&format!("{sql:?} is running: {is_expected}"), async || {
        let running = daemon.client().running_statements().await.unwrap();
        let is_running = running.iter().any(|statement| statement.sql.contains(sql));
        (is_running == is_expected).then_some(()).ok_or(format!("{running:?}"))
    })
    .await;
}

#[tokio::test]
async fn no_statement_runs_outside_its_transaction() {
    let mut cluster = TestCluster::start(1).await;
    cluster.any().sql("CREATE TABLE t (id INTEGER PRIMARY KEY)").await;
    let mut prompt = Prompt::open(&cluster.any().dir()).await;
    let blocked = [("DELETE FROM t;", "nothing runs", "sql!> "), ("ROLLBACK;", "", "sql> ")];
    let steps = [
        ("INSERT INTO t VALUES (41);", "", "sql> "),
        ("SELECT last_insert_rowid();", "41", "sql> "),
        ("DELETE FROM t; SELECT nope;", "statement 2, line 1: no such column", "sql> "),
        ("BEGIN;", "", "sql*> "),
        ("DELETE FROM t; CREATE TABLE draft (a);", "Rows affected: 1", "sql*> "),
        (".tables", "draft", "sql*> "),
        ("ROLLBACK;", "", "sql> "),
        ("SAVEPOINT a; INSERT INTO t VALUES (42);", "", "sql*> "),
        ("INSERT INTO t VALUES (42);", "UNIQUE", "sql*> "),
        ("RELEASE a;", "", "sql> "),
        ("BEGIN; INSERT OR ROLLBACK INTO t VALUES (42);", "UNIQUE", "sql!> "),
        ("COMMIT;", "rolled back", "sql> "),
        ("PRAGMA foreign_keys=OFF;", "", "sql> "),
    ];
    prompt.run(&steps).await;
    for input in ["BEGIN IMMEDIAT;", "SELECT nope; BEGIN;", "START TRANSACTION;"] {
        prompt.run(&[(input, "nothing runs", "sql!> ")]).await;
        prompt.run(&blocked).await;
    }

    prompt.run(&[("BEGIN; DELETE FROM t;", "", "sql*> ")]).await;
    let client = cluster.any().client();
    let running = client.running_statements().await.unwrap();
    let transaction = running.iter().find(|statement| statement.client.contains("/sql/session")).unwrap();
    client.cancel_statement(&transaction.id).await.unwrap();
    cluster.any().sql("UPDATE t SET id = id").await;
    prompt.run(&blocked).await;

    for (input, next) in [("BEGIN; DELETE FROM t;", "sql*> "), ("SELECT 1;", "sql> ")] {
        prompt.run(&[(input, "", next)]).await;
        cluster.members[0].kill();
        cluster.start_all().await;
        prompt.run(if next == "sql> " { &[] } else { &blocked }).await;
        prompt.run(&[("PRAGMA foreign_keys;", "0\r\n", "sql> ")]).await;
    }

    prompt.run(&[("BEGIN; INSERT INTO t VALUES (43); COMMIT; BEGIN; DELETE FROM t;", "", "sql*> ")]).await;
    prompt.press(".exit\n").await;
    let rows = cluster.any().sql("INSERT INTO t VALUES (44); SELECT group_concat(id) FROM t").await;
    assert_eq!(rows, [[json!("41,42,43,44")]]);
}

#[tokio::test]
async fn dot_commands_change_the_output_and_read_files() {
    let (cluster, dir) = (TestCluster::start(1).await, tempfile::tempdir().unwrap());
    let read = |name: &str, sql: &str| {
        std::fs::write(dir.path().join(name), sql).unwrap();
        format!(".read '{}'", dir.path().join(name).display())
    };
    let good = read("a b.sql", "\u{feff}INSERT INTO t\r\nVALUES (7);\r\n");
    let bad = read("bad.sql", "INSERT INTO t VALUES (8);\nSELECT nope;");
    let truncated = read("cut.sql", "BEGIN;\nINSERT INTO t VALUES (9);");
    let steps = [
        ("CREATE TABLE t (a);", "", "sql> "),
        (&good, "Rows affected: 1", "sql> "),
        (&bad, "line 2: no such column", "sql> "),
        (&truncated, "COMMIT", "sql> "),
        (".read /nowhere", "cannot run /nowhere", "sql> "),
        ("BEGIN;", "", "sql*> "),
        (&good, "Rows affected: 1", "sql*> "),
        (".mode line", "", "sql*> "),
        ("SELECT sum(a) AS total FROM t;", "total | 14", "sql*> "),
        ("ROLLBACK;", "", "sql> "),
        (".mode html", "use one of table", "sql> "),
        (".mode", "line", "sql> "),
        (".mode csv", "", "sql> "),
        (".headers on", "", "sql> "),
        (".timer on", "", "sql> "),
        ("SELECT a, 'Inf' AS b FROM t;", "a,b\r\n7,\"Inf\"\r\nTime: ", "sql> "),
        (".timer off", "", "sql> "),
        ("SELECT 5;", "5\r\nsql> ", "sql> "),
    ];
    Prompt::open(&cluster.any().dir()).await.run(&steps).await;
}

#[tokio::test]
async fn ctrl_c_cancels_the_statement_and_its_transaction() {
    let cluster = TestCluster::start(1).await;
    let daemon = cluster.any();
    daemon.sql("CREATE TABLE t (a)").await;
    let mut prompt = Prompt::open(&daemon.dir()).await;
    for (start, next) in [("", "sql> "), ("INSERT INTO t", "sql> "), ("BEGIN; INSERT INTO t VALUES (1);", "sql!> ")] {
        prompt.press(&format!("{start} {ENDLESS}\n")).await;
        until_running(daemon, "RECURSIVE", true).await;
        prompt.press("\u{3}").await;
        prompt.shows("Interrupted", next).await;
        until_running(daemon, "RECURSIVE", false).await;
    }
    assert_eq!(daemon.sql("INSERT INTO t VALUES (2); SELECT a FROM t").await, [[json!(2)]]);
}

#[tokio::test]
async fn a_session_belongs_to_its_user_on_every_member() {
    let cluster = TestCluster::start(2).await;
    let admin = cluster.any();
    admin.sql("CREATE TABLE t (a); CREATE TABLE secret (a)").await;
    microctl(admin, &["users", "sql", "grant", "app", "--write", "t"]).await.done();
    let ann = microctl(admin, &["users", "token", "ann", "--group", "app"]).await.done();
    let bob = microctl(admin, &["users", "token", "bob", "--group", "app"]).await.done();
    let send = async |member: usize, user: &str, session: &Option<String>, query: &str| {
        let client = Client::tls(cluster.members[member].address(), None, &admin.trust()).unwrap();
        let (client, body) = (client.bearer(Secret::from(user.trim())), json!({"query": query, "session": session}));
        let path = "/core/internal/sql/session?target=c1&timeout_ms=60000";
        let response = client.query_raw(http::Method::POST, path, body.to_string()).await.unwrap();
        let token = response.headers().get("microcluster-session").map(|token| token.to_str().unwrap().to_owned());
        (response.status().as_u16(), token)
    };
    assert_eq!(send(1, &ann, &None, "SELECT * FROM secret").await.0, 403);
    let (_, first) = send(0, &ann, &None, "BEGIN").await;
    assert_eq!(send(1, &bob, &first, "COMMIT").await.0, 410);
    let (status, second) = send(1, &ann, &first, "INSERT INTO t VALUES (1)").await;
    assert_eq!(status, 200);
    assert_eq!(send(0, &ann, &first, "INSERT INTO t VALUES (1)").await.0, 410, "a token works once");
    assert_eq!(send(1, &ann, &second, "SELECT * FROM secret").await.0, 403);
    assert!(microctl(admin, &["sql", "--running"]).await.done().contains(" as ann"));
    microctl(admin, &["users", "remove", "ann"]).await.done();
    assert_eq!(admin.sql("INSERT INTO t VALUES (2); SELECT a FROM t").await, [[json!(2)]]);
}

#[tokio::test]
async fn tab_completes_a_table_of_this_session() {
    let cluster = TestCluster::start(1).await;
    let mut prompt = Prompt::open_on("xterm", &cluster.any().dir()).await;
    prompt.run(&[("CREATE TABLE orders (id);", "Rows affected", "sql> ")]).await;
    prompt.press("INSERT INTO ord\t VALUES (1);\n").await;
    eventually("the row exists", async || cluster.any().sql("SELECT id FROM orders").await.pop().ok_or("no row")).await;
}

#[tokio::test]
async fn dot_commands_select_tables_and_hide_those_of_the_system() {
    let cluster = TestCluster::start(1).await;
    let (table, others) = ("CREATE TABLE a_b (id INTEGER PRIMARY KEY AUTOINCREMENT);\n", "CREATE TABLE [a'b] (x);\n");
    let index = "CREATE INDEX by_id ON a_b (id);\n";
    let all = format!("{table}{others}{index}");
    cluster.any().sql(&all).await;
    for (command, expected) in [
        (".schema", all.as_str()),
        (".schema A_B;", &format!("{table}{index}")),
        (".schema \"a'b\"", others),
        (".tables", "a'b\na_b\n"),
        (".tables core%", ""),
        (".tables --system core_sch%", "core_schema\n"),
        (".tables core_schema", "core_schema\n"),
        (".indexes", "by_id\n"),
        (".indexes a'b", ""),
    ] {
        assert_eq!(microctl(cluster.any(), &["sql", command]).await.done(), expected, "{command}");
    }
}
