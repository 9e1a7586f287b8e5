//! Handlers that show and change the daemon's log levels.

use microcluster_client::LogLevels;

use crate::api::envelope::ApiResponse;
use crate::api::extract::StrictBody;
use crate::error::{Error, Result};
use crate::state::State;

/// GET `/core/1.0/daemon/log`
pub async fn log_levels_show(state: State) -> Result<ApiResponse<LogLevels>> {
    change(&state, None)
}

/// PUT `/core/1.0/daemon/log`
pub async fn log_levels_set(state: State, StrictBody(new): StrictBody<LogLevels>) -> Result<ApiResponse<LogLevels>> {
    change(&state, Some(&new.levels))
}

fn change(state: &State, new: Option<&str>) -> Result<ApiResponse<LogLevels>> {
    let fixed = || {
        Error::not_found("this application does not support changing log levels at runtime (see Builder::log_levels)")
    };
    let log = state.components().optional.log_levels.as_ref().ok_or_else(fixed)?;
    let levels = (log.0)(new).map_err(Error::bad_request)?;
    if new.is_some() {
        tracing::info!(levels, "log levels changed");
    }
    Ok(ApiResponse(LogLevels::new(levels)))
}
