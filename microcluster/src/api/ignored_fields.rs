//! Names the unknown fields of a configuration change in its response.
//!
//! They are not rejected, because clients of the Go daemon and of other versions may send additional fields.

use axum::extract::{FromRequest, Request};
use axum::response::{IntoResponse, Response};
use futures_util::FutureExt;
use microcluster_client::Envelope;
use schemars::JsonSchema;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::envelope::ApiResponse;
use super::extract::{Body, parse_object};
use super::limits::body_limits::read_body;
use super::openapi::{Describe, Types};
use crate::error::Error;
use crate::state::State;

const WARNINGS_MAX: usize = 16;
/// The longest name that a warning quotes, in characters.
const NAME_LENGTH_MAX: usize = 48;

/// As [`Body`], with the fields that `T` lacks. `T` must serialize each field that has a value.
///
/// With `IS_MAP`, `null` is an object without fields: clients of the Go daemon write an empty map like this.
pub(super) struct CheckedBody<T, const IS_MAP: bool = false>(pub T, pub IgnoredFields);

/// One warning for each field.
#[must_use]
pub(super) struct IgnoredFields(Vec<String>);

/// A result, whose envelope has the field `warnings` if there are any.
#[derive(Serialize)]
pub(super) struct Changed<T> {
    #[serde(flatten)]
    envelope: Envelope<T>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

impl<T: DeserializeOwned + Serialize, const IS_MAP: bool> FromRequest<State> for CheckedBody<T, IS_MAP> {
    type Rejection = Error;

    fn from_request(request: Request, _state: &State) -> impl Future<Output = Result<Self, Error>> + Send {
        read_body(request).map(|bytes| {
            let bytes = bytes?;
            let json: &[u8] = if IS_MAP && bytes.trim_ascii() == b"null" { b"{}" } else { &bytes };
            let (change, mut ignored) = (parse_object::<T>(json)?, IgnoredFields(Vec::new()));
            let understood = serde_json::to_value(&change).map_err(|e| Error::internal(e.to_string()))?;
            ignored.find("", &parse_object(json)?, &understood);
            Ok(CheckedBody(change, ignored))
        })
    }
}

impl<T> Changed<T> {
    pub fn new(result: T, warnings: Vec<String>) -> Changed<T> {
        Changed { envelope: Envelope::success(result), warnings }
    }
}

impl IgnoredFields {
    pub fn added_to<T>(self, ApiResponse(result): ApiResponse<T>) -> Changed<T> {
        Changed::new(result, self.0)
    }

    fn find(&mut self, prefix: &str, sent: &Value, understood: &Value) {
        for (name, value) in sent.as_object().into_iter().flatten() {
            match understood.get(name) {
                Some(understood) => self.find(&format!("{prefix}{name}."), value, understood),
                // These values stand for an omitted field.
                None if value.is_null() || value == "" => {}
                None if self.0.len() == WARNINGS_MAX => return,
                None => self.0.push(format!(
                    "ignored the unknown field \"{prefix}{name:.NAME_LENGTH_MAX$}\"; check its spelling in the REST \
                     API reference"
                )),
            }
        }
    }
}

impl<T: Serialize> IntoResponse for Changed<T> {
    fn into_response(self) -> Response {
        axum::Json(self).into_response()
    }
}

impl<T: JsonSchema, const IS_MAP: bool> Describe for CheckedBody<T, IS_MAP> {
    fn describe_request(types: &mut Types) {
        Body::<T>::describe_request(types);
    }
}

impl<T: JsonSchema> Describe for Changed<T> {
    fn describe_response(types: &mut Types) {
        ApiResponse::<T>::describe_response(types);
    }
}
