//! The fields that Kubernetes writes as `null` when they are unset. This server omits them, but a manager that clears
//! one still has to own it, or another manager could set it again without a conflict.

use std::borrow::Cow;

use serde_json::Value;

use crate::kind::crd::Kind;

/// The object with these fields.
pub(crate) fn shown<'a>(kind: &Kind, object: &'a Value) -> Cow<'a, Value> {
    let mut object = Cow::Borrowed(object);
    for (parent, name) in fields(kind) {
        if object.pointer(parent).is_some_and(|parent| parent.get(name).is_none())
            && let Some(Value::Object(parent)) = object.to_mut().pointer_mut(parent)
        {
            parent.insert((*name).into(), Value::Null);
        }
    }
    object
}

/// Those that are an empty list, which differs from `null` until the object is stored.
pub(super) fn empty_lists(kind: &Kind, object: &Value) -> Vec<&'static str> {
    fields(kind)
        .iter()
        .map(|(_, name)| *name)
        .filter(|name| object[name].as_array().is_some_and(Vec::is_empty))
        .collect()
}

/// The JSON pointer of the parent, and the name.
fn fields(kind: &Kind) -> &'static [(&'static str, &'static str)] {
    match kind.object_type().map_or("", |of| of.name) {
        "ClusterRole" | "Role" => &[("", "rules")],
        "EndpointSlice" => &[("", "endpoints"), ("", "ports")],
        "Job" => &[("/spec/podFailurePolicy", "rules")],
        "PersistentVolumeClaim" => &[("/spec/dataSource", "apiGroup"), ("/spec/dataSourceRef", "apiGroup")],
        _ => &[],
    }
}
