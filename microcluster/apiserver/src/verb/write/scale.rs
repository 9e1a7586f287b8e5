//! The `scale` subresource, through which tools change a replica count without knowing the kind.

use serde_json::{Value, json};

use super::apply;
use super::attempts::{Attempts, names_version};
use super::patch::Patch;
use super::pipeline::{Current, Origin, Pipeline};
use super::subresource::Subresource;
use super::target::Target;
use crate::kind::crd::{Column, ColumnValue, Scale};
use crate::kind::selector_string::label_text;
use crate::kind::table_output;
use crate::store::objects::{Freshness, Stored};
use crate::wire::api_error::{ApiError, Result};
use crate::wire::object::{as_map, copy, name, provide, text};
use crate::wire::request::{IncludeObject, WriteParameters};
use crate::wire::response::ApiResponse;
use crate::{Cause, FieldError};

const SCALE: (&str, &str) = ("autoscaling/v1", "Scale");

pub(crate) async fn read_scale(target: &Target, name: &str, freshness: Freshness) -> Result<Value> {
    let stored = target.read(freshness, name).await?;
    Ok(show(scale_of(target)?, &target.served.show(&stored)?))
}

/// Replaces the scale. Without a version in it, the present object is changed.
pub(crate) async fn replace_scale(
    target: &Target,
    name: &str,
    options: WriteParameters,
    scale: &Value,
) -> Result<ApiResponse> {
    change(target, name, options, names_version(scale), |_| Ok(scale.clone())).await
}

pub(crate) async fn patch_scale(
    target: &Target,
    name: &str,
    options: WriteParameters,
    patch: &Patch,
) -> Result<ApiResponse> {
    match patch {
        Patch::Apply(config) => apply_scale(target, name, options, &config.value).await,
        Patch::Edit(edit) => {
            change(target, name, options, edit.names_version(), |mut scale| edit.apply(&mut scale).map(|()| scale))
                .await
        }
    }
}

/// The table of a scale.
pub(crate) fn scale_row(scale: Value, include: IncludeObject, meta: &str) -> Value {
    let column = |name: &str, value| Column::new(name, "integer", ColumnValue::Cell(value));
    let columns = [
        column("Desired", |scale| scale["spec"]["replicas"].clone()),
        column("Available", |scale| scale["status"]["replicas"].clone()),
        table_output::age(),
    ];
    table_output::single(scale, &columns, include, meta, true)
}

async fn change(
    target: &Target,
    name: &str,
    options: WriteParameters,
    has_precondition: bool,
    changed: impl Fn(Value) -> Result<Value>,
) -> Result<ApiResponse> {
    let scale = scale_of(target)?;
    let mut attempts = Attempts::new(target, name).with_precondition(has_precondition);
    while attempts.next().await {
        let current = Current::read(target, name).await?;
        let old = show(scale, &current.object);
        let wanted = changed(old.clone())?;
        check(target, &current.stored, &wanted)?;
        let wanted = target.admit_part(SCALE, name, Some(&old), &wanted, options.dry_run).await?;
        let replicas = check(target, &current.stored, &wanted)?;
        let mut new = current.object.clone();
        set(&mut new, &scale.replicas, replicas.into());
        let (part, origin) = (Subresource::Scale, &Origin::Sent);
        let steps = Pipeline { target, part, options: &options, current: Some(&current), origin };
        if let Some(written) = steps.run(new).await?.written() {
            return Ok(ApiResponse::ok(show(scale, &written.object)));
        }
    }
    Err(ApiError::modified(target.subject(name)))
}

/// Applies the number of replicas, as a configuration of the object itself.
async fn apply_scale(target: &Target, name: &str, options: WriteParameters, wanted: &Value) -> Result<ApiResponse> {
    let scale = scale_of(target)?;
    if wanted["apiVersion"] != "autoscaling/v1" || wanted["kind"] != "Scale" {
        return Err(ApiError::bad_request("the configuration must be a Scale of autoscaling/v1"));
    }
    let mut wanted = wanted.clone();
    provide(&mut wanted, &["metadata", "name"], name);
    let mut attempts = Attempts::new(target, name).with_precondition(names_version(&wanted));
    while attempts.next().await {
        let current = Current::read(target, name).await?;
        check(target, &current.stored, &wanted)?;
        let old = show(scale, &current.object);
        let mut new = old.clone();
        new["spec"] = wanted["spec"].clone();
        let new = target.admit_part(SCALE, name, Some(&old), &new, options.dry_run).await?;
        let replicas = check(target, &current.stored, &new)?;
        let mut config = json!({});
        set(&mut config, &scale.replicas, replicas.into());
        if let Some(written) = apply::change(target, Subresource::Scale, &options, &current, &config, None).await? {
            return Ok(ApiResponse::ok(show(scale, &written.object)));
        }
    }
    Err(ApiError::modified(target.subject(name)))
}

/// Checks the scale of a client, and returns its replicas.
fn check(target: &Target, stored: &Stored, wanted: &Value) -> Result<i64> {
    if name(wanted) != stored.name {
        let message = format!("the scale has the name {:?}, but the path has {:?}", name(wanted), stored.name);
        return Err(ApiError::bad_request(message));
    }
    let version = text(wanted, "/metadata/resourceVersion");
    if !version.is_empty() && version != stored.version.to_string() {
        return Err(ApiError::modified(target.subject(&stored.name)));
    }
    match wanted["spec"]["replicas"].as_i64() {
        None if !wanted["spec"]["replicas"].is_null() => Err(ApiError::bad_request("spec.replicas must be an integer")),
        Some(replicas) if replicas < 0 => {
            let error = FieldError::new("spec.replicas", Cause::Invalid, "must not be negative");
            Err(ApiError::invalid(target.served.kind.content(&stored.name), vec![error]))
        }
        replicas => Ok(replicas.unwrap_or_default()),
    }
}

fn scale_of(target: &Target) -> Result<&Scale> {
    let scale = target.served.version().scale.as_ref();
    scale.ok_or_else(|| ApiError::not_found(target.subject("scale")))
}

fn show(scale: &Scale, object: &Value) -> Value {
    let find = |path: &[String]| path.iter().try_fold(object, |value, field| value.get(field));
    let replicas = |path: &[String]| find(path).and_then(Value::as_i64).unwrap_or_default();
    let mut metadata = json!({});
    for field in ["name", "namespace", "uid", "resourceVersion", "creationTimestamp"] {
        copy(field, &object["metadata"], &mut metadata);
    }
    let mut status = json!({"replicas": replicas(&scale.status_replicas)});
    match scale.selector.as_deref().and_then(find) {
        Some(Value::String(selector)) => status["selector"] = selector.as_str().into(),
        Some(selector @ Value::Object(_)) => status["selector"] = label_text(selector).into(),
        _ => {}
    }
    json!({
        "kind": "Scale",
        "apiVersion": "autoscaling/v1",
        "metadata": metadata,
        "spec": {"replicas": replicas(&scale.replicas)},
        "status": status,
    })
}

/// Sets the value at a path of fields.
fn set(object: &mut Value, path: &[String], value: Value) {
    *path.iter().fold(object, |parent, field| as_map(parent).entry(field).or_insert(Value::Null)) = value;
}
