//! The built-in admission plugins. They run before validation, so any field can have any type.

mod priority;
mod service_account;

use serde_json::{Value, json};

use super::subresource::Subresource;
use super::target::Target;
use crate::store::kinds::pods::PODS;
use crate::store::kinds::priority_classes::CLASSES;
use crate::wire::api_error::Result;
use crate::wire::object::{append, finalizers, items, text};

/// The kinds that are not removed while they are in use, each with its finalizer.
pub(super) const PROTECTED: [(&str, &str); 2] =
    [("persistentvolumeclaims", "kubernetes.io/pvc-protection"), ("persistentvolumes", "kubernetes.io/pv-protection")];

/// The taints of a node that has failed, and how long a pod tolerates them unless it says otherwise.
const NODE_FAILURES: [&str; 2] = ["node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"];
const TOLERATION_SECONDS: u32 = 300;

/// Runs the plugins for the kind. A second run changes nothing.
pub(super) async fn admit(target: &Target, part: Subresource, old: Option<&Value>, new: &mut Value) -> Result<()> {
    let (kind, features) = (&target.served.kind, target.features);
    let Some(admitter) = target.admitter.as_ref().filter(|_| kind.is_builtin() && part == Subresource::Object) else {
        return Ok(());
    };
    match kind.resource.as_str() {
        PODS if new["spec"].is_object() => {
            if old.is_none() && !admitter.is_bare {
                Box::pin(service_account::add(target, &mut new["spec"])).await?;
            }
            if !features.skips_priority {
                Box::pin(priority::resolve(target, old, new)).await?;
            }
            if !features.skips_tolerations {
                add_tolerations(old, &mut new["spec"]);
            }
        }
        CLASSES if !features.skips_priority => Box::pin(priority::check_default(target, old, new)).await?,
        // By default no deletion waits, and a leader with an earlier release would never remove the finalizer.
        resource if old.is_none() && features.is_graceful && !features.skips_protection => {
            let finalizer = PROTECTED.into_iter().find(|(protected, _)| *protected == resource);
            if let Some((_, finalizer)) = finalizer.filter(|(_, finalizer)| !finalizers(new).contains(finalizer)) {
                append(&mut new["metadata"], "finalizers", finalizer.into());
            }
        }
        _ => {}
    }
    Ok(())
}

fn add_tolerations(old: Option<&Value>, spec: &mut Value) {
    for taint in NODE_FAILURES {
        let tolerates = |spec: &Value| {
            items(&spec["tolerations"]).iter().any(|toleration| {
                ["", taint].contains(&text(toleration, "/key"))
                    && ["", "NoExecute"].contains(&text(toleration, "/effect"))
            })
        };
        // A pod that an earlier release has stored without them stays as it is.
        if !tolerates(spec) && old.is_none_or(|old| tolerates(&old["spec"])) {
            let seconds = TOLERATION_SECONDS;
            let toleration =
                json!({"key": taint, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds});
            append(spec, "tolerations", toleration);
        }
    }
}
