//! Describes the extractors and responses that axum provides.

use std::borrow::Cow;

use axum::body::{Body, Bytes};
use axum::extract::{ConnectInfo, Path, Query, RawPathParams, RawQuery, Request, State, WebSocketUpgrade};
use axum::response::{AppendHeaders, Html, NoContent, Redirect, Sse};
use axum::{Extension, Json};
use http::request::Parts;
use http::{Extensions, HeaderMap, Method, Response, StatusCode, Uri, Version};
use schemars::{JsonSchema, SchemaGenerator};

use super::operation::{Describe, Types};
use crate::api::route::openapi_operation::Success;

pub(super) const BINARY: &str = "application/octet-stream";
const TEXT: &str = "text/plain";

/// Each line has the generic parameters, the type, and the fields that it sets as an argument and as a result.
macro_rules! describe {
    ($([$($generic:tt)*] $type:ty
        $(, argument($($in_field:ident = $in_value:expr),*))? $(, result($out_field:ident = $out_value:expr))?;
    )*) => {$(
        impl<$($generic)*> Describe for $type {
            $(fn describe_request(Types(operation): &mut Types) {
                $(operation.$in_field = $in_value;)*
            })?

            $(fn describe_response(Types(operation): &mut Types) {
                operation.$out_field = $out_value;
            })?
        }
    )*};
}

describe! {
    [T: JsonSchema] Json<T>, argument(body = Some(SchemaGenerator::subschema_for::<T>)),
        result(success = Success::Bare(SchemaGenerator::subschema_for::<T>));
    [] String, argument(has_raw_body = true), result(success = Success::Text(TEXT, "Done."));
    [] &'static str, result(success = Success::Text(TEXT, "Done."));
    [] Cow<'static, str>, result(success = Success::Text(TEXT, "Done."));
    [T] Html<T>, result(success = Success::Text("text/html", "Done."));
    [S] Sse<S>, result(success = Success::Text("text/event-stream", "Server-sent events."));
    [] Bytes, argument(has_raw_body = true), result(success = Success::File(BINARY, "Done."));
    [] Body, argument(has_raw_body = true), result(success = Success::File(BINARY, "Done."));
    [] Vec<u8>, result(success = Success::File(BINARY, "Done."));
    [] &'static [u8], result(success = Success::File(BINARY, "Done."));
    [] Request, argument(has_raw_body = true, is_body_optional = true);
    [] WebSocketUpgrade, argument(is_websocket = true);
    [B] Response<B>, result(sets_status = true);
    [] StatusCode, result(sets_status = true);
    [] NoContent, result(sets_status = true);
    [] Redirect, result(sets_status = true);
    [] ();
    [K, V, const N: usize] [(K, V); N];
    [I] AppendHeaders<I>;
    [T] ConnectInfo<T>;
    [T] Extension<T>;
    [T] Path<T>;
    [T] State<T>;
    [] Extensions;
    [] HeaderMap;
    [] Method;
    [] Parts;
    [] RawPathParams;
    [] RawQuery;
    [] Uri;
    [] Version;
}

impl<T: JsonSchema> Describe for Query<T> {
    fn describe_request(Types(operation): &mut Types) {
        operation.query.push(T::json_schema);
    }
}

/// A status or headers, followed by the body.
macro_rules! tuples {
    ($($($part:ident)+;)*) => {$(
        impl<$($part,)+ R: Describe> Describe for ($($part,)+ R) {
            fn describe_response(types: &mut Types) {
                R::describe_response(types);
                types.0.sets_status = true;
            }
        }
    )*};
}

tuples! { A; A B; A B C; A B C D; }
