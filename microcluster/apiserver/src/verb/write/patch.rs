//! Parses and applies the supported patch types.

use serde_json::Value;

use crate::kind::definition::Kind;
use crate::store::kinds;
use crate::wire::failure::{Failure, Result};
use crate::wire::patch::{OPERATIONS_MAX, apply, merge};
use crate::wire::request::{Document, parse_json, parse_yaml};
use crate::wire::types::Type;

/// A patch of one of the supported types.
#[derive(Clone, Debug)]
pub(crate) enum Patch {
    Edit(Edit),
    /// The configuration of a manager, for server-side apply.
    Apply(Document),
}

/// A patch that needs nothing but the value that it changes.
#[derive(Clone, Debug)]
pub(crate) enum Edit {
    Merge(Document),
    /// A merge patch that knows the keys of lists.
    Strategic(Document, Option<&'static Type>),
    Json(Vec<Value>),
}

impl Patch {
    /// The media types of patches.
    const POSSIBLE: &str = "application/json-patch+json, application/merge-patch+json, application/apply-patch+yaml";

    pub fn parse(kind: &Kind, media_type: &str, body: &[u8]) -> Result<Patch> {
        match media_type {
            "application/strategic-merge-patch+json" if kind.is_builtin() => match parse_json(body)? {
                document if document.value.is_object() => {
                    Ok(Patch::Edit(Edit::Strategic(document, kind.object_type())))
                }
                _ => Err(Failure::bad_request("a merge patch must be an object")),
            },
            "application/merge-patch+json" => match parse_json(body)? {
                document if document.value.is_object() => Ok(Patch::Edit(Edit::Merge(document))),
                _ => Err(Failure::bad_request("a merge patch must be an object")),
            },
            "application/json-patch+json" => match parse_json(body)?.value {
                Value::Array(operations) if operations.len() <= OPERATIONS_MAX => {
                    Ok(Patch::Edit(Edit::Json(operations)))
                }
                Value::Array(_) => {
                    Err(Failure::too_large(format!("a patch may have at most {OPERATIONS_MAX} operations")))
                }
                _ => Err(Failure::bad_request("a JSON patch must be a list of operations")),
            },
            // Most clients send JSON, which is read faster.
            "application/apply-patch+yaml" => parse_json(body).or_else(|_| parse_yaml(body)).map(Patch::Apply),
            _ => Err(Failure::unsupported_media_type(Patch::POSSIBLE)),
        }
    }

    pub fn is_apply(&self) -> bool {
        matches!(self, Patch::Apply(_))
    }
}

impl Edit {
    pub fn apply(&self, object: &mut Value) -> Result<()> {
        match self {
            Edit::Merge(patch) => merge(object, &patch.value),
            Edit::Strategic(patch, of) => kinds::merge(*of, object, &patch.value),
            Edit::Json(operations) => {
                apply(object, operations).map_err(|error| Failure::patch(error.to_string(), Vec::new()))?;
            }
        }
        Ok(())
    }

    /// The fields that the patch has twice.
    pub fn repeated(&self) -> &[String] {
        if let Edit::Merge(patch) | Edit::Strategic(patch, _) = self { &patch.repeated } else { &[] }
    }
}
