//! `/1.0/machines/{name}/reservation`: exclusive reservations that expire.

use microcluster::client::Empty;
use microcluster::db::Consistency;
use microcluster::{Caller, Error, Json, Name, Path, Result, State};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::machines::{Machine, machine_show};

const SECONDS_MAX: u32 = 30 * 24 * 3600;

/// A request to reserve a machine.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Reservation {
    /// The duration from now, at most 30 days.
    pub seconds: u32,
}

/// PUT `/1.0/machines/{name}/reservation`: reserves the machine, or extends the caller's reservation.
pub(crate) async fn reservation_put(
    state: State,
    caller: Caller,
    Path(name): Path<Name>,
    Json(Reservation { seconds }): Json<Reservation>,
) -> Result<Json<Machine>> {
    if !(1..=SECONDS_MAX).contains(&seconds) {
        return Err(Error::bad_request(format!("a reservation lasts 1 to {SECONDS_MAX} seconds, not {seconds}")));
    }
    let sql = "INSERT INTO reservations
               SELECT name, ?2, strftime('%FT%TZ', 'now', ?3 || ' seconds') FROM machines WHERE name = ?1
               ON CONFLICT DO UPDATE SET until = excluded.until WHERE holder = excluded.holder";
    let reserved = state.database()?.execute(sql, (name.as_str(), holder(&caller), seconds)).await?;
    let Json(machine) = machine_show(state, Path(name)).await?;
    if reserved == 0 { Err(taken(&machine)) } else { Ok(Json(machine)) }
}

/// The error for a machine that another user has reserved. That reservation may have expired in the meantime.
fn taken(Machine { name, holder, until, .. }: &Machine) -> Error {
    Error::conflict(match (holder, until) {
        (Some(holder), Some(until)) => format!("{holder} has reserved {name} until {until}"),
        _ => format!("another user had reserved {name} until a moment ago; try again"),
    })
}

/// DELETE `/1.0/machines/{name}/reservation`
pub(crate) async fn reservation_end(state: State, caller: Caller, Path(name): Path<Name>) -> Result<Json<Empty>> {
    let sql = "DELETE FROM reservations WHERE machine = ?1 AND holder = ?2";
    match state.database()?.execute(sql, (name.as_str(), holder(&caller))).await? {
        0 => Err(Error::not_found(format!("{} has not reserved {name}", holder(&caller)))),
        _ => Ok(Json(Empty {})),
    }
}

/// The job that removes expired reservations.
pub(crate) async fn expire(state: State) -> Result<()> {
    let database = state.database()?;
    // A look at the own replica is free. A write costs each member a sync of its disk.
    let sql = "SELECT count(*) FROM reservations WHERE until <= strftime('%FT%TZ')";
    if database.query_as::<u64>(Consistency::Local, sql, ()).await? != [0] {
        database.execute("DELETE FROM reservations WHERE until <= strftime('%FT%TZ')", ()).await?;
    }
    Ok(())
}

fn holder(caller: &Caller) -> String {
    match caller {
        Caller::User(user) => user.name.to_string(),
        Caller::Member(name) => name.to_string(),
        // The control socket of a member.
        _ => "root".into(),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::Status;

    #[test]
    fn a_reservation_that_has_just_ended_was_in_the_way_too() {
        let (name, rack, labels) = ("h1".parse().unwrap(), String::new(), BTreeMap::new());
        let free = Machine { name, rack, status: Status::Up, labels, holder: None, until: None };
        let until = Some("2030-01-01T00:00:00Z".parse().unwrap());
        let reserved = Machine { holder: Some("alice".into()), until, ..free.clone() };
        for (machine, reason) in [(free, "try again"), (reserved, "alice has reserved h1 until 2030")] {
            let rejected = taken(&machine);
            assert_eq!(rejected.status(), 409);
            assert!(rejected.message().contains(reason), "{rejected}");
        }
    }
}
