//! The built-in admission plugins. They run before validation, so any field can have any type.

use serde_json::{Value, json};

use super::subresource::Subresource;
use super::target::Target;
use crate::store::kinds::pods::PODS;
use crate::store::kinds::priority_classes::{CLASSES, DEFAULT_POLICY, system_class};
use crate::store::objects::{ACCOUNTS, Freshness, Place, Store};
use crate::wire::api_error::{ApiError, Result};
use crate::wire::object::{append, finalizers, items, items_mut, name, provide, text, uid};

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
                Box::pin(add_service_account(target, &mut new["spec"])).await?;
            }
            if !features.skips_priority {
                Box::pin(resolve_priority(target, old, new)).await?;
            }
            if !features.skips_tolerations {
                add_tolerations(old, &mut new["spec"]);
            }
        }
        CLASSES if !features.skips_priority => Box::pin(check_default_priority_class(target, old, new)).await?,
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

// Gives pods the priority of their class. The errors have the words of Kubernetes.

/// Sets the priority and the preemption policy of a new pod. An update that omits them keeps them.
async fn resolve_priority(target: &Target, old: Option<&Value>, pod: &mut Value) -> Result<()> {
    if let Some(old) = old {
        for field in ["preemptionPolicy", "priority"] {
            provide(pod, &["spec", field], old["spec"][field].clone());
        }
        return Ok(());
    }
    let forbidden = |reason: String| ApiError::forbidden_for(target.subject(name(pod)), &reason);
    let class = match text(pod, "/spec/priorityClassName") {
        "" => default_priority_class(&target.store).await?.unwrap_or_else(|| json!({})),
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
async fn check_default_priority_class(target: &Target, old: Option<&Value>, class: &Value) -> Result<()> {
    if class["globalDefault"] != true || old.is_some_and(|old| old["globalDefault"] == true) {
        return Ok(());
    }
    let Some(other) = default_priority_class(&target.store).await?.filter(|other| name(other) != name(class)) else {
        return Ok(());
    };
    let reason = format!("PriorityClass {} is already marked as default. Only one default can exist", name(&other));
    Err(ApiError::forbidden_for(target.subject(name(class)), &reason))
}

/// If concurrent requests have made several classes the default, the lowest one counts.
async fn default_priority_class(store: &Store) -> Result<Option<Value>> {
    let marked =
        store.all_of(&[CLASSES]).await?.into_iter().filter(|(_, stored)| stored.body.contains("globalDefault"));
    let classes = marked.filter_map(|(_, stored)| serde_json::from_str::<Value>(&stored.body).ok());
    Ok(classes.filter(|class| class["globalDefault"] == true).min_by_key(|class| class["value"].as_i64()))
}

const DEFAULT_ACCOUNT: &str = "default";
/// Where clients in a pod look for their token.
const TOKEN_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// Programs that copy a pod recognise the volume by the start of its name.
const VOLUME_PREFIX: &str = "kube-api-access-";

/// Completes the spec of a new pod from its account. A pod that names a missing account stays as it is.
async fn add_service_account(target: &Target, spec: &mut Value) -> Result<()> {
    let name = spec["serviceAccountName"].as_str().unwrap_or(DEFAULT_ACCOUNT).to_owned();
    let place = Place { resource: ACCOUNTS, namespace: &target.namespace, name: &name };
    let account: Value = match target.store.read(Freshness::Newest, place).await? {
        Some(stored) => serde_json::from_str(&stored.body).unwrap_or_default(),
        // A new namespace gets this account a moment later.
        None if name == DEFAULT_ACCOUNT => Value::Null,
        None => return Ok(()),
    };
    provide(spec, &["serviceAccount"], name.as_str());
    provide(spec, &["serviceAccountName"], name);
    provide(spec, &["imagePullSecrets"], account["imagePullSecrets"].clone());
    let wish = |owner: &Value| owner["automountServiceAccountToken"].as_bool();
    if wish(spec).or(wish(&account)).unwrap_or(true) {
        mount_token(spec);
    }
    Ok(())
}

/// Mounts the token in each container that has nothing at its path.
fn mount_token(spec: &mut Value) {
    let mut names = items(&spec["volumes"]).iter().map(|volume| text(volume, "/name"));
    let present = names.find(|name| name.starts_with(VOLUME_PREFIX)).map(str::to_owned);
    let name = present.clone().unwrap_or_else(|| format!("{VOLUME_PREFIX}{:.5}", uid()));
    let mut is_mounted = false;
    for list in ["initContainers", "containers"] {
        for container in items_mut(spec, list) {
            if !items(&container["volumeMounts"]).iter().any(|mount| mount["mountPath"] == TOKEN_PATH) {
                append(container, "volumeMounts", json!({"name": name, "mountPath": TOKEN_PATH, "readOnly": true}));
                is_mounted = true;
            }
        }
    }
    if is_mounted && present.is_none() {
        let namespace =
            json!({"path": "namespace", "fieldRef": {"apiVersion": "v1", "fieldPath": "metadata.namespace"}});
        let sources = json!([
            {"serviceAccountToken": {"path": "token", "expirationSeconds": 3607}},
            {"configMap": {"name": "kube-root-ca.crt", "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
            {"downwardAPI": {"items": [namespace]}},
        ]);
        append(spec, "volumes", json!({"name": name, "projected": {"defaultMode": 0o644, "sources": sources}}));
    }
}
