//! Requests that are safe to repeat: a long one that is tracked, one with a cluster-wide lock, and a short write.

use std::fs::File;
use std::io::Write;
use std::time::Duration;

use microcluster::axum::http::Method;
use microcluster::{Endpoint, Json, Name, Once, Resources, Result, State, action};

/// Stands in for the time that a program would take.
const RESTART_TIME: Duration = Duration::from_secs(2);

pub(crate) fn add(resources: Resources) -> Resources {
    resources
        .endpoint(Endpoint::new("restart").post(action(service_restart).proxy_target().tracked()))
        .endpoint(Endpoint::new("restart-all").post(action(services_restart).exclusive("rollout")))
        .endpoint(Endpoint::new("serial").post(serial_increment))
}

/// POST `/1.0/restart`: restarts this member's service, which here only adds a line to `restarts.log`.
async fn service_restart(state: State) -> Result<Json<&'static str>> {
    let mut log = File::options().create(true).append(true).open(state.state_dir().join("restarts.log"))?;
    log.write_all(b"restarting\n")?;
    tokio::time::sleep(RESTART_TIME).await;
    Ok(Json("restarted"))
}

/// POST `/1.0/restart-all`: restarts the service of one member after the other, and returns their names.
async fn services_restart(state: State) -> Result<Json<Vec<Name>>> {
    let names: Vec<Name> = state.trusted_members().into_iter().map(|member| member.name).collect();
    for name in &names {
        let client = state.connect()?.member(name.as_str())?.client;
        client.once().query::<String>(Method::POST, "/1.0/restart", ()).await?;
    }
    Ok(Json(names))
}

/// POST `/1.0/serial`: increments the setting `serial`, and returns it.
async fn serial_increment(once: Once) -> Result<Json<i64>> {
    let sql = "INSERT INTO extended_table (key, value) VALUES ('serial', 1) \
               ON CONFLICT DO UPDATE SET value = value + 1 RETURNING CAST(value AS INTEGER)";
    Ok(Json(once.transaction(move |tx| Ok(tx.query_row(sql, (), |row| row.get(0))?)).await?))
}
