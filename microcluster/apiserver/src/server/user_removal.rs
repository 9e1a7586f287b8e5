//! The access that the API server has granted to user names: lists the signed certificates, and withdraws them and the
//! role bindings when the cluster removes a user.

use microcluster::{Json, Name, State};
use serde_json::Value;

use crate::ApiServer;
use crate::auth::rbac::{BINDINGS, CLUSTER_BINDINGS};
use crate::store::objects::{SignedCertificate, Store, Stored};
use crate::verb::write::{self, Target};
use crate::wire::api_error::{ApiError, Result};
use crate::wire::object::{as_map, finalizers, items};

/// How often the bindings are read again after one of them has changed concurrently.
const ATTEMPTS_MAX: usize = 10;

/// GET /apiserver/1.0/certificates: the valid client certificates that the API server has signed.
pub(crate) async fn certificates_list(state: State) -> microcluster::Result<Json<Vec<SignedCertificate>>> {
    if state.module_schema_version(ApiServer::MODULE) == 0 {
        return Ok(Json(Vec::new()));
    }
    Ok(Json(Store::new(state.database()?).certificates().await?))
}

/// Revokes the signed certificates of a name, and removes the name from all bindings. Returns what it has withdrawn.
pub(crate) async fn withdraw(state: State, user: Name) -> microcluster::Result<Vec<String>> {
    // A daemon that waits for the module's tables has granted nothing.
    if state.module_schema_version(ApiServer::MODULE) == 0 {
        return Ok(Vec::new());
    }
    let store = Store::new(state.database()?);
    let mut withdrawn = unbind_all(&store, user.as_str()).await?;
    let revoked = store.revoke_certificates(user.as_str()).await?;
    withdrawn.extend(revoked.iter().map(|fingerprint| format!("signed client certificate {fingerprint}")));
    Ok(withdrawn)
}

async fn unbind_all(store: &Store, user: &str) -> Result<Vec<String>> {
    let mut withdrawn = Vec::new();
    for _ in 0..ATTEMPTS_MAX {
        let mut is_complete = true;
        for resource in [CLUSTER_BINDINGS, BINDINGS] {
            for stored in store.mentioning(resource, user).await? {
                is_complete &= unbind(store, resource, &stored, user, &mut withdrawn).await?;
            }
        }
        if is_complete {
            return Ok(withdrawn);
        }
    }
    Err(ApiError::unavailable(format!("the role bindings of {user} keep changing concurrently; try again")))
}

/// Removes the user from a binding, and deletes the binding if it has no other subject. `false` if the binding has
/// changed meanwhile.
async fn unbind(
    store: &Store,
    resource: &str,
    stored: &Stored,
    user: &str,
    withdrawn: &mut Vec<String>,
) -> Result<bool> {
    let target = Target::built_in(store.clone(), resource, &stored.namespace)?;
    let binding = target.served.show(stored)?;
    let is_other = |subject: &&Value| subject["kind"] != "User" || subject["name"] != user;
    let others: Vec<Value> = items(&binding["subjects"]).iter().filter(is_other).cloned().collect();
    if others.len() == items(&binding["subjects"]).len() {
        return Ok(true);
    }
    let is_done = match (others.is_empty(), finalizers(&binding).is_empty()) {
        (true, true) => store.delete(target.place(&stored.name), stored.version).await?,
        (true, false) => write::release(&target, stored, |binding| drop(as_map(binding).remove("subjects"))).await?,
        (false, _) => write::release(&target, stored, |binding| binding["subjects"] = others.into()).await?,
    };
    if is_done {
        let role = binding["roleRef"]["name"].as_str().unwrap_or_default();
        withdrawn.push(match stored.namespace.as_str() {
            "" => format!("role {role} from ClusterRoleBinding {}", stored.name),
            namespace => format!("role {role} from RoleBinding {namespace}/{}", stored.name),
        });
    }
    Ok(is_done)
}
