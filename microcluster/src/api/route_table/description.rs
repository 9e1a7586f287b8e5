//! Serves the OpenAPI description of the route table and of the application's routes.

use std::sync::OnceLock;

use axum::response::Response;
use bytes::Bytes;
use http::StatusCode;
use serde_json::Value;

use super::{CHAPTERS, table};
use crate::api::envelope::json_response;
use crate::api::openapi;
use crate::api::route::Route;
use crate::state::State;

/// GET `/core/1.0/openapi.json`: without an envelope, as tools expect it.
pub(super) async fn description_show(state: State) -> Response {
    json_response(StatusCode::OK, state.components().openapi.text())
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

    pub fn text(&self) -> Bytes {
        // Texts and numbers can always be written as JSON.
        let write = || serde_json::to_vec_pretty(&document(&self.routes)).unwrap_or_default().into();
        self.document.get_or_init(write).clone()
    }
}

/// The document of the Core API with these routes of the application.
pub(in crate::api) fn document(application: &[Route]) -> Value {
    let chapters: Vec<_> = CHAPTERS.iter().map(|chapter| (chapter.name, chapter.about)).collect();
    openapi::document(&table(), &chapters, application)
}
