//! `/1.0/members/{name}/drain`: moves a member's consoles to another one, so that it can be removed.
//!
//! The request is tracked, so its client sees the progress, and can cancel it.

use std::time::Duration;

use microcluster::db::Consistency;
use microcluster::{Error, Json, Name, OrNotFound, Path, Result, State};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

const COUNT: &str = "SELECT (SELECT count(*) FROM consoles WHERE server = id) FROM core_machines WHERE name = ?1";
const MOVE_ONE: &str = "UPDATE consoles SET server = other.id FROM core_machines other
    WHERE other.name = ?2 AND other.name <> ?1 AND other.state = 'member'
        AND machine = (SELECT min(machine) FROM consoles JOIN core_machines ON server = id WHERE name = ?1)";

/// A request to move all consoles of a member.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Drain {
    /// The member that takes them over.
    pub to: Name,
    /// The time between two consoles, so that their users do not all reconnect at the same moment.
    pub pause_ms: u32,
}

/// POST `/1.0/members/{name}/drain`: returns the number of moved consoles.
pub(crate) async fn member_drain(state: State, Path(name): Path<Name>, Json(drain): Json<Drain>) -> Result<Json<u64>> {
    let (database, mut moved) = (state.database()?, 0);
    loop {
        let left = database.query_row_as::<u64>(Consistency::Linearizable, COUNT, (name.as_str(),)).await?;
        let left = left.or_not_found("member", &name)?;
        state.progress("moving consoles", moved, moved + left);
        if left == 0 {
            return Ok(Json(moved));
        }
        let pause = tokio::time::sleep(Duration::from_millis(if moved == 0 { 0 } else { drain.pause_ms.into() }));
        if state.cancellation().run_until_cancelled(pause).await.is_none() {
            return Err(Error::conflict(format!(
                "the drain has stopped, and {name} still serves {left} of its consoles"
            )));
        }
        match database.execute(MOVE_ONE, (name.as_str(), drain.to.as_str())).await? {
            0 => return Err(Error::not_found(format!("there is no other member {}", drain.to))),
            _ => moved += 1,
        }
    }
}
