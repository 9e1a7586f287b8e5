//! Dumps a Go daemon's database as SQL. The Go daemon's own dump fails on booleans and reals and corrupts blobs, so
//! this module lets SQLite quote each row.

use microcluster::axum::http::Method;
use microcluster_client::{Client, Error, SqlRequest, SqlResults};
use serde_json::Value;

/// Where the daemon takes SQL, since its version 3.1 and before.
const SQL_PATHS: [&str; 2] = ["/core/control/sql", "/core/internal/sql"];
/// The rows of all tables come in one response, because only the queries of one request see the same state.
const RESPONSE_BYTES_MAX: usize = 1 << 30;

/// For each object of the schema its type, name and definition, the names of its columns, and an expression for a row.
const SCHEMA: &str = r#"SELECT o.type, o.name, o.sql,
    (SELECT group_concat('"' || name || '"', ',') FROM pragma_table_info(o.name)),
    (SELECT group_concat('quote("' || name || '")', ' || '','' || ') FROM pragma_table_info(o.name))
    FROM sqlite_master o WHERE o.sql NOT NULL AND o.name NOT LIKE 'sqlite\_%' ESCAPE '\' ORDER BY o.rowid"#;
/// The last numbers of AUTOINCREMENT. The rows of the other tables come first, because they change these numbers.
const SEQUENCES: [&str; 3] = ["sqlite_sequence", "name,seq", "quote(name) || ',' || quote(seq)"];

/// Whether a Go daemon responds. Each response of the other daemons has an id.
pub(super) async fn is_go_daemon(client: &Client) -> Result<bool, Error> {
    let response = client.query_raw(Method::GET, "/core/1.0", "").await?;
    Ok(!response.headers().contains_key("x-request-id"))
}

/// All tables of the application and of the daemon.
pub(super) async fn dump(client: &Client) -> Result<String, Error> {
    match dump_from(client, SQL_PATHS[0]).await {
        Err(Error::Status { code: 404, .. }) => dump_from(client, SQL_PATHS[1]).await,
        dump => dump,
    }
}

async fn dump_from(client: &Client, path: &str) -> Result<String, Error> {
    let schema = run(client, path, SCHEMA).await?.into_iter().next().unwrap_or_default();
    let objects: Vec<[&str; 5]> = schema.iter().map(|row| texts(row)).collect();
    let (tables, others): (Vec<_>, Vec<_>) = objects.into_iter().partition(|[kind, ..]| *kind == "table");
    let filled = tables.iter().map(|[_, name, _, columns, row]| [*name, *columns, *row]).chain([SEQUENCES]);
    // Without a semicolon in a text: the Go daemon takes each for the end of a query.
    let queries: Vec<String> = filled.clone().map(|[name, _, row]| format!("SELECT {row} FROM \"{name}\"")).collect();
    let rows = run(client, path, &queries.join(";")).await?;

    let mut text = "PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\n".to_owned();
    let mut add = |statement: &str| text.extend([statement, ";\n"]);
    tables.iter().for_each(|[_, _, sql, ..]| add(sql));
    for ([name, columns, _], rows) in filled.zip(&rows) {
        if name == SEQUENCES[0] {
            add("DELETE FROM sqlite_sequence");
        }
        for row in rows {
            let [values] = texts(row);
            add(&format!("INSERT INTO \"{name}\"({columns}) VALUES({values})"));
        }
    }
    others.iter().for_each(|[_, _, sql, ..]| add(sql));
    add("COMMIT");
    Ok(text)
}

/// The rows of each query.
async fn run(client: &Client, path: &str, queries: &str) -> Result<Vec<Vec<Vec<Value>>>, Error> {
    let client = client.response_limit(RESPONSE_BYTES_MAX);
    let results: SqlResults = client.query(Method::POST, path, SqlRequest::new(queries)).await?;
    Ok(results.results.into_iter().flatten().map(|result| result.rows.unwrap_or_default()).collect())
}

/// The first columns of a row. Views have no rows, so their last ones can be NULL.
fn texts<const COLUMNS: usize>(row: &[Value]) -> [&str; COLUMNS] {
    std::array::from_fn(|column| row.get(column).and_then(Value::as_str).unwrap_or_default())
}
