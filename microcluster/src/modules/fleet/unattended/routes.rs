//! The handler that tells `microctl status` why a daemon that initialises itself is not a member yet.

use http::Method;

use crate::api::core_action::{Chapter, Route, core_action};
use crate::api::envelope::ApiResponse;
use crate::state::State;

pub(crate) fn routes() -> Vec<Route> {
    Chapter::Internal
        .routes([core_action(Method::GET, "/core/internal/unattended", unattended_show).allowed_before_init()])
}

async fn unattended_show(state: State) -> ApiResponse<Option<String>> {
    ApiResponse(state.components().unattended.0.lock().clone())
}
