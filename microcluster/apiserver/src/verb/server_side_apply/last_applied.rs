//! Migrates objects from client-side `kubectl apply`, which keeps the last applied configuration in an annotation.
//!
//! With `--server-side`, kubectl is treated as the owner of those fields, even though another entry lists them. The
//! annotation is kept up to date, so that users can return to client-side apply.

use serde_json::Value;

use super::Conflicts;
use super::compare::{ambiguous_element, compare, named};
use crate::kind::metadata_validation::has_long_annotations;
use crate::verb::served_version::Served;
use crate::wire::object::{metadata, text, use_integers};

/// The manager that kubectl sends by default.
pub(super) const MANAGER: &str = "kubectl";
const ANNOTATION: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// The conflicts in fields that the last configuration does not have, or with another value.
pub(super) fn without_own(served: &Served, current: &Value, mut conflicts: Conflicts) -> Conflicts {
    let last = annotation(current).and_then(|text| serde_json::from_str::<Value>(text).ok());
    let Some(last) = last.filter(|last| text(last, "/apiVersion") == served.api_version()) else { return conflicts };
    let shape = served.version().schema.shape();
    if ambiguous_element(shape, &last).is_some() {
        return conflicts;
    }
    let mut last_fields = named(shape, &last);
    let difference = compare(shape, Some(&last), Some(current));
    last_fields.subtract(&difference.set);
    last_fields.subtract(&difference.removed);
    conflicts.0.iter_mut().for_each(|(_, fields)| fields.subtract(&last_fields));
    conflicts
}

/// Sets the annotation to the new configuration, if the object has one. A configuration that is too long for it removes
/// it.
pub(crate) fn renew(manager: &str, object: &mut Value, config: &Value) {
    if manager != MANAGER || annotation(object).is_none_or(str::is_empty) {
        return;
    }
    let mut config = config.clone();
    use_integers(&mut config);
    metadata(&mut config).retain(|field, value| field != "annotations" || !value.is_null());
    if let Some(annotations) = config.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut) {
        annotations.remove(ANNOTATION);
    }
    // With the escapes of kubectl, which compares the text.
    let text = format!("{config}\n").replace('<', r"\u003c").replace('>', r"\u003e").replace('&', r"\u0026");
    object["metadata"]["annotations"][ANNOTATION] = text.into();
    if has_long_annotations(object)
        && let Some(annotations) = object["metadata"]["annotations"].as_object_mut()
    {
        annotations.remove(ANNOTATION);
    }
}

fn annotation(object: &Value) -> Option<&str> {
    object["metadata"]["annotations"][ANNOTATION].as_str()
}
