//! Console handlers that add and remove members, and decide on waiting machines.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use microcluster::axum::Json;
use microcluster::axum::extract::{Path, Query, State};
use microcluster_client::{Approval, Error, Name, Secret, Timestamp};
use serde::{Deserialize, Serialize};

use super::Console;
use super::response::ApiResult;
use crate::cli::membership::tokens;
use crate::cli::terminal::exit_code::about_member;
use crate::cli::terminal::program_name::named;

/// How long a new machine may take to join.
const TOKEN_TIME: Duration = Duration::from_hours(3);

#[derive(Deserialize)]
pub(super) struct Removal {
    #[serde(default)]
    force: bool,
}

/// DELETE `/members/{name}`
pub(super) async fn member_remove(
    State(console): State<Arc<Console>>,
    Path(name): Path<String>,
    Query(removal): Query<Removal>,
) -> ApiResult<Vec<String>> {
    let name = name.parse()?;
    let warnings = console.client().remove_cluster_member_with_warnings(&name, removal.force, false).await;
    Ok(Json(warnings.map_err(about_member(&name)).map_err(with_checkbox)?))
}

/// Names the dialog's checkbox in place of the flag. A command in backticks stays as it is.
fn with_checkbox(error: Error) -> Error {
    let (Some(code), Error::Status { message, .. }) = (error.code(), &error) else { return error };
    let reword = |(index, part): (usize, &str)| match index % 2 {
        0 => part.replace("--force", "the Force checkbox"),
        _ => part.to_owned(),
    };
    Error::status(code, message.split('`').enumerate().map(reword).collect::<Vec<_>>().join("`"))
}

#[derive(Deserialize)]
pub(super) struct NewMember {
    name: String,
}

#[derive(Serialize)]
pub(super) struct Command {
    command: Secret,
    /// `None` for a token that never expires.
    expires_at: Option<Timestamp>,
    is_new: bool,
}

/// POST `/tokens`: the command that joins a new machine. It has the unused token of this name if there is one.
pub(super) async fn token_add(
    State(console): State<Arc<Console>>,
    Json(NewMember { name }): Json<NewMember>,
) -> ApiResult<Command> {
    let name: Name = name.parse()?;
    let client = console.client();
    let conflict = match tokens::add(&client, &name, TOKEN_TIME).await {
        Ok(_) => None,
        Err(error) if error.code() == Some(409) => Some(error),
        Err(error) => return Err(error.into()),
    };
    // Only the list has the expiry, which is in cluster time.
    let listed = client.tokens().await.context("the token exists, but cannot be read; repeat the request")?;
    let is_new = conflict.is_none();
    let Some(token) = listed.into_iter().find(|token| token.name == name) else {
        return Err(conflict.map_or_else(|| anyhow!("the new token was already used or revoked"), Into::into).into());
    };
    let command = named(&format!("microctl --state-dir <DIR> init {name} <IP:PORT> --token {}", token.token.expose()));
    let expires_at = Some(token.expires_at).filter(|time| !time.is_zero());
    Ok(Json(Command { command: command.into(), expires_at, is_new }))
}

/// POST `/machines/{fingerprint}`: without a name, the cluster chooses one.
pub(super) async fn machine_approve(
    State(console): State<Arc<Console>>,
    Path(machine): Path<String>,
    Json(NewMember { name }): Json<NewMember>,
) -> ApiResult<()> {
    let name = (!name.is_empty()).then(|| name.parse::<Name>()).transpose()?;
    let (client, approval) = (console.client(), name.clone().map_or_else(Approval::default, Approval::named));
    match (client.approve(&machine.parse()?, &approval).await, name) {
        (Ok(_), _) => Ok(Json(())),
        // The daemon calls a member a "remote", which clients of the Go daemon expect.
        (Err(error), Some(name)) if error.code() == Some(409) && client.cluster_member(&name).await.is_ok() => {
            let message =
                format!("a member named {name} already exists; use another name, or remove it first with --keep-rows");
            Err(Error::status(409, message).into())
        }
        (Err(error), _) => Err(error.into()),
    }
}

/// DELETE `/machines/{fingerprint}`
pub(super) async fn machine_reject(State(console): State<Arc<Console>>, Path(machine): Path<String>) -> ApiResult<()> {
    console.client().refuse(&machine.parse()?).await?;
    Ok(Json(()))
}
