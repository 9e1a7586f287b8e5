//! The OpenAPI 3.1 description, generated from the routes of the Core API and the application. A test generates the
//! REST reference, `doc/rest.md`, from it.

mod axum_types;
mod common_causes;
mod describe;
mod document;
#[cfg(test)]
mod markdown;
mod operation;
mod portable;
mod schemas;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use super::route::openapi_operation::{OpenApiOperation, Parameter, Success};
pub(super) use document::document;
pub use operation::{Describe, IntoOperation, Types};
