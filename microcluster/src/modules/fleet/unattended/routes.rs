//! The handler that tells `microctl status` why a daemon that initialises itself is not a member yet.

use std::sync::Arc;

use axum::Extension;
use http::Method;

use super::UnattendedStatus;
use crate::api::core_action::{Chapter, Route, core_action};
use crate::api::envelope::ApiResponse;

pub(crate) fn routes() -> Vec<Route> {
    Chapter::Internal
        .routes([core_action(Method::GET, "/core/internal/unattended", unattended_show).allowed_before_init()])
}

async fn unattended_show(Extension(status): Extension<Arc<UnattendedStatus>>) -> ApiResponse<Option<String>> {
    ApiResponse(status.0.lock().clone())
}
