//! Turns the body of a request into an object of its kind: type, name, unknown fields, limits and defaults.

use serde_json::Value;

use crate::kind::metadata_validation;
use crate::kind::schema::Nulls;
use crate::store::kinds;
use crate::store::objects::Stored;
use crate::verb::served_version::Served;
use crate::wire::api_error::{ApiError, Result};
use crate::wire::nesting_limit::{self, DEPTH_MAX, TOO_DEEP};
use crate::wire::object::{api_version, name, text};
use crate::wire::request::FieldValidation;
use crate::{Cause, FieldError};

/// Patches do not make an object larger that has more bytes than this. A write of the database has space for twice as
/// many, so such an object can always be changed and deleted.
const PATCHED_BYTES_MAX: usize = 8 << 20;

/// Clients may leave out the type of an object of a built-in kind, because the path says it.
pub(super) fn complete_type(served: &Served, object: &mut Value) {
    let Some(object) = object.as_object_mut().filter(|_| served.kind.is_builtin()) else { return };
    for (field, value) in [("apiVersion", served.api_version()), ("kind", served.kind.names.kind.clone())] {
        if object.get(field).is_none_or(|given| given.as_str() == Some("")) {
            object.insert(field.into(), value.into());
        }
    }
}

/// Rejects an object with more levels than objects may have, unless an earlier release has stored it so.
pub(super) fn check_depth(new: &Value, old: Option<&Value>) -> Result<()> {
    let is_deep = !nesting_limit::fits(new, DEPTH_MAX) && old.is_none_or(|old| nesting_limit::fits(old, DEPTH_MAX));
    if is_deep { Err(ApiError::bad_request(TOO_DEEP)) } else { Ok(()) }
}

/// Rejects a patch that adds to a very large object. The limit for bodies does not hold for what several patches add.
pub(super) fn check_growth(stored: &Stored, current: &Value, new: &Value) -> Result<()> {
    let bytes = |object: &Value| object.to_string().len();
    if stored.body.len() <= PATCHED_BYTES_MAX || bytes(new) <= bytes(current) {
        return Ok(());
    }
    Err(ApiError::too_large(format!("the object exceeds {PATCHED_BYTES_MAX} bytes, so a patch may only shrink it")))
}

/// Sets the defaults, and converts the object to the form in which it is stored. Rejects an object that the defaults
/// make very large.
pub(super) fn apply_defaults(served: &Served, object: &mut Value, nulls: Nulls) -> Result<()> {
    kinds::normalize(&served.kind, object);
    if !served.version().schema.complete(object, nulls) {
        let message = "the schema's defaults would make the object too large: too many values need defaults";
        return Err(ApiError::too_large(message));
    }
    kinds::apply_defaults(&served.kind, object);
    served.normalize_numbers(object);
    Ok(())
}

/// Checks that the body is an object of the kind, and says if only the name of the kind is wrong.
pub(super) fn check_type(served: &Served, object: &Value) -> Result<Option<FieldError>> {
    if !object.is_object() {
        return Err(ApiError::bad_request("the body must be an object"));
    }
    let (given, kind) = (text(object, "/apiVersion"), text(object, "/kind"));
    if given.is_empty() || kind.is_empty() {
        return Err(ApiError::bad_request("the object must have apiVersion and kind"));
    }
    if given != served.api_version() {
        let message = format!("the object has the apiVersion {given}, but the path has {}", served.api_version());
        let mut failure = ApiError::bad_request(message);
        let (versions, group) = (&served.kind.versions, given.split_once('/').map_or("", |(group, _)| group));
        if group == served.kind.group
            && !versions.iter().any(|version| given == api_version(&served.kind.group, &version.name))
        {
            failure.warnings = Box::new([format!("{} has no version {given}", served.kind.resource)]);
        }
        return Err(failure);
    }
    let own = &served.kind.names.kind;
    Ok((kind != own).then(|| FieldError::new("kind", Cause::Invalid, format!("must be {own}"))))
}

/// Drops unknown fields. The result says which, or it is an error if the client wants none.
pub(super) fn drop_unknown(
    served: &Served,
    object: &mut Value,
    repeated: &[String],
    validation: FieldValidation,
) -> Result<Vec<String>, Unknown> {
    let unknown = prune(served, object)?.into_iter().map(|field| format!("unknown field \"{field}\""));
    let messages: Vec<String> = unknown.chain(repeated.iter().cloned()).collect();
    match validation {
        FieldValidation::Ignore => Ok(Vec::new()),
        FieldValidation::Warn => Ok(messages),
        FieldValidation::Strict if messages.is_empty() => Ok(messages),
        FieldValidation::Strict => Err(Unknown::Fields(messages.join(", "))),
    }
}

/// Checks the types of the metadata, drops unknown fields, and returns their paths.
pub(super) fn prune(served: &Served, object: &mut Value) -> Result<Vec<String>> {
    kinds::check_input(&served.kind, object)?;
    let mut unknown = metadata_validation::normalize(object)?;
    unknown.extend(served.version().schema.prune(object));
    Ok(unknown)
}

/// Why an object cannot be read.
pub(super) enum Unknown {
    /// It has unknown or repeated fields, and the client wants none.
    Fields(String),
    Failure(ApiError),
}

impl From<ApiError> for Unknown {
    fn from(failure: ApiError) -> Unknown {
        Unknown::Failure(failure)
    }
}

impl From<Unknown> for ApiError {
    fn from(unknown: Unknown) -> ApiError {
        match unknown {
            Unknown::Fields(message) => ApiError::bad_request(format!("strict decoding error: {message}")),
            Unknown::Failure(failure) => failure,
        }
    }
}

/// Sets the namespace of the path, and rejects another one.
pub(super) fn set_namespace(namespace: &str, object: &mut Value) -> Result<()> {
    let given = text(object, "/metadata/namespace");
    let metadata = |object| crate::wire::object::metadata(object);
    if namespace.is_empty() {
        metadata(object).remove("namespace");
        return Ok(());
    }
    if !given.is_empty() && given != namespace {
        let message = format!("the object has the namespace {given:?}, but the path has {namespace:?}");
        return Err(ApiError::bad_request(message));
    }
    metadata(object).insert("namespace".into(), namespace.into());
    Ok(())
}

pub(super) fn check_name(object: &Value, expected: &str) -> Result<()> {
    match name(object) {
        found if found == expected => Ok(()),
        actual => {
            Err(ApiError::bad_request(format!("the object has the name {actual:?}, but the path has {expected:?}")))
        }
    }
}

#[cfg(test)]
mod tests {
    use microcluster::axum::http::StatusCode;
    use serde_json::json;

    use super::*;

    #[test]
    fn patches_do_not_add_to_a_very_large_object() {
        let object = |bytes: usize| json!({ "data": "a".repeat(bytes) });
        let stored = |object: &Value| Stored {
            version: 1,
            namespace: String::new(),
            name: "a".into(),
            body: object.to_string(),
        };
        let (small, large) = (object(PATCHED_BYTES_MAX / 2), object(PATCHED_BYTES_MAX));
        check_growth(&stored(&small), &small, &large).unwrap();
        check_growth(&stored(&large), &large, &small).unwrap();
        check_growth(&stored(&large), &large, &large).unwrap();
        let rejected = check_growth(&stored(&large), &large, &object(PATCHED_BYTES_MAX + 1)).unwrap_err();
        assert_eq!(rejected.code, StatusCode::PAYLOAD_TOO_LARGE);
    }
}
