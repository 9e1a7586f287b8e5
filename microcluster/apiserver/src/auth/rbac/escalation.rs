//! Prevents privilege escalation: users can grant only permissions that they hold.

use microcluster::State;
use serde::Deserialize as _;
use serde_json::Value;

use super::built_in_roles::GROUP;
use super::role_evaluation::{Binding, RoleRef};
use super::{Action, Rbac, Rule};
use crate::auth::requester::Requester;
use crate::wire::api_error::{ApiError, Result, Subject};

/// Checks a new or changed role or binding: the user needs all its permissions, or the verb `escalate` on the role, or
/// `bind` for a binding. `kind` is the plural name with the group, and `old` the object before the change.
pub(crate) async fn check_grant(
    rbac: &Rbac,
    state: &State,
    user: &Requester,
    (kind, namespace): (&str, &str),
    old: Option<&Value>,
    new: &Value,
) -> Result<()> {
    let Some(plural) = kind.strip_suffix(GROUP).and_then(|kind| kind.strip_suffix('.')) else { return Ok(()) };
    let fields = ["rules", "aggregationRule", "subjects", "roleRef"];
    // Another role may take the rules of this one because of its labels.
    let labels = |object: &Value| object["metadata"]["labels"].clone();
    let is_same =
        |old: &Value| fields.iter().all(|field| old.get(*field) == new.get(*field)) && labels(old) == labels(new);
    let is_same = old.is_some_and(is_same);
    if user.may_everything() || is_same {
        return Ok(());
    }
    let roles = rbac.roles(&state.database()?).await?;
    let role_name = new["metadata"]["name"].as_str();
    let mut is_role_missing = false;
    let (verb, resource, name, rules) = match plural {
        "roles" | "clusterroles" => {
            let rules = Option::<Vec<Rule>>::deserialize(&new["rules"]).unwrap_or_default().unwrap_or_default();
            // A role that selects others gets rules that nobody knows yet.
            let rules = if new["aggregationRule"].is_object() { Rule::everything() } else { rules };
            ("escalate", plural.to_owned(), role_name.map(str::to_owned), rules)
        }
        _ => {
            let role = Binding::deserialize(new).unwrap_or_default().role_ref;
            let resource = if role.kind == "ClusterRole" { "clusterroles" } else { "roles" };
            let rules = roles.role(namespace, &role).map(<[Rule]>::to_vec);
            is_role_missing = rules.is_none();
            let rules = rules.unwrap_or_else(Rule::everything);
            ("bind", resource.to_owned(), Some(role.name), rules)
        }
    };
    let namespace = Some(namespace).filter(|namespace| !namespace.is_empty());
    let may = Action::on_resource(verb, GROUP, &resource, namespace, name.as_deref());
    if roles.allow(user, &may) {
        return Ok(());
    }
    match roles.missing(user, &rules, namespace) {
        None => Ok(()),
        // Flux finds out by this response that it has to apply the role first.
        Some(_) if is_role_missing => {
            Err(ApiError::not_found(Subject { group: GROUP.into(), kind: resource, name: name.unwrap_or_default() }))
        }
        Some(missing) => Err(ApiError::forbidden(format!(
            "{:?} cannot grant permissions that the user does not hold: {missing}. The verb {verb:?} on {resource} \
             allows it",
            user.name
        ))),
    }
}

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
