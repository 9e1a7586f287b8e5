//! The OpenAPI 3.1 description, generated from the routes of the Core API and the application. A test generates the
//! REST reference, `doc/rest.md`, from it.

mod axum_types;
mod describe;
mod document;
#[cfg(test)]
mod markdown;
mod operation;
mod portable;
mod schemas;
#[cfg(test)]
pub(crate) mod tests;

use axum::response::Response;
use http::StatusCode;

use super::envelope::json_response;
use crate::error::{Error, Result};
use crate::state::State;

pub(crate) use document::Description;
pub use operation::{Describe, IntoOperation, Types};
pub(crate) use operation::{Operation, Parameter, Success};

/// GET `/core/1.0/openapi.json`: without an envelope, as tools expect it.
pub(super) async fn description_show(state: State) -> Result<Response> {
    let missing = || Error::internal("the daemon has no OpenAPI description");
    let description = state.shared::<Description>().ok_or_else(missing)?;
    Ok(json_response(StatusCode::OK, description.text()))
}
