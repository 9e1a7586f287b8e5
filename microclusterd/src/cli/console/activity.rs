//! Console handlers that list and cancel running statements.

use std::sync::Arc;

use microcluster::axum::Json;
use microcluster::axum::extract::{Path, State};
use microcluster_client::RunningStatement;

use super::Console;
use super::response::ApiResult;

/// GET `/activity`
pub(super) async fn activity_list(State(console): State<Arc<Console>>) -> ApiResult<Vec<RunningStatement>> {
    Ok(Json(console.client().running_statements().await?))
}

/// DELETE `/activity/{id}`
pub(super) async fn statement_cancel(State(console): State<Arc<Console>>, Path(id): Path<String>) -> ApiResult<()> {
    console.client().cancel_statement(&id).await?;
    Ok(Json(()))
}
