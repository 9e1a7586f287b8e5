//! Console handlers that list, cancel and abandon an application's tracked requests.

use std::sync::Arc;

use microcluster::axum::Json;
use microcluster::axum::extract::{Path, State};
use microcluster_client::{OperationList, OperationRecord};

use super::Console;
use super::response::ApiResult;

const LISTED_MAX: u32 = 200;

/// GET `/operations`
pub(super) async fn operations_list(State(console): State<Arc<Console>>) -> ApiResult<OperationList> {
    Ok(Json(console.client().operations(None, LISTED_MAX).await?))
}

/// POST `/operations/{id}/cancel`
pub(super) async fn operation_cancel(
    State(console): State<Arc<Console>>,
    Path(id): Path<u64>,
) -> ApiResult<OperationRecord> {
    Ok(Json(console.client().cancel_operation(id).await?))
}

/// POST `/operations/{id}/abandon`
pub(super) async fn operation_abandon(
    State(console): State<Arc<Console>>,
    Path(id): Path<u64>,
) -> ApiResult<OperationRecord> {
    Ok(Json(console.client().abandon_operation(id).await?))
}
