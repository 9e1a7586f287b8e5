//! Parses and applies the supported patch types.

use serde_json::Value;

use super::apply::apply_config;
use super::attempts::{Attempts, names_version};
use super::decode::{Unknown, check_growth, check_name, check_type, drop_unknown, set_namespace};
use super::pipeline::{Current, Origin, Pipeline};
use super::subresource::Subresource;
use super::target::Target;
use crate::kind::crd::Kind;
use crate::kind::metadata_validation;
use crate::store::kinds;
use crate::wire::api_error::{ApiError, Result};
use crate::wire::patch::{OPERATIONS_MAX, apply, merge};
use crate::wire::request::{Document, FieldValidation, WriteParameters, parse_json, parse_yaml};
use crate::wire::response::ApiResponse;
use crate::wire::types::Type;
use crate::{Cause, FieldError};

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

/// Applies a patch. If the object changes meanwhile, the patch is applied again, unless it names a version.
pub(crate) async fn patch(
    target: &Target,
    name: &str,
    part: Subresource,
    options: WriteParameters,
    patch: &Patch,
) -> Result<ApiResponse> {
    let edit = match patch {
        Patch::Edit(edit) => edit,
        Patch::Apply(config) => return apply_config(target, name, part, options, config).await,
    };
    let mut attempts = Attempts::new(target, name).with_precondition(edit.names_version());
    while attempts.next().await {
        let current = Current::read(target, name).await?;
        let mut new = kinds::null_fields::shown(&target.served.kind, &current.object).into_owned();
        edit.apply(&mut new)?;
        check_growth(&current.stored, &current.object, &new)?;
        let origin = Origin::from(check_type(&target.served, &new)?);
        check_name(&new, name)?;
        set_namespace(&target.namespace, &mut new)?;
        let mut warnings: Vec<String> = target.served.deprecation().into_iter().collect();
        warnings.extend(unknown_of_patch(target, &mut new, edit, options.field_validation)?);
        warnings.extend(metadata_validation::unite_owners(&mut new));
        current.check_versions(target, &new)?;
        let steps = Pipeline { target, part, options: &options, current: Some(&current), origin: &origin };
        if let Some(changed) = steps.run(new).await?.written() {
            warnings.extend(current.lost_fields(target, &changed));
            return Ok(ApiResponse { warnings, ..ApiResponse::written(changed) });
        }
    }
    Err(ApiError::modified(target.subject(name)))
}

fn unknown_of_patch(target: &Target, new: &mut Value, edit: &Edit, validation: FieldValidation) -> Result<Vec<String>> {
    drop_unknown(&target.served, new, edit.repeated(), validation).map_err(|unknown| match unknown {
        Unknown::Fields(message) => {
            let error = FieldError::new("patch", Cause::Invalid, format!("strict decoding error: {message}"));
            ApiError::patch(error.to_string(), vec![error])
        }
        Unknown::Failure(failure) => failure,
    })
}

impl Patch {
    /// The media types of patches.
    const POSSIBLE: &str = "application/json-patch+json, application/merge-patch+json, application/apply-patch+yaml";

    pub fn parse(kind: &Kind, media_type: &str, body: &[u8]) -> Result<Patch> {
        let merge_patch = || match parse_json(body)? {
            document if document.value.is_object() => Ok(document),
            _ => Err(ApiError::bad_request("a merge patch must be an object")),
        };
        match media_type {
            "application/strategic-merge-patch+json" if kind.is_builtin() => {
                Ok(Patch::Edit(Edit::Strategic(merge_patch()?, kind.object_type())))
            }
            "application/merge-patch+json" => Ok(Patch::Edit(Edit::Merge(merge_patch()?))),
            "application/json-patch+json" => match parse_json(body)?.value {
                Value::Array(operations) if operations.len() <= OPERATIONS_MAX => {
                    Ok(Patch::Edit(Edit::Json(operations)))
                }
                Value::Array(_) => {
                    Err(ApiError::too_large(format!("a patch may have at most {OPERATIONS_MAX} operations")))
                }
                _ => Err(ApiError::bad_request("a JSON patch must be a list of operations")),
            },
            // Most clients send JSON, which is read faster.
            "application/apply-patch+yaml" => parse_json(body).or_else(|_| parse_yaml(body)).map(Patch::Apply),
            _ => Err(ApiError::unsupported_media_type(Patch::POSSIBLE)),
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
            Edit::Strategic(patch, of) => kinds::merge(*of, object, &patch.value)?,
            Edit::Json(operations) => {
                apply(object, operations).map_err(|error| ApiError::patch(error.to_string(), Vec::new()))?;
            }
        }
        Ok(())
    }

    /// Whether the patch sets or tests the resource version.
    pub fn names_version(&self) -> bool {
        match self {
            Edit::Merge(patch) | Edit::Strategic(patch, _) => names_version(&patch.value),
            Edit::Json(operations) => operations
                .iter()
                .any(|operation| operation["path"] == "/metadata/resourceVersion" && operation["op"] != "remove"),
        }
    }

    /// The fields that the patch has twice.
    pub fn repeated(&self) -> &[String] {
        if let Edit::Merge(patch) | Edit::Strategic(patch, _) = self { &patch.repeated } else { &[] }
    }
}
