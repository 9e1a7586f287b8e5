//! Console handlers for users and their credentials.

use std::sync::Arc;

use microcluster::axum::Json;
use microcluster::axum::extract::{Path, State};
use microcluster_client::{Name, Secret, SqlGrant, UserRecord, UserRequest};
use serde::{Deserialize, Serialize};

use super::Console;
use super::response::ApiResult;
use crate::cli::security::users::{find, typo_warnings};
use crate::cli::terminal::program_name::named;

/// GET `/users`
pub(super) async fn users_list(State(console): State<Arc<Console>>) -> ApiResult<Vec<UserRecord>> {
    Ok(Json(console.client().users().await?))
}

/// GET `/grants`
pub(super) async fn grants_list(State(console): State<Arc<Console>>) -> ApiResult<Vec<SqlGrant>> {
    Ok(Json(console.client().sql_grants().await?))
}

#[derive(Deserialize)]
pub(super) struct NewUser {
    name: String,
    /// Names between commas or blanks.
    #[serde(default)]
    groups: String,
    /// Whether the user gets a token instead of an invitation.
    #[serde(default)]
    token: bool,
}

#[derive(Serialize)]
pub(super) struct Credential {
    secret: Secret,
    warnings: Vec<String>,
}

/// POST `/users`
pub(super) async fn user_add(State(console): State<Arc<Console>>, Json(user): Json<NewUser>) -> ApiResult<Credential> {
    let groups = user.groups.split([',', ' ']).filter(|group| !group.is_empty());
    let groups = groups.map(str::parse).collect::<Result<Vec<Name>, _>>()?;
    let kind = if user.token { UserRequest::token } else { UserRequest::invitation };
    let (client, request) = (console.client(), kind(user.name.parse()?).groups(groups));
    let secret = client.add_user(&request).await?;
    let warnings = typo_warnings(&client, &request.name, &request.groups).await;
    Ok(Json(Credential { secret, warnings: warnings.iter().map(|warning| named(warning)).collect() }))
}

/// DELETE `/users/{name}`
pub(super) async fn user_remove(State(console): State<Arc<Console>>, Path(name): Path<String>) -> ApiResult<()> {
    console.client().remove_user(&name.parse()?).await?;
    Ok(Json(()))
}

/// DELETE `/users/{name}/{fingerprint}`
pub(super) async fn credential_revoke(
    State(console): State<Arc<Console>>,
    Path((name, fingerprint)): Path<(String, String)>,
) -> ApiResult<()> {
    let (name, users) = (name.parse()?, console.client().users().await?);
    console.client().revoke_credential(&name, find(&users, &name, &fingerprint)?).await?;
    Ok(Json(()))
}
