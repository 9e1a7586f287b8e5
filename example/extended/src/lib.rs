//! The application: a resource that calls all peers, a table, a member job, API extensions, servers and hooks.

mod config_file;
mod hooks;
mod retries;
mod servers;

use std::time::Duration;

use microcluster::axum::http::Method;
use microcluster::client::Address;
use microcluster::{Builder, Endpoint, Error, Json, Notification, Resources, Result, Server, State};
use serde::{Deserialize, Serialize};

/// The timeout for a request to one member.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The schema migrations, oldest first. New releases append to the list.
const SCHEMA: [&str; 1] = [
    "CREATE TABLE extended_table (id INTEGER PRIMARY KEY AUTOINCREMENT, key TEXT NOT NULL UNIQUE, value TEXT NOT NULL)",
];

/// A message from one member to all others.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Extended {
    /// The member that sends the message.
    pub sender: Address,
    /// The text of the message.
    pub message: String,
}

/// Adds the application to a daemon builder.
pub fn product(builder: Builder) -> Builder {
    let resources = Resources::at("1.0")
        .endpoint(Endpoint::new("extended").post(extended_post))
        .endpoint(Endpoint::new("settings/{key}").put(config_file::setting_put));
    config_file::add(servers::add(builder))
        .version(env!("CARGO_PKG_VERSION"))
        .serves_sqlite_since_version(3, 54, 1)
        .schema(SCHEMA)
        .api_extensions(["custom_extension_a_0", "custom_extension_a_1"])
        .hooks(hooks::LoggingHooks)
        .broadcast_config_updates(true)
        .server("extended", Server::core_api().serve_unix().resources(retries::add(resources)))
}

/// POST `/1.0/extended`: sends the message to all other members, and returns one line per member.
async fn extended_post(
    state: State,
    Notification(is_notification): Notification,
    Json(message): Json<Option<Extended>>,
) -> Result<Json<String>> {
    let own_address = state.address().ok_or_else(|| Error::unavailable("this daemon is not a member of a cluster"))?;
    let Extended { sender, message } = message.unwrap_or(Extended { sender: own_address, message: String::new() });
    if is_notification {
        return Ok(Json(format!(
            "cluster member at address \"{own_address}\" received message {message:?} from cluster member at address \"{sender}\""
        )));
    }
    // To the other members, this member is the sender.
    let message = Extended { sender: own_address, message };
    let connect = state.connect()?;
    let responses = connect.fan_out(TIMEOUT, |member| {
        let message = message.clone();
        async move { member.client.query::<String>(Method::POST, "/1.0/extended", message).await }
    });
    let mut lines = String::new();
    for (name, response) in responses.await {
        match response {
            Ok(line) => lines.push_str(&format!("{line}\n")),
            Err(error) => lines.push_str(&format!("cluster member {name} did not answer: {error}\n")),
        }
    }
    Ok(Json(lines))
}
