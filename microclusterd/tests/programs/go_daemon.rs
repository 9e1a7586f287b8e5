//! Tests `microctl sql .dump` against a fake Go daemon with the same routes, query splitting and responses.

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::process::Command;

use microcluster::db::rusqlite::{Connection, Row};
use serde_json::{Value, json};

const TABLES: &str = "
    CREATE TABLE core_cluster_members (id INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT);
    INSERT INTO core_cluster_members VALUES (1, 'g1'), (2, 'g2');
    CREATE TABLE services (id INTEGER PRIMARY KEY AUTOINCREMENT, enabled BOOLEAN, ratio REAL, data BLOB, \"order\" TEXT,
        member_id INTEGER REFERENCES core_cluster_members (id));
    INSERT INTO services VALUES (1, 1, 0.1, x'00ff27', 'it''s; two' || char(13, 10) || 'lines', 2),
        (2, NULL, 2.0, NULL, 'é', 1), (9, 0, 1, 'text', '', 1);
    DELETE FROM services WHERE id = 9;
    CREATE TABLE empty (a);
    CREATE INDEX services_by_order ON services (\"order\");
    CREATE VIEW on_members AS SELECT name FROM services s JOIN core_cluster_members m ON m.id = s.member_id;";

/// All rows of a query as text.
fn rows(database: &Connection, sql: &str) -> Vec<Vec<Option<String>>> {
    let mut statement = database.prepare(sql).unwrap();
    let columns = statement.column_count();
    let row = |row: &Row<'_>| (0..columns).map(|column| row.get::<_, Option<String>>(column)).collect();
    statement.query_map([], row).unwrap().collect::<Result<_, _>>().unwrap()
}

/// Responds to one request, and closes the connection.
fn response(mut stream: UnixStream, database: &Connection, path: &str) {
    let mut reader = BufReader::new(stream.try_clone().unwrap());
    let (mut head, mut length) = (String::new(), 0);
    while !head.ends_with("\r\n\r\n") {
        let start = head.len();
        reader.read_line(&mut head).unwrap();
        let line = head[start..].to_ascii_lowercase();
        length = line.strip_prefix("content-length:").map_or(length, |length| length.trim().parse().unwrap());
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body).unwrap();
    let (status, response) = if head.starts_with(&format!("POST {path} ")) {
        let request: Value = serde_json::from_slice(&body).unwrap();
        let queries = request["query"].as_str().unwrap().split(';');
        let result = |sql| json!({"type": "select", "columns": [], "rows": rows(database, sql), "rows_affected": 0});
        ("200 OK", json!({"type": "sync", "metadata": {"Results": queries.map(result).collect::<Vec<_>>()}}))
    } else {
        ("404 Not Found", json!({"type": "error", "error_code": 404, "error": "Not Found", "metadata": null}))
    };
    let response = response.to_string();
    let length = response.len();
    // The client hangs up early if it needs only the headers.
    write!(stream, "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{response}").ok();
}

#[test]
fn the_dump_of_a_go_daemon_has_every_value() {
    // Of version 3.1, and of the versions before.
    ["/core/control/sql", "/core/internal/sql"].into_iter().for_each(check_dump);
}

fn check_dump(path: &'static str) {
    let dir = tempfile::tempdir().unwrap();
    let listener = UnixListener::bind(dir.path().join("control.socket")).unwrap();
    std::thread::spawn(move || {
        let database = Connection::open_in_memory().unwrap();
        database.execute_batch(TABLES).unwrap();
        listener.incoming().for_each(|stream| response(stream.unwrap(), &database, path));
    });
    let output = Command::new(env!("CARGO_BIN_EXE_microctl"))
        .args(["sql", ".dump"])
        .env("MICROCLUSTER_STATE_DIR", dir.path())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");

    let (original, copy) = (Connection::open_in_memory().unwrap(), Connection::open_in_memory().unwrap());
    original.execute_batch(TABLES).unwrap();
    copy.execute_batch(&String::from_utf8(output.stdout).unwrap()).unwrap();
    for sql in [
        "SELECT quote(id), quote(enabled), quote(ratio), quote(data), \"order\", quote(member_id) FROM services",
        "SELECT name, quote(seq) FROM sqlite_sequence ORDER BY name",
        "SELECT type, name FROM sqlite_master ORDER BY name",
        "SELECT name FROM on_members ORDER BY name",
    ] {
        let expected = rows(&original, sql);
        assert!(!expected.is_empty());
        assert_eq!(rows(&copy, sql), expected, "{sql}");
    }
}
