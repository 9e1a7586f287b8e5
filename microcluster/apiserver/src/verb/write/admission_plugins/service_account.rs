//! Adds the service account and its token volume to a new pod.

use serde_json::{Value, json};

use crate::store::objects::{ACCOUNTS, Freshness, Place};
use crate::verb::write::target::Target;
use crate::wire::api_error::Result;
use crate::wire::object::{append, items, items_mut, provide, text, uid};

const DEFAULT: &str = "default";
/// Where clients in a pod look for their token.
const TOKEN_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// Programs that copy a pod recognise the volume by the start of its name.
const VOLUME_PREFIX: &str = "kube-api-access-";

/// Completes the spec of a new pod from its account. A pod that names a missing account stays as it is.
pub(super) async fn add(target: &Target, spec: &mut Value) -> Result<()> {
    let name = spec["serviceAccountName"].as_str().unwrap_or(DEFAULT).to_owned();
    let place = Place { resource: ACCOUNTS, namespace: &target.namespace, name: &name };
    let account: Value = match target.store.read(Freshness::Newest, place).await? {
        Some(stored) => serde_json::from_str(&stored.body).unwrap_or_default(),
        // A new namespace gets this account a moment later.
        None if name == DEFAULT => Value::Null,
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
