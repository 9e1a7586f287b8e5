//! Extractors for an application's handlers. A value that cannot be parsed results in a 400 with the reason.

use std::sync::Arc;

use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::response::{IntoResponse, Response};
use http::request::Parts;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::query_string::{self, QueryTypes};
use crate::api::{RequestContext, enveloped, meter_replaced_body, parse_json, read_body};
use crate::db::Consistency;
use crate::error::Error;

/// A JSON value. As an extractor, it parses the request body regardless of its content type. As a response, it wraps
/// the value in the envelope.
///
/// With an error status, as in `(StatusCode::CONFLICT, Json(value))`, that is an error envelope with the value in
/// `metadata`. Its message is the value if that is a string, or the value's field `message` or `error`, or the status.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Json<T>(pub T);

/// Extracts the `{name}` path parameters: as one value, a tuple in path order, or a struct with matching field names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Path<T>(pub T);

/// Extracts the query string into a struct.
///
/// A `Vec` field collects a repeated key, as in `?name=a&name=b`; add `#[serde(default)]` to make it optional. `target`
/// selects a member, and is skipped unless the type accepts it, even with `#[serde(deny_unknown_fields)]`. On a route
/// without [`proxy_target`](crate::Action::proxy_target), a struct with that field makes it an ordinary parameter.
///
/// A `DELETE` request gets 400 for a parameter that the struct lacks, unless the handler has a second `Query` or a
/// `List`, or declares [`reads_query`](crate::Action::reads_query). Other methods ignore such a parameter, unless the
/// struct has `#[serde(deny_unknown_fields)]`.
///
/// A flattened struct ignores unknown parameters, and a `Vec` in it does not collect repeated keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Query<T>(pub T);

/// Extracts the value that the application passed to [`crate::Builder::shared`].
#[derive(Debug)]
pub struct Shared<T>(pub Arc<T>);

/// Extracts the last loaded value of a [cache](crate::Builder::cache), or responds with 503. For a value that includes
/// all acknowledged writes, call [`State::cached`](crate::State::cached).
#[derive(Debug)]
pub struct Cached<T>(pub Arc<T>);

impl<T: DeserializeOwned, S: Sync> FromRequest<S> for Json<T> {
    type Rejection = Error;

    async fn from_request(mut request: Request, _state: &S) -> Result<Self, Error> {
        meter_replaced_body(&mut request);
        parse_json(&read_body(request).await?).map(Json)
    }
}

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        enveloped(self.0)
    }
}

impl<T: DeserializeOwned + Send, S: Send + Sync> FromRequestParts<S> for Path<T> {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Error> {
        let path = axum::extract::Path::from_request_parts(parts, state).await;
        path.map(|axum::extract::Path(value)| Path(value)).map_err(|e| Error::new(e.status(), e.body_text()))
    }
}

impl<T: DeserializeOwned, S: Send + Sync> FromRequestParts<S> for Query<T> {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, Error> {
        if parts.uri.query().is_some() {
            QueryTypes::of(parts).add::<T>();
        }
        query_string::check_ignored_target::<T>(parts, std::any::type_name::<Self>())?;
        query_string::parse(parts).map(Query)
    }
}

impl<T: Send + Sync + 'static, S: Sync> FromRequestParts<S> for Shared<T> {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, Error> {
        let missing =
            || Error::internal(format!("the application has no shared value of type {}", std::any::type_name::<T>()));
        RequestContext::of(&parts.extensions)?.state.shared::<T>().map(Shared).ok_or_else(missing)
    }
}

impl<T: Send + Sync + 'static, S: Sync> FromRequestParts<S> for Cached<T> {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, Error> {
        let state = RequestContext::of(&parts.extensions)?.state.clone();
        state.cached(Consistency::Local).await.map(Cached)
    }
}
