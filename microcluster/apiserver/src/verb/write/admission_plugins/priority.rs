//! Gives pods the priority of their class. The errors have the words of Kubernetes.

use serde_json::{Value, json};

use crate::store::kinds::priority_classes::{CLASSES, DEFAULT_POLICY, system_class};
use crate::store::objects::{Freshness, Place, Store};
use crate::verb::write::target::Target;
use crate::wire::api_error::{ApiError, Result};
use crate::wire::object::{name, provide, text};

/// Sets the priority and the preemption policy of a new pod. An update that omits them keeps them.
pub(super) async fn resolve(target: &Target, old: Option<&Value>, pod: &mut Value) -> Result<()> {
    if let Some(old) = old {
        for field in ["preemptionPolicy", "priority"] {
            provide(pod, &["spec", field], old["spec"][field].clone());
        }
        return Ok(());
    }
    let forbidden = |reason: String| ApiError::forbidden_for(target.subject(name(pod)), &reason);
    let class = match text(pod, "/spec/priorityClassName") {
        "" => default_class(&target.store).await?.unwrap_or_else(|| json!({})),
        name => {
            let stored = target.store.read(Freshness::Newest, Place { resource: CLASSES, namespace: "", name }).await?;
            // A new cluster gets the system's classes a moment later.
            let class =
                stored.and_then(|stored| serde_json::from_str(&stored.body).ok()).or_else(|| system_class(name));
            class.ok_or_else(|| forbidden(format!("no PriorityClass with name {name} was found")))?
        }
    };
    let priority = class["value"].as_i64().unwrap_or_default();
    let policy = class["preemptionPolicy"].as_str().unwrap_or(DEFAULT_POLICY);
    let contradiction = |field: String, computed: &dyn std::fmt::Display| {
        forbidden(format!(
            "the {field} must not be provided in pod spec; priority admission controller computed {computed} from the \
             given PriorityClass name"
        ))
    };
    if let Some(given) = pod["spec"]["priority"].as_i64().filter(|given| *given != priority) {
        return Err(contradiction(format!("integer value of priority ({given})"), &priority));
    }
    if let Some(given) = pod["spec"]["preemptionPolicy"].as_str().filter(|given| *given != policy) {
        return Err(contradiction(format!("string value of PreemptionPolicy ({given})"), &policy));
    }
    provide(pod, &["spec", "preemptionPolicy"], policy);
    provide(pod, &["spec", "priority"], priority);
    provide(pod, &["spec", "priorityClassName"], class["metadata"]["name"].clone());
    Ok(())
}

/// Rejects a second default class.
pub(super) async fn check_default(target: &Target, old: Option<&Value>, class: &Value) -> Result<()> {
    if class["globalDefault"] != true || old.is_some_and(|old| old["globalDefault"] == true) {
        return Ok(());
    }
    let Some(other) = default_class(&target.store).await?.filter(|other| name(other) != name(class)) else {
        return Ok(());
    };
    let reason = format!("PriorityClass {} is already marked as default. Only one default can exist", name(&other));
    Err(ApiError::forbidden_for(target.subject(name(class)), &reason))
}

/// If concurrent requests have made several classes the default, the lowest one counts.
async fn default_class(store: &Store) -> Result<Option<Value>> {
    let marked =
        store.all_of(&[CLASSES]).await?.into_iter().filter(|(_, stored)| stored.body.contains("globalDefault"));
    let classes = marked.filter_map(|(_, stored)| serde_json::from_str::<Value>(&stored.body).ok());
    Ok(classes.filter(|class| class["globalDefault"] == true).min_by_key(|class| class["value"].as_i64()))
}
