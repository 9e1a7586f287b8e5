//! Warns about a binding to a role that every Kubernetes cluster has, but this server lacks.

use microcluster::State;
use serde::Deserialize as _;
use serde_json::Value;

use super::Rbac;
use super::role_evaluation::RoleRef;
use crate::wire::api_error::Result;

/// Other missing roles get no warning, because a manifest may create its own roles after their bindings.
pub(crate) async fn missing_role_warning(
    rbac: &Rbac,
    state: &State,
    namespace: &str,
    binding: &Value,
) -> Result<Option<String>> {
    let role = RoleRef::deserialize(&binding["roleRef"]).unwrap_or_default();
    if !is_reserved(namespace, &role) || rbac.roles(&state.database()?).await?.role(namespace, &role).is_some() {
        return Ok(None);
    }
    Ok(Some(format!(
        "this binding grants nothing until you create the {} {}, which is not built into this server",
        role.kind, role.name
    )))
}

/// Whether Kubernetes reserves the name for its own roles.
fn is_reserved(namespace: &str, role: &RoleRef) -> bool {
    let is_system_scope = role.kind == "ClusterRole" || ["kube-system", "kube-public"].contains(&namespace);
    is_system_scope && (role.name.starts_with("system:") || role.name == "extension-apiserver-authentication-reader")
}
