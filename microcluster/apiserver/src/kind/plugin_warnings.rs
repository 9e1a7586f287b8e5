//! Warnings about labels and annotations that configure an admission plugin which this server lacks.

use serde_json::Value;

/// The warnings for what a request adds to, or changes in, an object of a built-in kind.
pub(crate) fn plugin_warnings(resource: &str, old: Option<&Value>, new: &Value) -> Vec<String> {
    let changed = |map: &str, key: &str| {
        let value = &new["metadata"][map][key];
        value.as_str().filter(|_| old.is_none_or(|old| old["metadata"][map][key] != *value))
    };
    let default_class = |annotation: &str, field: &str| {
        let warning = || format!("this server ignores the annotation {annotation}; set {field}");
        (changed("annotations", annotation) == Some("true")).then(warning).into_iter().collect()
    };
    match resource {
        "namespaces" => ["enforce", "audit", "warn"]
            .into_iter()
            .map(|mode| format!("pod-security.kubernetes.io/{mode}"))
            // The level `privileged` needs no warning, because it restricts nothing in Kubernetes either.
            .filter(|label| changed("labels", label).is_some_and(|level| level != "privileged"))
            .map(|label| format!("this server ignores the label {label}; check pods with a ValidatingAdmissionPolicy"))
            .collect(),
        "storageclasses.storage.k8s.io" => {
            default_class("storageclass.kubernetes.io/is-default-class", "storageClassName in each claim")
        }
        "ingressclasses.networking.k8s.io" => {
            default_class("ingressclass.kubernetes.io/is-default-class", "ingressClassName in each ingress")
        }
        _ => Vec::new(),
    }
}
