//! Translates an action into the requests by which the host cluster decides on it.

use serde_json::json;

use super::attributes::Details;
use super::{Action, On, Rbac};
use crate::auth::host_cluster::is_delegated;
use crate::auth::requester::Requester;
use crate::wire::api_error::{Result, Subject};

impl Rbac {
    /// Decides for a user of the host. This server's roles and groups never apply to such a user.
    pub(super) async fn ask_host(&self, user: &Requester, action: &Action) -> Result<bool> {
        let Some(host) = &self.host else { return Ok(false) };
        let verb = &action.verb;
        let spec = match &action.on {
            On::Path(path) => json!({"nonResourceAttributes": {"verb": verb, "path": path}}),
            On::Resource { group, resource, namespace, name } => {
                let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
                let [namespace, name] = [namespace, name].map(|text| text.as_deref().unwrap_or_default());
                let Details { version, label_selector, field_selector } = &action.details;
                let mut attributes = json!({
                    "verb": verb, "group": group, "version": version, "resource": resource, "subresource": subresource,
                    "namespace": namespace, "name": name,
                });
                // This server trims the terms of a field selector, and the host does not. Without the selector, the
                // host decides on all objects rather than on the wrong ones.
                let fields = field_selector.as_ref().filter(|text| text.split(',').all(|term| term == term.trim()));
                for (key, selector) in [("labelSelector", label_selector.as_ref()), ("fieldSelector", fields)] {
                    if let Some(selector) = selector {
                        attributes[key] = json!({"rawSelector": selector});
                    }
                }
                json!({"resourceAttributes": attributes})
            }
        };
        host.allows(user, spec).await
    }

    /// In aggregated mode, rejects a new object of a delegated kind unless its namespace is active in the host.
    pub async fn check_host_namespace(&self, action: &Action) -> Result<()> {
        match (&self.host, &action.on) {
            (Some(host), On::Resource { group, resource, namespace: Some(namespace), name }) if is_delegated(group) => {
                let name = name.clone().unwrap_or_default();
                let object = Subject { group: group.clone(), kind: resource.clone(), name };
                Box::pin(host.check_namespace(namespace, object)).await
            }
            _ => Ok(()),
        }
    }
}
