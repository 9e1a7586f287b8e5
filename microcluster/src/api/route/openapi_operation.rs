//! A route's OpenAPI metadata.

use schemars::{JsonSchema, Schema, SchemaGenerator};

/// What the route does not say about an operation.
#[derive(Clone, Debug, Default)]
pub(crate) struct OpenApiOperation {
    /// The name of the handler; empty for a closure.
    pub id: String,
    /// The chapter of the Core API, or the server of the application.
    pub tag: String,
    pub summary: String,
    pub details: &'static str,
    /// Objects whose fields are parameters in the query.
    pub query: Vec<Type>,
    /// Further parameters in the query, except `target`.
    pub parameters: Vec<Parameter>,
    pub body: Option<Type>,
    /// The handler takes bytes or text, whatever their media type.
    pub has_raw_body: bool,
    pub is_body_optional: bool,
    pub success: Success,
    /// The handler can succeed with another status than 200.
    pub sets_status: bool,
    pub is_websocket: bool,
    /// The media type and the JSON type of a response that a parameter selects.
    pub other_success: Option<(&'static str, &'static str)>,
    /// Codes and reasons, except those that follow from the route.
    pub errors: Vec<(u16, &'static str)>,
}

/// The schema of a type.
pub(crate) type Type = fn(&mut SchemaGenerator) -> Schema;

/// A parameter in the query.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Parameter {
    pub name: &'static str,
    pub description: &'static str,
    /// Flags are set or not. Other parameters have any text.
    pub is_flag: bool,
}

/// The response after a success.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Success {
    /// The type that the handler returns says nothing of its content.
    #[default]
    Any,
    /// This type in the envelope.
    Enveloped(Type),
    /// This type without the envelope.
    Bare(Type),
    /// Server-sent events with this type.
    Events(Type),
    /// A JSON object without the envelope, with a description.
    Json(&'static str),
    /// A text of this media type, with a description.
    Text(&'static str, &'static str),
    /// A file of this media type, with a description.
    File(&'static str, &'static str),
}

impl Success {
    /// `T` in the envelope.
    pub fn of<T: JsonSchema>() -> Success {
        Success::Enveloped(SchemaGenerator::subschema_for::<T>)
    }
}
