//! The traits that derive a route's OpenAPI metadata from its handler's types.

use std::future::Future;

use schemars::{JsonSchema, SchemaGenerator, json_schema};

use crate::api::caller::{Caller, ClientAddress, ClientCertificates, Notification};
use crate::api::envelope::ApiResponse;
use crate::api::extract::{Body, BothBodies, Flags, KeptBody, PathName, StrictBody};
use crate::api::route::openapi_operation::{OpenApiOperation, Success};
use crate::api::route::{Handler, OwnInputs, erase, takes_raw_body};
use crate::retries::{Once, OnceEvidence};
use crate::state::State;

/// A part of a request or of a response that the description of the API knows. An application's extractor for which
/// clients send nothing of their own needs only `impl Describe for …{}`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be described in OpenAPI",
    note = "write `impl microcluster::Describe for …{{}}` for a custom extractor, or use `action(..)` instead of \
         `operation(..)`"
)]
pub trait Describe {
    /// Describes this type as a handler argument.
    #[doc(hidden)]
    fn describe_request(_operation: &mut Types) {}

    /// Describes this type as a handler's return value.
    #[doc(hidden)]
    fn describe_response(_operation: &mut Types) {}
}

/// The description collected from a handler's types.
#[derive(Debug, Default)]
pub struct Types(pub(crate) OpenApiOperation);

/// A handler with its description.
pub struct Described {
    pub(crate) takes_raw_body: bool,
    pub(crate) own_inputs: OwnInputs,
    pub(crate) once: OnceEvidence,
    pub(crate) handler: Handler,
    pub(crate) operation: OpenApiOperation,
}

/// A handler whose types [can be described](Describe).
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a handler that can be described in OpenAPI",
    label = "this must be an async function whose extractors and response can be described",
    note = "types in `Json` and `Query` need `#[derive(schemars::JsonSchema)]`",
    note = "is a derive missing? A type in a `Json`, `Query` or `Path` argument needs `#[derive(Deserialize)]`, and a \
            type in a `Json` result needs `#[derive(Serialize)]`",
    note = "wrap an `impl IntoResponse` in `Response::raw`; a custom extractor needs `impl Describe for …{{}}`",
    note = "use `action(..)` instead of `operation(..)` to accept any handler, without a description"
)]
pub trait IntoOperation<Marker> {
    /// Returns the handler with its description.
    #[doc(hidden)]
    fn into_operation(self, summary: String) -> Described;
}

/// The markers are those of axum's `Handler`.
macro_rules! handlers {
    ($([$marker:ty] [$($by:ident)?] $($part:ident)*;)*) => {$(
        impl<F, Fut, $($by,)? $($part),*> IntoOperation<$marker> for F
        where
            F: axum::handler::Handler<$marker, State> + FnOnce($($part),*) -> Fut,
            Fut: Future,
            Fut::Output: Describe,
            $($by: 'static,)?
            $($part: Describe + 'static,)*
        {
            fn into_operation(self, summary: String) -> Described {
                let mut types = Types::default();
                $($part::describe_request(&mut types);)*
                Fut::Output::describe_response(&mut types);
                let Types(types) = types;
                let operation = OpenApiOperation { id: name::<F>(), summary, ..types };
                let takes_raw_body = takes_raw_body(&self);
                let once = OnceEvidence::of(&self);
                let own_inputs = OwnInputs::of(&self);
                Described { takes_raw_body, own_inputs, once, handler: erase(self), operation }
            }
        }
    )*};
}

handlers! {
    [((),)] [];
    [(M, A,)] [M] A;
    [(M, A, B,)] [M] A B;
    [(M, A, B, C,)] [M] A B C;
    [(M, A, B, C, D,)] [M] A B C D;
    [(M, A, B, C, D, E,)] [M] A B C D E;
    [(M, A, B, C, D, E, G,)] [M] A B C D E G;
    [(M, A, B, C, D, E, G, H,)] [M] A B C D E G H;
    [(M, A, B, C, D, E, G, H, I,)] [M] A B C D E G H I;
}

/// The name of a handler; empty for a closure.
fn name<F>() -> String {
    let path = std::any::type_name::<F>().split('<').next().unwrap_or_default();
    let name = path.rsplit("::").next().unwrap_or_default();
    if name.starts_with('{') { String::new() } else { name.to_owned() }
}

impl<T: Describe> Describe for Option<T> {
    fn describe_request(types: &mut Types) {
        T::describe_request(types);
        // The body is the last argument, so a body at this point is that of `T`.
        types.0.is_body_optional = types.0.body.is_some();
    }
}

impl<T: Describe, E> Describe for Result<T, E> {
    fn describe_request(operation: &mut Types) {
        T::describe_request(operation);
    }

    fn describe_response(operation: &mut Types) {
        T::describe_response(operation);
    }
}

impl<T: JsonSchema> Describe for ApiResponse<T> {
    fn describe_response(Types(operation): &mut Types) {
        operation.success = Success::of::<T>();
    }
}

impl<T: JsonSchema> Describe for Body<T> {
    fn describe_request(Types(operation): &mut Types) {
        operation.body = Some(SchemaGenerator::subschema_for::<T>);
    }
}

impl<T: JsonSchema> Describe for KeptBody<T> {
    fn describe_request(types: &mut Types) {
        Body::<T>::describe_request(types);
    }
}

impl<T: JsonSchema, const IS_MAP: bool> Describe for StrictBody<T, IS_MAP> {
    fn describe_request(types: &mut Types) {
        Body::<T>::describe_request(types);
    }
}

impl<A: JsonSchema, B: JsonSchema> Describe for BothBodies<A, B> {
    fn describe_request(Types(operation): &mut Types) {
        operation.body =
            Some(|schemas| json_schema!({ "allOf": [schemas.subschema_for::<A>(), schemas.subschema_for::<B>()] }));
    }
}

// These add nothing: the route's path names the path parameters, and its row lists the query parameters.
impl Describe for PathName {}
impl Describe for Flags {}
impl Describe for State {}
impl Describe for Once {}
impl Describe for Caller {}
impl Describe for crate::api::Revocation {}
impl Describe for Notification {}
impl Describe for ClientAddress {}
impl Describe for ClientCertificates {}
impl Describe for crate::error::Error {}
