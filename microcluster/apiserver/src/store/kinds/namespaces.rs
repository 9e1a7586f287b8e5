//! Namespaces. A namespace is created with its first object, and deleting it deletes all its objects.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::kind::crd::Kind;
use crate::store::objects::{Condition, Freshness, Left, NAMESPACES, Place, Store};
use crate::wire::api_error::{ApiError, Result, Subject};
use crate::wire::name_syntax::is_dns_label;
use crate::wire::object::{append, is_deleting, items, map, name, now, timestamp, uid};
use crate::{Cause, FieldError};

/// Namespaces that clients rely on.
const KEPT: [&str; 3] = ["default", "kube-public", "kube-system"];
/// The entry of `spec.finalizers` that waits for the objects. Any other belongs to another controller.
const FINALIZER: &str = "kubernetes";
const CONTENT_LEFT: &str = "NamespaceContentRemaining";
const FINALIZERS_LEFT: &str = "NamespaceFinalizersRemaining";
/// The label that names a namespace, for selectors.
const NAME_LABEL: &str = "kubernetes.io/metadata.name";

/// Creates the namespace of a new object, if it is missing. Fails if the namespace is being deleted.
pub(crate) async fn provide(store: &Store, subject: Subject, namespace: &str, is_dry: bool) -> Result<()> {
    if namespace.is_empty() {
        return Ok(());
    }
    let place = Place { resource: NAMESPACES, namespace: "", name: namespace };
    if let Some(stored) = store.read(Freshness::Newest, place).await? {
        let is_deleting = serde_json::from_str(&stored.body).is_ok_and(|object: Value| is_deleting(&object));
        return if is_deleting { Err(ApiError::terminating(subject, namespace)) } else { Ok(()) };
    }
    if !is_dns_label(namespace) {
        return Err(ApiError::invalid(subject, vec![wrong_name("metadata.namespace")]));
    }
    if !is_dry {
        let (uid, mut object) = (uid(), plain(namespace));
        object["metadata"]["uid"] = uid.as_str().into();
        object["metadata"]["creationTimestamp"] = timestamp(store.now()).into();
        // Another member may be quicker.
        store.create(place, &uid, object.to_string(), Condition::None).await?;
    }
    Ok(())
}

/// A namespace as its first object creates it.
pub(crate) fn plain(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": {NAME_LABEL: name}}})
}

pub(super) fn complete(object: &mut Value, old: Option<&Value>) {
    let namespace = name(object).to_owned();
    map(&mut object["metadata"], "labels").insert(NAME_LABEL.into(), namespace.into());
    // Only the deletion and the path `finalize` change them. The schema rejects a wrong spec.
    if let (Some(old), None | Some(Value::Object(_))) = (old, object.get("spec")) {
        map(object, "spec").insert("finalizers".into(), old["spec"]["finalizers"].clone());
    }
}

/// Makes the deletion of a new namespace wait for its objects.
pub(super) fn add_finalizer(namespace: &mut Value) {
    if !items(&namespace["spec"]["finalizers"]).contains(&FINALIZER.into()) {
        append(&mut namespace["spec"], "finalizers", FINALIZER.into());
    }
}

pub(super) fn check(object: &Value, old: Option<&Value>) -> Vec<FieldError> {
    let is_wrong = old.is_none() && !is_dns_label(name(object));
    is_wrong.then(|| wrong_name("metadata.name")).into_iter().collect()
}

fn wrong_name(field: &str) -> FieldError {
    let message = "must have small letters, digits and hyphens, at most 63".into();
    FieldError { field: field.into(), cause: Cause::Invalid, message }
}

/// Rejects the deletion of a namespace that clients rely on.
pub(crate) fn check_deletion(kind: &Kind, name: &str) -> Result<()> {
    match kind.resource == NAMESPACES && KEPT.contains(&name) {
        true => Err(ApiError::forbidden(format!("the namespace {name} cannot be deleted, because clients rely on it"))),
        false => Ok(()),
    }
}

/// Whether the object is a namespace that may have objects. The collector tells it when there are none.
pub(crate) fn has_content(kind: &Kind, object: &Value) -> bool {
    kind.resource == NAMESPACES && object["spec"]["finalizers"].as_array().is_some_and(|list| !list.is_empty())
}

/// Says in the status of a terminating namespace what it waits for, and releases it if it is empty.
pub(crate) fn report(namespace: &mut Value, left: &Left) {
    namespace["status"]["conditions"] = conditions(namespace, left);
    if let (true, Some(finalizers)) = (left.kinds.is_empty(), namespace["spec"]["finalizers"].as_array_mut()) {
        finalizers.retain(|finalizer| finalizer != FINALIZER);
    }
}

/// Conditions that stay keep their times.
fn conditions(namespace: &Value, left: &Left) -> Value {
    let list = |counts: &BTreeMap<String, i64>| {
        let texts: Vec<String> = counts.iter().map(|(name, count)| format!("{name} ({count})")).collect();
        texts.join(", ")
    };
    let content = match left.kinds.is_empty() {
        true => (CONTENT_LEFT, false, "ContentRemoved", "no object is left".into()),
        false => (CONTENT_LEFT, true, "SomeResourcesRemain", format!("left: {}", list(&left.kinds))),
    };
    let finalizers = match left.finalizers.is_empty() {
        true => (FINALIZERS_LEFT, false, "ContentHasNoFinalizers", "no object waits for a finalizer".into()),
        false => {
            let message = format!("objects wait until their finalizers are removed: {}", list(&left.finalizers));
            (FINALIZERS_LEFT, true, "SomeFinalizersRemain", message)
        }
    };
    let old = namespace["status"]["conditions"].as_array().map(Vec::as_slice).unwrap_or_default();
    let condition = |(name, is_true, reason, message): (&str, bool, &str, String)| {
        let status = if is_true { "True" } else { "False" };
        let same = old.iter().find(|old| old["type"] == name && old["status"] == status);
        let since = same.map_or_else(|| now().into(), |same| same["lastTransitionTime"].clone());
        json!({"type": name, "status": status, "lastTransitionTime": since, "reason": reason, "message": message})
    };
    [content, finalizers].into_iter().map(condition).collect()
}

/// Shows that a namespace is being deleted.
pub(crate) fn mark(kind: &Kind, object: &mut Value) {
    if kind.resource == NAMESPACES {
        map(object, "status").insert("phase".into(), "Terminating".into());
    }
}
