//! Node authorization: without any role, a node may get the secrets and config maps that its pods reference.

use microcluster::db::{Consistency, Database};

use super::attributes::{Action, On};
use crate::auth::requester::Requester;
use crate::wire::api_error::Result;

/// The fields of a pod that name a secret, as patterns for `GLOB` in a list of JSON.
const OF_SECRETS: &str = r#"["*.secret.secretName", "*.secret.name", "*.secretKeyRef.name", "*.secretRef.name",
    "*.nodePublishSecretRef.name", "$.spec.imagePullSecrets[[]*].name"]"#;
const OF_CONFIG_MAPS: &str = r#"["*.configMap.name", "*.configMapKeyRef.name", "*.configMapRef.name"]"#;

/// Whether the user is a node, and one of its pods needs the object.
pub(super) async fn is_needed_by_node(database: &Database, user: &Requester, action: &Action) -> Result<bool> {
    let node = user.name.strip_prefix("system:node:").filter(|_| user.is_in("system:nodes"));
    let (Some(node), On::Resource { group, resource, namespace: Some(namespace), name: Some(name) }) =
        (node, &action.on)
    else {
        return Ok(false);
    };
    let fields = match (action.verb.as_str(), group.as_str(), resource.as_str()) {
        ("get", "", "secrets") => OF_SECRETS,
        ("get", "", "configmaps") => OF_CONFIG_MAPS,
        _ => return Ok(false),
    };
    let sql = "SELECT true FROM apiserver_objects AS pod, json_tree(pod.body, '$.spec') AS field \
               WHERE pod.resource = 'pods' AND pod.namespace = ?1 AND pod.body ->> '$.spec.nodeName' = ?2 \
               AND field.atom = ?3 AND EXISTS (SELECT 1 FROM json_each(?4) WHERE field.fullkey GLOB value) LIMIT 1";
    let parameters = [namespace.as_str(), node, name.as_str(), fields];
    Ok(database.query_row(Consistency::Local, sql, parameters, |row| row.get(0)).await?.unwrap_or(false))
}
