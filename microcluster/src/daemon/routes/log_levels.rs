//! Handlers that show and change the daemon's log levels.

use microcluster_client::LogLevels;

use crate::api::core_action::{Chapter, Route, get, put};
use crate::api::envelope::ApiResponse;
use crate::api::extract::StrictBody;
use crate::error::{Error, Result};
use crate::state::State;

const LOG_ERRORS: &[(u16, &str)] = &[(404, "The application does not support changing log levels at runtime.")];

pub(crate) fn routes() -> Vec<Route> {
    Chapter::Daemon.routes([
        get("/core/1.0/daemon/log", "Show the daemon's log levels", log_levels_show)
            .allowed_before_init()
            .proxy_target()
            .fails_with(LOG_ERRORS),
        put("/core/1.0/daemon/log", "Change the daemon's log levels", log_levels_set)
            .without_quorum()
            .allowed_before_init()
            .proxy_target()
            .details("The levels apply until the daemon restarts.")
            .fails_with(LOG_ERRORS),
    ])
}

async fn log_levels_show(state: State) -> Result<ApiResponse<LogLevels>> {
    change(&state, None)
}

async fn log_levels_set(state: State, StrictBody(new): StrictBody<LogLevels>) -> Result<ApiResponse<LogLevels>> {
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
