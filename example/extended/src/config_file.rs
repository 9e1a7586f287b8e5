//! A member job that keeps a file on every member equal to a table, and a handler that waits for it.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use microcluster::db::Consistency;
use microcluster::{Builder, Error, Json, Name, Path, Result, State};

const JOB: &str = "config";
/// Changes of the table take effect immediately. The interval only undoes manual edits of the file.
const INTERVAL: Duration = Duration::from_mins(1);
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) fn add(builder: Builder) -> Builder {
    builder.member_job(JOB, ["extended_table"], INTERVAL, render)
}

/// PUT `/1.0/settings/{key}`: stores a setting, and reports for each member whether its file has it.
pub(crate) async fn setting_put(
    state: State,
    Path(key): Path<String>,
    Json(value): Json<String>,
) -> Result<Json<BTreeMap<Name, String>>> {
    state.database()?.execute("REPLACE INTO extended_table (key, value) VALUES (?1, ?2)", (key, value)).await?;
    let results = state.wait_for_job(JOB, WAIT_TIMEOUT).await;
    let describe = |result: Result<()>| result.map_or_else(|error| error.to_string(), |()| "applied".to_owned());
    Ok(Json(results.into_iter().map(|(member, result)| (member, describe(result))).collect()))
}

async fn render(state: State) -> Result<()> {
    let sql = "SELECT key, value FROM extended_table ORDER BY key";
    let rows: Vec<(String, String)> = state.database()?.query_as(Consistency::Local, sql, ()).await?;
    let text: String = rows.iter().map(|(key, value)| format!("{key:?} = {value:?}\n")).collect();
    // Renamed into place, so that readers never see half a file.
    let (draft, file) = (state.state_dir().join("extended.conf.new"), state.state_dir().join("extended.conf"));
    let written = fs::write(&draft, text).and_then(|()| fs::rename(draft, file));
    written.map_err(|error| Error::internal("cannot write extended.conf").caused_by(error))
}
