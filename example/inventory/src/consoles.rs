//! `/1.0/machines/{name}/console`: the member that serves a machine's serial console.
//!
//! The row refers to `core_machines`, so a member that still serves a console cannot be removed, even if it is dead.

use microcluster::client::Empty;
use microcluster::{Error, Json, Name, Path, Result, State};

/// The migration for the table. `RESTRICT` is the veto.
pub(crate) const TABLE: &str = "CREATE TABLE consoles (
         machine TEXT PRIMARY KEY REFERENCES machines ON DELETE CASCADE,
         server INTEGER NOT NULL REFERENCES core_machines ON DELETE RESTRICT
     ) STRICT;
     CREATE INDEX consoles_by_server ON consoles (server)";

/// PUT `/1.0/machines/{name}/console`, with the member's name as the body.
pub(crate) async fn console_put(state: State, Path(name): Path<Name>, Json(member): Json<Name>) -> Result<Json<Empty>> {
    let sql = "REPLACE INTO consoles SELECT machine.name, server.id FROM machines machine, core_machines server
               WHERE machine.name = ?1 AND server.name = ?2 AND server.state = 'member'";
    match state.database()?.execute(sql, (name.as_str(), member.as_str())).await? {
        0 => Err(Error::not_found(format!("there is no machine {name}, or no member {member}"))),
        _ => Ok(Json(Empty {})),
    }
}
