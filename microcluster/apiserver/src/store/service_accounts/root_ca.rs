//! Publishes the server's root certificates to each namespace, in the config map where clients expect them.

use serde_json::{Value, json};

use crate::store::objects::{Condition, Freshness, Place, Store};
use crate::wire::api_error::Result;
use crate::wire::object::{is_deleting, timestamp, uid};

const MAP: &str = "kube-root-ca.crt";
const FIELD: &str = "ca.crt";

/// Adds missing config maps, and corrects others. `certificate` is in PEM.
pub(super) async fn provide(store: &Store, among: Option<&[String]>, certificate: &str) -> Result<()> {
    let quoted = json!(certificate).to_string();
    for namespace in store.namespaces_without(among, ("configmaps", MAP), &quoted).await? {
        let place = Place { resource: "configmaps", namespace: &namespace, name: MAP };
        let data = json!({FIELD: certificate});
        // A client or the end of the namespace can be quicker.
        if let Some(stored) = store.read(Freshness::Own, place).await? {
            let mut map: Value = serde_json::from_str(&stored.body).unwrap_or_default();
            map["data"] = data;
            store.replace(place, stored.version, is_deleting(&map), map.to_string()).await?;
            continue;
        }
        let (uid, now) = (uid(), timestamp(store.now()));
        let description = "The certificate of the cluster, for clients of the API server";
        let map = json!({
            "apiVersion": "v1", "kind": "ConfigMap", "data": data,
            "metadata": {
                "name": MAP, "namespace": namespace, "uid": uid, "creationTimestamp": now,
                "annotations": {"kubernetes.io/description": description},
            },
        });
        store.create(place, &uid, map.to_string(), Condition::None).await?;
    }
    Ok(())
}
