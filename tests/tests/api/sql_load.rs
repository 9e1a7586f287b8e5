//! Files that `microctl sql` loads and writes: SQL scripts and CSV.

use std::fmt::Write;
use std::process::Stdio;

use cluster_tests::{
    DEADLINE, Daemon, Finished, Fixtures, TestCluster, finished, microctl, microctl_command, microctl_with,
};
use serde_json::json;
use tokio::io::AsyncWriteExt;

/// How many lines the dump has before its first row of albums.
const HEAD_LINES: usize = 5;

/// Two tables with one row on each line, as `sqlite3` dumps them.
fn dump(rows: usize) -> String {
    let mut text = "PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;
CREATE TABLE artist (id INTEGER PRIMARY KEY, name TEXT);\nINSERT INTO artist VALUES(1,'Ann');
CREATE TABLE album (id INTEGER PRIMARY KEY, artist INTEGER REFERENCES artist(id), title TEXT);\n"
        .to_owned();
    for id in 1..=rows {
        let _ = writeln!(text, "INSERT INTO album VALUES({id},1,'title; {id} {}');", "x".repeat(200));
    }
    text.push_str("CREATE INDEX album_artist ON album (artist);\nCOMMIT;\n");
    text
}

/// Runs `microctl sql -` with any bytes as input, also invalid UTF-8.
async fn load(daemon: &Daemon, input: &[u8]) -> Finished {
    let mut command = microctl_command();
    command.arg("--state-dir").arg(daemon.dir()).args(["sql", "-"]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut process = command.spawn().unwrap();
    let mut stdin = process.stdin.take().unwrap();
    stdin.write_all(input).await.ok();
    drop(stdin);
    // An unoptimised build needs many CPU seconds for the largest input.
    let output = tokio::time::timeout(DEADLINE * 5, process.wait_with_output()).await.expect("microctl ends").unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    Finished { code: output.status.code(), stdout: text(output.stdout), stderr: text(output.stderr) }
}

#[tokio::test]
async fn a_load_in_chunks_can_continue_after_an_error() {
    let cluster = TestCluster::start(2).await;
    let daemon = &cluster.members[cluster.follower().await];
    let rows = 10_000;
    let good = dump(rows);
    // The error is somewhere in the second chunk.
    let wrong = good.replace("INSERT INTO album VALUES(8000,", "INSERT INTO album VALUE(8000,");
    let said = microctl_with(daemon, &["sql", "-", "--pieces"], &wrong).await.failed();
    assert!(said.starts_with("line") && said.contains("VALUE"), "{said}");
    let from = said.rsplit("--from-line ").next().unwrap();
    let first: usize = from.parse().unwrap_or_else(|_| panic!("{said}"));
    assert!((4_000..8_000).contains(&first), "{said}");
    // All lines before the named one are loaded, and no others.
    let loaded = first - HEAD_LINES - 1;
    assert_eq!(daemon.count("album").await, loaded);
    let said = microctl_with(daemon, &["sql", "-", "--from-line", from], &good).await.done();
    assert_eq!(said, format!("Rows affected: {}\n", rows - loaded));
    assert_eq!(daemon.count("album").await, rows);
}

#[tokio::test]
async fn a_truncated_dump_changes_nothing() {
    let cluster = TestCluster::start(1).await;
    let (daemon, text) = (cluster.any(), dump(5_000));
    let end = text.find("CREATE INDEX").unwrap();
    let (at_line, in_string) = (&text[..end], &text[..end - 20]);
    let without_begin = in_string.replace("BEGIN TRANSACTION;", "");
    let chunked = ["sql", "-", "--pieces"];
    for (arguments, input) in [(&chunked[..2], in_string), (&chunked, at_line), (&chunked, &without_begin)] {
        let said = microctl_with(daemon, arguments, input).await.failed();
        assert!(said.starts_with("line 5005: the script is truncated"), "{said}");
    }
    assert_eq!(microctl(daemon, &["sql", ".tables"]).await.done(), "");
}

#[tokio::test]
async fn an_error_names_its_line_if_rows_precede_their_parents() {
    let cluster = TestCluster::start(2).await;
    let daemon = &cluster.members[cluster.follower().await];
    let start = "BEGIN;\nCREATE TABLE orders (user REFERENCES users);\nINSERT INTO orders VALUES(1);
        CREATE TABLE users (id INTEGER PRIMARY KEY);\nINSERT INTO users VALUES";
    for (rows, expected) in
        [("(oops)", "line 5: no such column: oops"), ("(1), (1)", "line 5: UNIQUE"), ("(2)", "row 1 of table orders")]
    {
        for arguments in [&["sql", "-"][..], &["sql", "-", "--pieces"]] {
            let said = microctl_with(daemon, arguments, &format!("{start}{rows};\nCOMMIT;")).await.failed();
            assert!(said.contains(expected) && !said.contains("line 2:"), "{said}");
        }
    }
    cluster.replicas_agree().await;
}

#[tokio::test]
async fn files_with_other_encodings_and_line_ends_are_loaded() {
    let cluster = TestCluster::start(1).await;
    let daemon = cluster.any();
    daemon.sql("CREATE TABLE n (a)").await;
    let text = "\u{feff}INSERT INTO n VALUES ('é');\r\n-- done\r\n";
    load(daemon, text.as_bytes()).await.done();
    load(daemon, &text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()).await.done();
    load(daemon, b"INSERT INTO n VALUES ('x');\n\0\nINSERT INTO n VALUES ('x');\n").await.done();
    load(daemon, b"-- from an old Mac\rINSERT INTO n VALUES ('y\r');\r").await.done();
    let rows = daemon.sql("SELECT a, count(*) FROM n GROUP BY a ORDER BY a").await;
    assert_eq!(rows, [[json!("x"), json!(2)], [json!("y\r"), json!(1)], [json!("é"), json!(2)]]);
    for (input, named) in [
        (&b"INSERT INTO n VALUES (1);\n.mode csv\nINSERT INTO n VALUES (2);\n"[..], "line 2: .mode"),
        (b"INSERT INTO n VALUES (1);\nINSERT INTO n VALUES ('\xe9');\n", "line 2: the input is not UTF-8"),
        (b"INSERT INTO n VALUES (1);\nINSERT INTO n VALUES ('\0');\n", "line 2: a NUL byte"),
    ] {
        let said = load(daemon, input).await.failed();
        assert!(said.contains(named), "{said}");
    }
    assert_eq!(daemon.count("n").await, 5);
}

#[tokio::test]
async fn a_dump_can_be_loaded_into_another_cluster() {
    let (one, other) = (TestCluster::start(1).await, TestCluster::start(1).await);
    load(&one.members[0], dump(2000).as_bytes()).await.done();
    let text = microctl(&one.members[0], &["sql", ".dump"]).await.done();
    assert!(text.len() > 400_000 && text.ends_with("\nCOMMIT;\n") && !text.contains("core_"));
    load(&other.members[0], text.as_bytes()).await.done();
    let again = microctl(&other.members[0], &["sql", ".dump"]).await.done();
    // A comment names the cluster.
    assert!(again.lines().skip(3).eq(text.lines().skip(3)), "the dumps differ");
}

/// The text is full of quotes and line ends, which take two bytes each in JSON.
#[tokio::test]
async fn a_file_of_16_mib_is_loaded_in_one_transaction() {
    const ROWS: usize = 16;
    let cluster = TestCluster::start(1).await;
    let daemon = &cluster.members[0];
    daemon.sql("CREATE TABLE t (a UNIQUE)").await;
    let row = |number: usize| format!("INSERT INTO t VALUES ('{number}{}');\n", "\"\n".repeat((1 << 19) - 200));
    let text: String = (0..ROWS).map(row).collect();
    let rejected = load(daemon, format!("{text}INSERT INTO t SELECT a FROM t;").as_bytes()).await.failed();
    assert!(rejected.contains("statement 17") && rejected.contains("UNIQUE"), "{rejected}");
    assert_eq!(daemon.count("t").await, 0);
    load(daemon, text.as_bytes()).await.done();
    assert_eq!(daemon.count("t").await, ROWS);
}

#[tokio::test]
async fn a_csv_file_goes_in_and_out() {
    let cluster = TestCluster::start(2).await;
    let daemon = &cluster.members[cluster.follower().await];
    let csv = "id,name,zip,price\n1,\"Ann, Bob\",00501,1.50\n2,\"two\nlines\",10115,12.25\n3,,,\n";
    let import = ["sql", "--import", "-", "people"];
    let said = microctl_with(daemon, &import, csv).await;
    assert!(said.stderr.contains("id INTEGER, name TEXT, zip TEXT, price REAL"), "{}", said.stderr);
    assert_eq!(said.done(), "Rows affected: 3\n");
    let exported = microctl(daemon, &["sql", "-f", "csv", "--header", "SELECT * FROM people"]).await.done();
    assert_eq!(exported, csv.replace("1.50", "1.5").replace("10115", "\"10115\""));
    assert_eq!(daemon.sql("SELECT sum(price) FROM people WHERE price > 10").await, [[json!(12.25)]]);
    // The same table again, with semicolons, and columns in another order.
    microctl_with(daemon, &import, "zip;id\r\n04109;4\r\n").await.done();
    assert_eq!(daemon.sql("SELECT zip, name FROM people WHERE id = 4").await, [[json!("04109"), json!(null)]]);
    daemon.sql("CREATE UNIQUE INDEX people_id ON people (id)").await;
    let said = microctl_with(daemon, &import, "id,name\n5,new\n4,again\n").await.failed();
    assert!(said.contains("line 3: UNIQUE") && said.contains("nothing"), "{said}");
    assert_eq!(daemon.count("people").await, 4);
    // A long file is loaded in chunks, and an error names its line.
    let rows: String = (10..4_000).map(|id| format!("{id},{}\n", "x".repeat(500))).collect();
    let wrong = format!("id,name\n{}", rows.replace("\n3900,", "\n3899,"));
    let chunks = ["sql", "--import", "-", "people", "--pieces"];
    let said = microctl_with(daemon, &chunks, &wrong).await.failed();
    assert!(said.contains("line 3892: UNIQUE"), "{said}");
    let from = said.rsplit("--from-line ").next().unwrap();
    let rest = [&chunks[..], &["--from-line", from]].concat();
    microctl_with(daemon, &rest, &format!("id,name\n{rows}")).await.done();
    assert_eq!(daemon.count("people").await, 4 + 3_990);
}

#[tokio::test]
async fn csv_keeps_types_and_warns_about_formulas() {
    let cluster = TestCluster::start(1).await;
    let daemon = cluster.any();
    let values = "(x'00ff'), ('x''00ff'''), (''), (NULL), (9e999), ('Inf'), (1), ('1'), (1.0), ('=1+1')";
    daemon.sql(&format!("CREATE TABLE a (v); CREATE TABLE b (v); INSERT INTO a VALUES {values}")).await;
    let exported = microctl(daemon, &["sql", "-f", "csv", "--header", "SELECT * FROM a"]).await;
    assert!(exported.stderr.contains("\"=1+1\" as a formula; `-f spreadsheet`"), "{}", exported.stderr);
    microctl_with(daemon, &["sql", "--import", "-", "b"], &exported.done()).await.done();
    assert_eq!(daemon.sql("SELECT v, typeof(v) FROM b").await, daemon.sql("SELECT v, typeof(v) FROM a").await);
    let mixed = microctl(daemon, &["sql", "-f", "csv", "DELETE FROM b; SELECT count(*) FROM b"]).await;
    assert_eq!((&*mixed.stdout, &*mixed.stderr), ("0\n", "Rows affected: 10\n"));
    let safe = microctl(daemon, &["sql", "-f", "spreadsheet", "SELECT '=1+1' AS a, -1 AS b"]).await;
    assert_eq!((&*safe.stdout, &*safe.stderr), ("\u{feff}a,b\r\n'=1+1,-1\r\n", ""));
}

#[tokio::test]
async fn stored_text_cannot_control_a_terminal() {
    const NAME: &str = "a\u{1b}]0;x\u{7}\u{202e}";
    let cluster = TestCluster::start(1).await;
    let daemon = cluster.any();
    let insert = format!("INSERT INTO `{NAME}` VALUES ('{NAME}')");
    daemon.sql(&format!("CREATE TABLE core_post (a); CREATE TABLE `{NAME}` (a UNIQUE); {insert}")).await;
    let is_escaped = |text: &str| text.contains("a\\u001b]0;x") && !text.contains(['\u{1b}', '\u{7}', '\u{202e}']);
    assert_eq!(microctl(daemon, &["sql", ".tables"]).await.done(), "a\\u001b]0;x\\u0007\\u202e\ncore_post\n");
    assert!(is_escaped(&microctl(daemon, &["sql", &insert]).await.failed()));
    for query in [".tables", ".schema", ".dump", &format!("SELECT * FROM `{NAME}`")] {
        assert!(microctl(daemon, &["sql", "-f", "csv", query]).await.done().contains(NAME), "a pipe is exact");
        // `script`, from util-linux, runs a command on a pseudo-terminal.
        let mut script = tokio::process::Command::new("script");
        script.args(["-qec", r#""$MICROCTL" sql -f csv "$QUERY""#, "/dev/null"]).stdin(Stdio::null());
        script.env("MICROCTL", microctl_command().as_std().get_program()).env("QUERY", query);
        let shown = finished(script.env("SHELL", "/bin/sh").env("MICROCLUSTER_STATE_DIR", daemon.dir())).await.done();
        assert!(is_escaped(&shown), "{shown:?}");
    }
}

#[tokio::test]
async fn a_file_that_is_no_sql_is_named() {
    let cluster = TestCluster::start(1).await;
    let daemon = cluster.any();
    for (input, named) in [
        (&b"SQLite format 3\0\x10\0"[..], "microctl restore"),
        (b"\x1f\x8b\x08\0\0", "decompress it"),
        (b"SET statement_timeout = 0;\nSET client_encoding = 'UTF8';\n", "PostgreSQL"),
        (b"id,name\n1,one\n", "--import"),
        (b"SELECT\xc2\xa01", "a no-break space"),
    ] {
        let said = load(daemon, input).await.failed();
        assert!(said.contains(named), "{said}");
    }
}

#[tokio::test]
async fn long_column_names_do_not_split_an_import() {
    let cluster = TestCluster::start(1).await;
    // With a statement for each row, the script would have 20 MB.
    let (daemon, name) = (cluster.any(), "answer_".repeat(300));
    daemon.sql(&format!("CREATE TABLE survey (id INTEGER PRIMARY KEY, {name} INTEGER NOT NULL)")).await;
    let rows: String = (1..=9_800).map(|id| format!("{id},3\n")).collect();
    let import = async |last: &str| {
        microctl_with(daemon, &["sql", "--import", "-", "survey", "--no-header"], &format!("{rows}{last}")).await
    };
    for (last, cause) in [("0,", "line 9801: the NOT NULL column"), ("1,3", "line 9801: UNIQUE")] {
        let error = import(last).await.failed();
        assert!(error.starts_with(cause), "{error}");
        assert_eq!(daemon.sql("SELECT count(*) FROM survey").await[0][0], 0);
    }
    assert_eq!(import("0,3").await.done(), "Rows affected: 9801\n");
}
