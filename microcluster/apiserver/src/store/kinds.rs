//! Behaviour of built-in kinds that the kind table cannot express.

pub(crate) mod compute_resources;
mod config_maps_and_secrets;
mod defaults;
pub(crate) mod namespaces;
pub(crate) mod null_fields;
pub(crate) mod pods;
pub(crate) mod priority_classes;
pub(crate) mod quotas;
pub(crate) mod server_fields;
pub(crate) mod services;
pub(crate) mod signing_requests;
mod strategic_merge_patch;

use serde_json::{Value, json};

use crate::FieldError;
use crate::auth::rbac::check_selectors;
use crate::kind::crd::{Kind, Trait};
use crate::kind::validation;
use crate::store::objects::NAMESPACES;
use crate::wire::api_error::Result;
use crate::wire::object::provide;
use crate::wire::types::{Type, canonicalize};

pub(crate) use strategic_merge_patch::merge;

/// Gives an object the one form in which it is stored. A definition stays as it was sent, because members compare
/// definitions by a digest of their fields.
pub(crate) fn normalize(kind: &Kind, object: &mut Value) {
    if let Some(of) = checked_type(kind, object) {
        // An autoscaler without scaling policies gets defaults, but validation has to see an empty list.
        let empty = ["scaleDown", "scaleUp"].map(|rules| {
            let is_empty = object["spec"]["behavior"][rules]["policies"] == json!([]);
            is_empty.then_some(["spec", "behavior", rules, "policies"])
        });
        let owned = null_fields::empty_lists(kind, object);
        canonicalize(of, object);
        owned.into_iter().for_each(|list| provide(object, &[list], json!([])));
        empty.iter().flatten().for_each(|path| provide(object, path, json!([])));
    }
}

/// Checks the types of fields that are never stored, and that the schema therefore does not see.
pub(crate) fn check_input(kind: &Kind, object: &Value) -> Result<()> {
    match kind.object_type() {
        Some(of) if of.name == "Secret" => config_maps_and_secrets::check_string_data(object),
        Some(of) if of.name == "DaemonSet" => server_fields::check_template_generation(object),
        _ => Ok(()),
    }
}

/// Sets the defaults that depend on other fields, and converts input fields such as `stringData`.
pub(crate) fn apply_defaults(kind: &Kind, object: &mut Value) {
    match kind.object_type() {
        _ if kind.is_definition() => crate::kind::crd::complete(object),
        Some(of) => of.visit(object, &defaults::apply),
        None => {}
    }
}

/// Checks what the schema of a kind cannot say. `old` is the object before a change.
pub(crate) fn check(kind: &Kind, object: &Value, old: Option<&Value>) -> Vec<FieldError> {
    let Some(of) = checked_type(kind, object) else { return Vec::new() };
    let mut errors = validation::check_values(of, object, old);
    errors.extend(match of.name {
        "ClusterRole" if old.is_none_or(|old| old["aggregationRule"] != object["aggregationRule"]) => {
            check_selectors(object)
        }
        "ConfigMap" => config_maps_and_secrets::check_config_map(object, old),
        "Namespace" => namespaces::check(object, old),
        "ResourceQuota" if old.is_none_or(|old| old["spec"] != object["spec"]) => quotas::check(object, old),
        "Secret" => config_maps_and_secrets::check_secret(object, old),
        _ => Vec::new(),
    });
    errors
}

/// Checks that a request leaves alone what it cannot change through its subresource, which is empty for the object.
pub(crate) fn check_change(kind: &Kind, subresource: &str, new: &Value, old: &Value) -> Vec<FieldError> {
    let Some(of) = checked_type(kind, new) else { return Vec::new() };
    let mut errors = validation::check_update(of, subresource, new, old);
    if !errors.is_empty() {
        // An earlier release may have stored the same value in another form, or without a default.
        let (mut new, mut old) = (new.clone(), old.clone());
        normalize(kind, &mut old);
        kind.versions.iter().for_each(|version| version.schema.apply_defaults(&mut old));
        apply_defaults(kind, &mut old);
        // Nor is the same quantity in another unit a change.
        of.visit(&mut new, &compute_resources::use_decimal_units);
        of.visit(&mut old, &compute_resources::use_decimal_units);
        errors = validation::check_update(of, subresource, &new, &old);
    }
    if kind.resource == signing_requests::REQUESTS && subresource == "status" {
        errors.extend(signing_requests::check_status(new, old));
    }
    errors
}

/// The type of a built-in object in the version that it has. CRDs have checks of their own.
fn checked_type(kind: &Kind, object: &Value) -> Option<&'static Type> {
    let stored = kind.object_type().filter(|_| !kind.is_definition())?;
    object["apiVersion"].as_str().and_then(|version| Type::find(version, stored.name)).or(Some(stored))
}

/// Warns the author of an object that the server does not do what the object asks for.
pub(crate) fn warning(kind: &Kind) -> Option<String> {
    kind.has(Trait::NotEnforced).then(|| format!("this server stores {}, but does not enforce them", kind.resource))
}

/// Whether an update need not name the version that it is based on. Programs such as helm rely on it.
pub(crate) fn take_updates_of_any_version(kind: &Kind) -> bool {
    kind.row.is_some() && !kind.has(Trait::NeedsVersion)
}

/// The fields of the metadata that an update of the status can change too.
pub(crate) fn metadata_of_status(kind: &Kind) -> &'static [&'static str] {
    match kind.resource.as_str() {
        _ if kind.row.is_none() || kind.is_definition() => &[],
        NAMESPACES | "nodes" | pods::PODS => &["labels", "annotations"],
        _ => &["annotations"],
    }
}
