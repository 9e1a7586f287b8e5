//! The probe's SQL functions, and a route that runs statements in a transaction.

use microcluster::db::rusqlite::functions::FunctionFlags;
use microcluster::{Json, Result, State, db};

/// Writes may use `slug`. The function `shout` and the collation `by_length` are only for reads.
pub fn define_functions() -> Result<(), db::Error> {
    let flags = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_DETERMINISTIC;
    // Two registrations, because the connections that apply the log run each one that has a declared name.
    db::register_functions(move |connection| {
        connection.create_scalar_function("slug", 1, flags, |call| Ok(call.get::<String>(0)?.replace(' ', "-")))
    })?;
    db::register_functions(move |connection| {
        connection.create_scalar_function("shout", 1, flags, |call| Ok(call.get::<String>(0)?.to_uppercase()))?;
        connection.create_collation("by_length", |one, other| (one.len(), one).cmp(&(other.len(), other)))
    })?;
    db::declare_deterministic("slug");
    Ok(())
}

/// Returns the first column of all rows. `?1` is the latest of these values, and the failure of a statement that starts
/// with `TRY` does not abort the transaction.
pub async fn transaction_run(state: State, Json(statements): Json<Vec<String>>) -> Result<Json<Vec<String>>> {
    let run = move |transaction: &db::Transaction| {
        let mut values: Vec<String> = Vec::new();
        for statement in &statements {
            let sql = statement.trim_start_matches("TRY ");
            let rows = if sql.contains("?1") {
                transaction.execute(sql, [values.last().cloned()]).map(|_| Vec::new())
            } else if sql.starts_with("SELECT") || sql.contains("RETURNING") {
                transaction.query(sql, (), |row| row.get::<_, String>(0))
            } else {
                transaction.execute(sql, ()).map(|_| Vec::new())
            };
            match rows {
                Err(_) if sql != statement => values.push("failed".to_owned()),
                rows => values.extend(rows?),
            }
        }
        Ok(values)
    };
    Ok(Json(state.database()?.local_transaction(run).await?))
}
