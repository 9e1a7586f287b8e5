//! A notes application in several releases, each of which can serve on the schema of the first.

use microcluster::db::Consistency;
use microcluster::{
    Builder, Endpoint, Json, Module, Path, Resources, Response, Result, SchemaUpdate, Server, State, action, feed,
};

const FIRST: &str = "CREATE TABLE notes (id INTEGER PRIMARY KEY, draft TEXT)";
const SECOND: &str = "ALTER TABLE notes ADD COLUMN author TEXT; CREATE TABLE tags (name TEXT PRIMARY KEY)";
/// Fails while two notes have the same author.
const THIRD: &str = "ALTER TABLE notes DROP COLUMN draft; CREATE UNIQUE INDEX authors ON notes (author)";

/// Release 2 adds authors, tags and a module, 3 drops a column, and 4 has an update that is a function.
pub fn describe(builder: Builder, release: usize) -> Builder {
    let fourth = SchemaUpdate::named_function("add titles", |tx| {
        tx.execute("ALTER TABLE notes ADD COLUMN title TEXT", ()).map(drop)
    });
    let schema = [FIRST.into(), SECOND.into(), THIRD.into(), fourth];
    let mut builder = builder
        .version(format!("{release}.0"))
        .schema(schema.into_iter().take(release))
        .serves_schema_since(1)
        .feed("notes", ["notes"]);
    let mut resources = Resources::at("1.0")
        .allowed_during_shutdown()
        .endpoint(Endpoint::new("notes/{id}").get(note_count).put(note_add))
        .endpoint(Endpoint::new("changes/notes").get(feed("notes")));
    if release >= 2 {
        let labels = Module::new("labels").schema(["CREATE TABLE labels (name TEXT)"]).serves_schema_since(0);
        builder = builder.module(labels).api_extensions(["tags"]).feed("tags", ["tags"]);
        resources = resources
            .endpoint(Endpoint::new("tags").get(action(tags_count).needs_schema(2)))
            .endpoint(Endpoint::new("tags/count").get(action(tags_count).needs_extension("tags")))
            .endpoint(Endpoint::new("labels/version").get(labels_version))
            .endpoint(Endpoint::new("changes/tags").get(feed("tags")));
    }
    builder.server("notes", Server::core_api().serve_unix().resources(resources))
}

/// Every other note is written in a transaction.
async fn note_add(state: State, Path(id): Path<i64>) -> Result<Response> {
    let sql = match state.schema_version() {
        1 => "INSERT INTO notes (id) VALUES (?1)",
        _ => "INSERT INTO notes (id, author) VALUES (?1, 'author ' || ?1)",
    };
    let database = state.database()?;
    match id % 2 {
        0 => database.execute(sql, [id]).await?,
        _ => database.local_transaction(move |tx| tx.execute(sql, [id])).await?,
    };
    Ok(Response::empty())
}

async fn note_count(state: State, Path(id): Path<i64>) -> Result<Json<i64>> {
    count(&state, &format!("notes WHERE id = {id}")).await
}

async fn tags_count(state: State) -> Result<Json<i64>> {
    count(&state, "tags").await
}

async fn labels_version(state: State) -> Json<u64> {
    Json(state.module_schema_version("labels"))
}

async fn count(state: &State, rows: &str) -> Result<Json<i64>> {
    let (database, sql) = (state.database()?, format!("SELECT count(*) FROM {rows}"));
    let count = database.query_row(Consistency::Linearizable, &sql, (), |row| row.get(0)).await?;
    Ok(Json(count.unwrap_or_default()))
}
