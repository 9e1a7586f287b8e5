//! Request parsing: path, query parameters, `Accept` header and body.

mod accept;
mod body;
mod document;
mod parameters;
mod path;
mod yaml;

pub(crate) use accept::{Accept, Encoding, Form, check_plain};
pub(crate) use body::{media_type, parse_object, read_body};
pub(crate) use document::{Document, parse_json};
pub(crate) use parameters::{
    DeleteOptions, FieldValidation, IncludeObject, ListParameters, Match, Parameters, WriteParameters, delete_options,
};
pub(crate) use path::{Path, ResourcePath};
pub(crate) use yaml::parse_yaml;
