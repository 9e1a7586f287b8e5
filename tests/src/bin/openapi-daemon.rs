//! A daemon with the usual forms of `operation`, for the clients in `tests/clients/generated`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;

use bytes::Bytes;
use clap::Parser;
use http::header::LOCATION;
use http::{HeaderName, StatusCode};
use microcluster::db::Consistency;
use microcluster::schemars::{self, JsonSchema};
use microcluster::{
    Access, Endpoint, Json, List, Name, OrNotFound, Page, Path, Query, Resources, Result, Server, State, operation,
};
use serde::{Deserialize, Serialize};

/// A daemon for tests of generated clients
#[derive(Parser)]
struct Arguments {
    /// State directory of this member
    #[arg(long)]
    state_dir: PathBuf,
    #[command(flatten)]
    options: microclusterd::daemon::Options,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct Disk {
    name: Name,
    bytes: u64,
    zone: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Names {
    #[serde(default)]
    name: Vec<Name>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct Settings {
    #[serde(default)]
    quota: Quota,
    #[serde(default)]
    policies: BTreeMap<Name, Policy>,
    #[serde(default)]
    notes: Vec<serde_json::Value>,
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
struct Quota {
    bytes: u64,
}

#[derive(Serialize, Deserialize, JsonSchema)]
enum Policy {
    /// No copies.
    Single,
    /// One copy.
    Mirror,
    /// This many copies.
    Copies(u8),
}

fn main() -> ExitCode {
    let Arguments { state_dir, options } = Arguments::parse();
    let disk = Endpoint::new("disks/{name}").get(operation("Show a disk", disk_show));
    let resources = Resources::at("1.0")
        .endpoint(Endpoint::new("disks").get(operation("List", disks_list)).post(operation("Add", disk_add)))
        .endpoint(disk.delete(operation("Remove a disk", disk_remove)))
        .endpoint(Endpoint::new("checks").get(operation("Check disks", disks_check).proxy_target()))
        .endpoint(Endpoint::new("settings").put(operation("Echo settings", async |settings: Json<Settings>| settings)))
        .endpoint(Endpoint::new("image").put(operation("Echo bytes", async |image: Bytes| image)))
        .endpoint(Endpoint::new("text").put(operation("Echo text", async |text: String| text)))
        .access(Access::User);
    options.run(state_dir, |builder| {
        builder
            .schema(["CREATE TABLE disks (name TEXT PRIMARY KEY, bytes INTEGER, zone TEXT)"])
            .server("store", Server::core_api().serve_unix().resources(resources))
    })
}

async fn disks_list(state: State, list: List) -> Result<Json<Page<Disk>>> {
    list.page(&state, "SELECT * FROM disks", "name").await
}

async fn disk_add(state: State, Json(disk): Json<Disk>) -> Result<(StatusCode, [(HeaderName, String); 1], Json<Disk>)> {
    state.database()?.execute("INSERT INTO disks VALUES (?1, ?2, ?3)", (&disk.name, disk.bytes, &disk.zone)).await?;
    Ok((StatusCode::CREATED, [(LOCATION, format!("/1.0/disks/{}", disk.name))], Json(disk)))
}

async fn disk_show(state: State, Path(name): Path<Name>) -> Result<Json<Disk>> {
    let sql = "SELECT * FROM disks WHERE name = ?1";
    let disk = state.database()?.query_row_as(Consistency::Linearizable, sql, [&name]).await?;
    disk.or_not_found("disk", &name).map(Json)
}

async fn disk_remove(state: State, Path(name): Path<Name>) -> Result<()> {
    state.database()?.execute("DELETE FROM disks WHERE name = ?1", [name]).await?;
    Ok(())
}

async fn disks_check(Query(Names { name }): Query<Names>) -> (StatusCode, Json<Vec<Name>>) {
    (if name.len() > 2 { StatusCode::UNPROCESSABLE_ENTITY } else { StatusCode::OK }, Json(name))
}
