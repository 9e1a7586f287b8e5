//! The transaction that `microctl bench` measures. SQL over REST has no client code between its statements, so it
//! cannot exercise the SDK's transactions.

use microcluster_client::Empty;

use crate::api::core_action::{Chapter, Route, post};
use crate::api::envelope::{ApiResponse, EMPTY};
use crate::api::extract::Flags;
use crate::error::{Error, Result, of_given_sql};
use crate::state::State;

pub(crate) fn routes() -> Vec<Route> {
    Chapter::Database.routes([post("/core/control/bench", "Run one transaction of `microctl bench`", bench_increment)
        .on_socket()
        .bounded()
        .attached()
        .unlogged()
        .details("Reads and increments a row of the table `microctl_bench` in a closure transaction.")
        .query("row", "The row's id.")])
}

async fn bench_increment(state: State, flags: Flags) -> Result<ApiResponse<Empty>> {
    let row =
        flags.number("row")?.ok_or_else(|| Error::bad_request("the query parameter row is missing"))?.cast_signed();
    let node = state.node()?;
    let increment = node.app_db.local_transaction(move |tx| {
        let n: i64 = tx.query_row("SELECT n FROM microctl_bench WHERE id = ?1", [row], |row| row.get(0))?;
        tx.execute("UPDATE microctl_bench SET n = ?1 WHERE id = ?2", [n.wrapping_add(1), row])
    });
    increment.await.map_err(of_given_sql)?;
    Ok(EMPTY)
}
