//! Server-side apply: creates an object from a configuration, or merges the configuration into the existing object.

use microcluster::axum::http::StatusCode;
use serde_json::{Value, json};

use super::attempts::{Attempts, names_version};
use super::create::check_open;
use super::decode::{Unknown, check_growth, check_name, check_type, prune, set_namespace};
use super::pipeline::{Current, Origin, Pipeline};
use super::subresource::Subresource;
use super::target::Target;
use crate::kind::metadata_validation;
use crate::store::kinds;
use crate::store::objects::Freshness;
use crate::verb::server_side_apply::{self, Conflict};
use crate::wire::api_error::{ApiError, Result};
use crate::wire::object::{copy, metadata, name, text, use_integers};
use crate::wire::request::{Document, FieldValidation, WriteParameters};
use crate::wire::response::{ApiResponse, Written};
use crate::{Cause, FieldError};

/// The largest number of conflicts that a response names.
const CONFLICTS_MAX: usize = 100;

/// Applies a configuration. If the object changes meanwhile, the configuration is applied again.
pub(super) async fn apply_config(
    target: &Target,
    wanted: &str,
    part: Subresource,
    options: WriteParameters,
    document: &Document,
) -> Result<ApiResponse> {
    target.announce(document.bytes).await;
    let Document { value: mut config, repeated, .. } = document.clone();
    let wrong_kind = check_type(&target.served, &config)?;
    if let Some(wrong) = wrong_kind {
        return Err(ApiError::bad_request(wrong.to_string()));
    }
    if config.pointer("/metadata/managedFields").is_some_and(|managers| !managers.is_null()) {
        return Err(ApiError::bad_request("metadata.managedFields must be unset: the server manages it"));
    }
    if name(&config).is_empty() {
        metadata(&mut config).insert("name".into(), wanted.into());
    }
    check_name(&config, wanted)?;
    set_namespace(&target.namespace, &mut config)?;
    let mut warnings: Vec<String> = target.served.deprecation().into_iter().collect();
    warnings.extend(check_fields(target, &mut config, &repeated, options.field_validation)?);
    warnings.extend(kinds::warning(&target.served.kind));
    // A manager also owns the empty values that it applies.
    for field in ["annotations", "finalizers", "labels", "ownerReferences"] {
        copy(field, &document.value["metadata"], &mut config["metadata"]);
    }
    if !target.served.kind.is_definition() {
        use_integers(&mut config);
    }
    if let Some(fault) = server_side_apply::ambiguous_element(target.served.version().schema.shape(), &config) {
        return Err(ApiError::bad_request(format!("server-side apply needs a distinct key for each item: {fault}")));
    }
    keep_part(&mut config, part, target.served.version().has_status);

    let mut attempts = Attempts::new(target, wanted).with_precondition(names_version(&config));
    while attempts.next().await {
        let stored = target.find(Freshness::Newest, wanted).await?;
        let current = stored.map(|stored| Current::new(target, stored)).transpose()?;
        let (status, changed) = match &current {
            Some(current) => {
                (StatusCode::OK, change(target, part, &options, current, &config, Some(&document.value)).await?)
            }
            None if part == Subresource::Object => {
                (StatusCode::CREATED, Box::pin(create(target, &options, &config)).await?)
            }
            None => return Err(ApiError::not_found(target.subject(wanted))),
        };
        if let Some(written) = changed {
            warnings.extend(current.iter().flat_map(|current| current.lost_fields(target, &written)));
            return Ok(ApiResponse { status, warnings, ..ApiResponse::written(written) });
        }
    }
    Err(ApiError::modified(target.subject(wanted)))
}

/// Rejects unknown fields, which could have no owner, and returns the warnings for repeated ones.
fn check_fields(
    target: &Target,
    config: &mut Value,
    repeated: &[String],
    validation: FieldValidation,
) -> Result<Vec<String>> {
    let unknown = prune(&target.served, config)?;
    let rejected = if validation == FieldValidation::Strict { repeated } else { &[] };
    let undeclared = unknown.iter().map(|field| format!(".{field}: field not declared in schema"));
    match rejected.iter().cloned().chain(undeclared).collect::<Vec<_>>() {
        wrong if !wrong.is_empty() => Err(Unknown::Fields(wrong.join(", ")).into()),
        _ if validation == FieldValidation::Warn => Ok(repeated.to_vec()),
        _ => Ok(Vec::new()),
    }
}

/// Merges the configuration into a stored object. `None` if that has changed meanwhile. `sent` is the client's
/// manifest, for the annotation of client-side apply.
pub(super) async fn change(
    target: &Target,
    part: Subresource,
    options: &WriteParameters,
    current: &Current,
    config: &Value,
    sent: Option<&Value>,
) -> Result<Option<Written>> {
    let translated = server_side_apply::translate_fields(&target.served, part.writer(options), &current.object).await?;
    let mut new = apply(target, options, part, translated.as_ref().unwrap_or(&current.object), config)?;
    sent.into_iter().for_each(|sent| server_side_apply::renew_last_applied(&options.manager, &mut new, sent));
    check_growth(&current.stored, &current.object, &new)?;
    current.check_versions(target, &new)?;
    Ok(Pipeline { target, part, options, current: Some(current), origin: &Origin::Applied }.run(new).await?.written())
}

/// Creates an object from the configuration. `None` if there is one with this name now.
async fn create(target: &Target, options: &WriteParameters, config: &Value) -> Result<Option<Written>> {
    check_open(target).await?;
    if !text(config, "/metadata/uid").is_empty() {
        let reason = "no object has the uid given in the configuration";
        return Err(ApiError::conflict(target.subject(name(config)), reason));
    }
    let (part, origin) = (Subresource::Object, &Origin::Applied);
    let new = apply(target, options, part, &json!({}), config)?;
    Ok(Pipeline { target, part, options, current: None, origin }.run(new).await?.written())
}

/// Merges the configuration into an object. Conflicts become an error that names each field and its manager.
fn apply(
    target: &Target,
    options: &WriteParameters,
    part: Subresource,
    current: &Value,
    config: &Value,
) -> Result<Value> {
    let merged = server_side_apply::apply(&target.served, part.writer(options), options.force, current, config);
    let mut merged = merged.map_err(|conflicts| {
        let count = conflicts.count();
        let conflicts = conflicts.first(CONFLICTS_MAX);
        let message = conflict_message(count, &conflicts);
        let cause =
            |Conflict { manager, path }| FieldError::new(path, Cause::Conflict, format!("conflict with {manager}"));
        ApiError::managed(message, conflicts.into_iter().map(cause).collect())
    })?;
    metadata_validation::normalize(&mut merged)?;
    Ok(merged)
}

/// The words of Kubernetes, from which programs read the managers. `conflicts` can lack the last ones.
fn conflict_message(count: usize, conflicts: &[Conflict]) -> String {
    if let ([Conflict { manager, path }], 1) = (conflicts, count) {
        return format!("Apply failed with 1 conflict: conflict with {manager}: {path}");
    }
    let mut lines = Vec::new();
    for (index, Conflict { manager, path }) in conflicts.iter().enumerate() {
        if index == 0 || conflicts[index - 1].manager != *manager {
            lines.push(format!("conflicts with {manager}:"));
        }
        lines.push(format!("- {path}"));
    }
    if count > conflicts.len() {
        lines.push(format!("- and {} more", count - conflicts.len()));
    }
    format!("Apply failed with {count} conflicts: {}", lines.join("\n"))
}

/// Keeps the fields that the request can change: the status alone, or all others.
fn keep_part(config: &mut Value, part: Subresource, has_status: bool) {
    let Value::Object(fields) = config else { return };
    match part {
        Subresource::Status | Subresource::Approval => {
            fields.retain(|field, _| ["apiVersion", "kind", "metadata", "status"].contains(&field.as_str()));
            // The metadata can only say which state of the object the status is for.
            metadata(config).retain(|field, _| ["uid", "resourceVersion"].contains(&field.as_str()));
        }
        _ => fields.retain(|field, _| !has_status || field != "status"),
    }
}
