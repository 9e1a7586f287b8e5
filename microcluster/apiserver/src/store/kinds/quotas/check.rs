//! Validates the limits and the scopes of a quota.

use serde_json::Value;

use super::usage::{COMPUTE, PLAIN};
use crate::store::kinds::compute_resources::{ONE, amounts};
use crate::wire::name_syntax::is_qualified_name;
use crate::wire::object::{items, text};
use crate::{Cause, FieldError};

const OF_PODS: &[&str] = &["cpu", "limits.cpu", "limits.memory", "memory", "pods", "requests.cpu", "requests.memory"];
/// Each scope with the standard resources that it can limit, and whether it takes values.
const SCOPES: [(&str, &[&str], bool); 7] = [
    ("BestEffort", &["pods"], false),
    ("CrossNamespacePodAffinity", OF_PODS, false),
    ("NotBestEffort", OF_PODS, false),
    ("NotTerminating", OF_PODS, false),
    ("PriorityClass", OF_PODS, true),
    ("Terminating", OF_PODS, false),
    ("VolumeAttributesClass", &["persistentvolumeclaims", "requests.storage"], true),
];

pub(in crate::store::kinds) fn check(quota: &Value, old: Option<&Value>) -> Vec<FieldError> {
    let (spec, mut errors) = (&quota["spec"], Vec::new());
    let hard = amounts(&spec["hard"]);
    for (key, limit) in &hard {
        let fault = match key {
            key if !(is_standard(key) || key.contains('/') && is_qualified_name(key)) => {
                "must be a standard resource type or fully qualified, such as count/deployments.apps"
            }
            _ if *limit < 0 => "must be greater than or equal to 0",
            key if is_counted(key) && limit % ONE != 0 => "must be an integer",
            _ => continue,
        };
        errors.push(FieldError::new(format!("spec.hard[{key}]"), Cause::Invalid, fault));
    }
    let limited: Vec<&str> = hard.keys().map(String::as_str).filter(|key| is_standard(key)).collect();
    let plain: Vec<&str> = items(&spec["scopes"]).iter().filter_map(Value::as_str).collect();
    errors.extend(check_scopes(&plain, &limited).map(|fault| FieldError::new("spec.scopes", Cause::Invalid, fault)));
    let (field, selectors) = ("spec.scopeSelector.matchExpressions", items(&spec["scopeSelector"]["matchExpressions"]));
    let selected: Vec<&str> = selectors.iter().map(|selector| text(selector, "/scopeName")).collect();
    errors.extend(check_scopes(&selected, &limited).map(|fault| FieldError::new(field, Cause::Invalid, fault)));
    errors.extend(selectors.iter().filter_map(check_selector).map(|error| error.within(field)));
    let sorted = |spec: &Value| {
        let mut scopes: Vec<String> = items(&spec["scopes"]).iter().map(Value::to_string).collect();
        scopes.sort_unstable();
        scopes
    };
    if old.is_some_and(|old| sorted(&old["spec"]) != sorted(spec)) {
        errors.push(FieldError::new("spec.scopes", Cause::Invalid, "field is immutable"));
    }
    errors
}

/// Whether Kubernetes defines the resource.
fn is_standard(key: &str) -> bool {
    let compute = key.strip_prefix("requests.").or(key.strip_prefix("limits.")).unwrap_or(key);
    PLAIN.contains(&key)
        || COMPUTE.contains(&compute)
        || ["requests.storage", "services.loadbalancers", "services.nodeports"].contains(&key)
        || key.strip_prefix("requests.").unwrap_or(key).starts_with("hugepages-")
}

/// Whether the resource comes in whole numbers: objects, and extended resources.
fn is_counted(key: &str) -> bool {
    let is_extended = key.contains('/') && !key.contains("kubernetes.io/") && !key.starts_with("requests.");
    PLAIN.contains(&key) || key.starts_with("services.") || is_extended
}

fn check_scopes(scopes: &[&str], limited: &[&str]) -> Option<String> {
    scopes.iter().find_map(|scope| {
        let Some((_, supported, _)) = SCOPES.iter().find(|(known, ..)| known == scope) else {
            return Some(format!("unsupported scope {scope:?}: use {}", SCOPES.map(|(name, ..)| name).join(", ")));
        };
        if scope.strip_prefix("Not").is_some_and(|opposite| scopes.contains(&opposite)) {
            return Some(format!("conflicting scopes: {scope} and its opposite"));
        }
        let other = limited.iter().find(|key| !supported.contains(key))?;
        Some(format!("unsupported scope applied to resource: {scope} cannot limit {other}"))
    })
}

fn check_selector(selector: &Value) -> Option<FieldError> {
    let takes_values = SCOPES.iter().any(|(name, _, takes_values)| *takes_values && selector["scopeName"] == *name);
    let (field, cause, message) = match (text(selector, "/operator"), items(&selector["values"]).is_empty()) {
        (operator, _) if operator != "Exists" && !takes_values => {
            ("operator", Cause::Invalid, "must be Exists for this scope")
        }
        ("In" | "NotIn", false) | ("Exists" | "DoesNotExist", true) => return None,
        ("In" | "NotIn", true) => ("values", Cause::Required, "are required for In and NotIn"),
        ("Exists" | "DoesNotExist", false) => ("values", Cause::Invalid, "must be empty for Exists and DoesNotExist"),
        _ => ("operator", Cause::Invalid, "must be In, NotIn, Exists or DoesNotExist"),
    };
    Some(FieldError::new(field, cause, message))
}
