//! `/1.0/reservations`

use microcluster::client::Empty;
use microcluster::db::Consistency;
use microcluster::{Access, Caller, Endpoint, Error, Json, List, Name, Page, Resources, Result, State, operation};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize, JsonSchema)]
struct Reservation {
    machine: Name,
    holder: String,
    until: String,
}

#[derive(Deserialize, JsonSchema)]
struct NewReservation {
    machine: Name,
    seconds: u32,
}

pub fn resources() -> Resources {
    let all = Endpoint::new("reservations")
        .get(operation("List the reservations", list).access(Access::User))
        .post(operation("Reserve a machine", reserve).access(Access::User));
    Resources::at("1.0").endpoint(all)
}

async fn list(state: State, list: List) -> Result<Json<Page<Reservation>>> {
    list.page(&state, "SELECT machine, holder, until FROM reservations", "machine").await
}

/// Reserves a machine, or changes the end of the caller's reservation.
async fn reserve(state: State, caller: Caller, Json(new): Json<NewReservation>) -> Result<Json<Empty>> {
    let holder = match caller {
        Caller::User(user) => user.name.to_string(),
        _ => "the operator".to_owned(),
    };
    let sql = "INSERT INTO reservations VALUES (?1, ?2, strftime('%FT%TZ', 'now', ?3 || ' seconds'))
               ON CONFLICT DO UPDATE SET until = excluded.until WHERE holder = excluded.holder";
    match state.database()?.execute(sql, (new.machine.as_str(), holder, new.seconds)).await? {
        0 => Err(Error::conflict(format!("another user has reserved {}", new.machine))),
        _ => Ok(Json(Empty {})),
    }
}

/// Deletes expired reservations.
pub async fn expire(state: State) -> Result<()> {
    let database = state.database()?;
    // Check first: a local read is cheap, but a write costs an fsync on every member.
    let sql = "SELECT count(*) FROM reservations WHERE until <= strftime('%FT%TZ')";
    if database.query_as::<u64>(Consistency::Local, sql, ()).await? != [0] {
        database.execute("DELETE FROM reservations WHERE until <= strftime('%FT%TZ')", ()).await?;
    }
    Ok(())
}
