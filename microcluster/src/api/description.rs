//! Serves the OpenAPI description of the route table and of the application's routes.

use std::sync::OnceLock;

use axum::response::Response;
use bytes::Bytes;
use http::StatusCode;
use serde_json::Value;

use crate::api::chapter::CHAPTERS;
use crate::api::core_action::{Chapter, EVERYWHERE, Route, RouteAccess, Success, get};
use crate::api::envelope::json_response;
use crate::api::openapi;
use crate::state::State;

pub(crate) fn routes() -> Vec<Route> {
    Chapter::Daemon.routes([get("/core/1.0/openapi.json", "Show the OpenAPI description", description_show)
        .on(EVERYWHERE)
        .callers(RouteAccess::Open)
        .allowed_before_init()
        .details("Covers the Core API, and the application's described routes on it.")
        .returns(Success::Json("This description as OpenAPI 3.1, without the envelope."))])
}

/// The response has no envelope, as tools expect it.
async fn description_show(state: State) -> Response {
    json_response(StatusCode::OK, state.components().openapi.text(|| state.components().route_table()))
}

/// The description for clients. It is made when the first client asks for it.
#[derive(Debug)]
pub(crate) struct Description {
    /// The routes of the application that have an operation.
    routes: Vec<Route>,
    document: OnceLock<Bytes>,
}

impl Description {
    pub fn new(routes: &[Route]) -> Description {
        let described = routes.iter().filter(|route| route.openapi.is_some());
        Description { routes: described.cloned().collect(), document: OnceLock::new() }
    }

    pub fn text(&self, core: impl FnOnce() -> Vec<Route>) -> Bytes {
        // Texts and numbers can always be written as JSON.
        let write = || serde_json::to_vec_pretty(&document(&core(), &self.routes)).unwrap_or_default().into();
        self.document.get_or_init(write).clone()
    }
}

/// The document of these routes of the Core API and of the application.
pub(super) fn document(core: &[Route], application: &[Route]) -> Value {
    openapi::document(core, &CHAPTERS, application)
}
