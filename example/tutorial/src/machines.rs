//! `/1.0/machines`

use microcluster::db::Consistency;
use microcluster::{Access, Endpoint, Json, List, Name, OrNotFound, Page, Path, Resources, Result, State, operation};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize, JsonSchema)]
struct Machine {
    name: Name,
    /// The rack that the machine is installed in.
    rack: String,
}

pub fn resources() -> Resources {
    let all = Endpoint::new("machines")
        .get(operation("List the machines", list).access(Access::User))
        .post(operation("Add a machine", add).access(Access::group("operators")));
    let one = Endpoint::new("machines/{name}").get(operation("Show a machine", show).access(Access::User));
    Resources::at("1.0").endpoint(all).endpoint(one)
}

/// Also filters and pages: `?rack=r1&limit=50`.
async fn list(state: State, list: List) -> Result<Json<Page<Machine>>> {
    list.page(&state, "SELECT name, rack FROM machines", "name").await
}

async fn add(state: State, Json(machine): Json<Machine>) -> Result<Json<Machine>> {
    let sql = "INSERT INTO machines (name, rack) VALUES (?1, ?2)";
    state.database()?.execute(sql, (machine.name.as_str(), &machine.rack)).await?;
    Ok(Json(machine))
}

async fn show(state: State, Path(name): Path<Name>) -> Result<Json<Machine>> {
    let sql = "SELECT name, rack FROM machines WHERE name = ?1";
    let machine = state.database()?.query_as(Consistency::Linearizable, sql, (name.as_str(),)).await?.pop();
    Ok(Json(machine.or_not_found("machine", &name)?))
}
