//! The routes and their queries. This is plain axum and sqlx: the port does not change it.

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use axum::{Json, Router};
use serde::Serialize;
use sqlx::SqlitePool;

pub fn router(pool: SqlitePool) -> Router {
    Router::new().route("/", get(links_list)).route("/{name}", get(link_follow).put(link_add)).with_state(pool)
}

#[derive(Serialize, sqlx::FromRow)]
struct Link {
    name: String,
    url: String,
    visits: i64,
}

async fn links_list(State(pool): State<SqlitePool>) -> Result<Json<Vec<Link>>, Error> {
    let sql = "SELECT name, url, (SELECT count(*) FROM visits WHERE link = name) AS visits FROM links ORDER BY name";
    Ok(Json(sqlx::query_as(sql).fetch_all(&pool).await?))
}

async fn link_add(State(pool): State<SqlitePool>, Path(name): Path<String>, url: String) -> Result<StatusCode, Error> {
    if url.parse::<axum::http::Uri>().is_err() {
        return Ok(StatusCode::BAD_REQUEST);
    }
    sqlx::query("INSERT INTO links (name, url) VALUES (?, ?)").bind(name).bind(url).execute(&pool).await?;
    Ok(StatusCode::CREATED)
}

async fn link_follow(State(pool): State<SqlitePool>, Path(name): Path<String>) -> Result<Redirect, Error> {
    let mut tx = pool.begin().await?;
    let find = sqlx::query_scalar("SELECT url FROM links WHERE name = ?").bind(&name);
    let url: String = find.fetch_one(&mut *tx).await?;
    sqlx::query("INSERT INTO visits (link) VALUES (?)").bind(&name).execute(&mut *tx).await?;
    tx.commit().await?;
    Ok(Redirect::temporary(&to_ascii(&url)))
}

/// Percent-encodes the characters that a URL may contain, but a header may not.
fn to_ascii(url: &str) -> String {
    url.bytes()
        .map(|byte| if byte.is_ascii() { char::from(byte).to_string() } else { format!("%{byte:02X}") })
        .collect()
}

struct Error(sqlx::Error);

impl From<sqlx::Error> for Error {
    fn from(error: sqlx::Error) -> Self {
        Error(error)
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        match self.0 {
            sqlx::Error::RowNotFound => StatusCode::NOT_FOUND,
            sqlx::Error::Database(error) if error.is_unique_violation() => StatusCode::CONFLICT,
            error => {
                eprintln!("{error}");
                StatusCode::INTERNAL_SERVER_ERROR
            }
        }
        .into_response()
    }
}
