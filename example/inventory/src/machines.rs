//! `/1.0/machines`: the machines, their labels and whether they are up.

use std::collections::BTreeMap;
use std::time::Duration;

use microcluster::client::{Empty, Timestamp};
use microcluster::db::Consistency;
use microcluster::{Json, List, Metrics, Name, OrNotFound, Page, Path, Query, Result, State};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

/// A machine.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Machine {
    /// The machine's name.
    pub name: Name,
    /// The rack that it is in.
    pub rack: String,
    /// Whether its agent has sent a recent heartbeat.
    pub status: Status,
    /// Its labels, such as `gpu=a100`.
    pub labels: BTreeMap<String, String>,
    /// The user who has reserved it.
    pub holder: Option<String>,
    /// When the reservation expires.
    pub until: Option<Timestamp>,
}

/// Whether a machine's agent has sent a recent heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    /// The last heartbeat is recent.
    Up,
    /// There is no recent heartbeat.
    Down,
}

/// The fields of a machine that an operator sets.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct NewMachine {
    /// The rack that it is in.
    #[serde(default)]
    pub rack: String,
    /// Its labels.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
}

/// An agent's heartbeat.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Beat {
    /// The machine is marked down if the next heartbeat does not arrive within this period.
    pub period_seconds: u64,
}

const MACHINES: &str = "SELECT name, rack, status, labels, holder, until
                        FROM machines LEFT JOIN reservations ON machine = name";

/// GET `/1.0/machines?rack=r1&status=up&after=h7&limit=50`
pub(crate) async fn machines_list(state: State, list: List) -> Result<Json<Page<Machine>>> {
    list.page(&state, MACHINES, "name").await
}

/// GET `/1.0/labels/{label}/{value}`
pub(crate) async fn machines_labelled(
    state: State,
    Path((label, value)): Path<(String, String)>,
    list: List,
) -> Result<Json<Page<Machine>>> {
    list.page_with(&state, &format!("{MACHINES} WHERE labels ->> ?1 = ?2"), (label, value), "name").await
}

/// GET `/1.0/machines/{name}`
pub(crate) async fn machine_show(state: State, Path(name): Path<Name>) -> Result<Json<Machine>> {
    let sql = format!("{MACHINES} WHERE name = ?1");
    let machine = state.database()?.query_as(Consistency::Linearizable, &sql, (name.as_str(),)).await?.pop();
    Ok(Json(machine.or_not_found("machine", &name)?))
}

/// PUT `/1.0/machines/{name}`
pub(crate) async fn machine_put(
    state: State,
    Path(name): Path<Name>,
    Json(new): Json<NewMachine>,
) -> Result<Json<Machine>> {
    let sql = "INSERT INTO machines (name, rack, labels) VALUES (?1, ?2, ?3)
               ON CONFLICT DO UPDATE SET rack = excluded.rack, labels = excluded.labels";
    state.database()?.execute(sql, (name.as_str(), new.rack, json!(new.labels).to_string())).await?;
    machine_show(state, Path(name)).await
}

/// DELETE `/1.0/machines/{name}`
pub(crate) async fn machine_remove(state: State, Path(name): Path<Name>) -> Result<Json<Empty>> {
    let removed = state.database()?.execute("DELETE FROM machines WHERE name = ?1", (name.as_str(),)).await?;
    (removed > 0).then_some(Json(Empty {})).or_not_found("machine", &name)
}

/// POST `/1.0/machines/{name}/beat?period_seconds=30`
pub(crate) async fn machine_beat(
    state: State,
    Path(name): Path<Name>,
    Query(beat): Query<Beat>,
) -> Result<Json<Empty>> {
    let database = state.database()?;
    let status = async |consistency| {
        database.query_as(consistency, "SELECT status FROM machines WHERE name = ?1", (name.as_str(),)).await
    };
    // The own replica costs nothing, but it may lack a new machine. So only the cluster can say that there is none.
    let status: Option<Status> = match status(Consistency::Local).await?.pop() {
        None => status(Consistency::Linearizable).await?.pop(),
        outcome => outcome,
    };
    let status = status.or_not_found("machine", &name)?;
    state.presence("machines").beat(name.as_str(), Duration::from_secs(beat.period_seconds)).await?;
    // Only the first beat writes, so that thousands of agents cost the cluster nothing.
    if status == Status::Down {
        database.execute("UPDATE machines SET status = 'up' WHERE name = ?1", (name.as_str(),)).await?;
    }
    Ok(Json(Empty {}))
}

/// Runs on one member when a machine has sent no heartbeat for a whole period.
pub(crate) async fn machine_absent(state: State, name: String) -> Result<()> {
    state.database()?.execute("UPDATE machines SET status = 'down' WHERE name = ?1", (name,)).await?;
    Ok(())
}

/// Counts the machines and the reservations for `/core/1.0/metrics`.
pub(crate) async fn measure(state: State, metrics: Metrics) -> Result<()> {
    let database = state.database()?;
    let sql = "SELECT status, count(*) FROM machines GROUP BY status";
    for (status, count) in database.query_as::<(String, f64)>(Consistency::Local, sql, ()).await? {
        metrics.gauge("inventory_machines", "Machines").with("status", status).set(count);
    }
    let count: Option<f64> =
        database.query_as(Consistency::Local, "SELECT count(*) FROM reservations", ()).await?.pop();
    metrics.gauge("inventory_reservations", "Reserved machines").set(count.unwrap_or_default());
    Ok(())
}
