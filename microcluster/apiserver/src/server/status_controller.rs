//! Status controller for quota usage, policy type checks and the certificates of approved signing requests. It also
//! releases deleted claims, volumes and pods. Runs on one member and never blocks a write.

use std::time::Duration;

use microcluster::State;
use serde_json::{Value, json};

use crate::kind::crd::DEFINITIONS;
use crate::server::dispatch::Service;
use crate::store::kinds::quotas;
use crate::store::kinds::signing_requests::{self, REQUESTS};
use crate::store::objects::{QUOTAS, Store};
use crate::verb::write::admission::{VALIDATING_POLICIES, type_warnings};
use crate::verb::write::{self, Target};
use crate::wire::api_error::Result;
use crate::wire::offload;

/// Between two looks, so that one look covers many changes.
const PAUSE: Duration = Duration::from_millis(100);

/// Works until the caller cancels it.
pub(crate) async fn write(service: &Service, state: &State) -> Result<()> {
    let store = Store::new(state.database()?);
    let (mut changes, mut seen) = (store.watch_objects(), 0);
    loop {
        let (newest, changed) = store.changed_after(seen).await?;
        offload::spare(look(service, &store, changed.as_deref())).await?;
        seen = newest;
        changes.changed().await?;
        tokio::time::sleep(PAUSE).await;
    }
}

/// `changed` has the kinds and namespaces with changes, or is `None` if all may have changed.
async fn look(service: &Service, store: &Store, changed: Option<&[(String, String)]>) -> Result<()> {
    let has_changed = |kind: &str| changed.is_none_or(|changed| changed.iter().any(|(resource, _)| resource == kind));
    let mut due = Vec::from_iter(changed.is_none().then_some(QUOTAS));
    due.extend(has_changed(REQUESTS).then_some(REQUESTS));
    due.extend((has_changed(VALIDATING_POLICIES) || has_changed(DEFINITIONS)).then_some(VALIDATING_POLICIES));
    let mut objects = if due.is_empty() { Vec::new() } else { store.all_of(&due).await? };
    if let Some(changed) = changed {
        objects.extend(store.all_in(QUOTAS, changed.iter().map(|(_, namespace)| namespace.as_str()).collect()).await?);
    }
    for (resource, stored) in objects {
        let target = Target::built_in(store.clone(), &resource, &stored.namespace)?;
        let object = target.served.show(&stored)?;
        let wanted = match resource.as_str() {
            QUOTAS => Some(quotas::status(store, &stored.namespace, object.clone()).await?),
            REQUESTS => signing_requests::decide(store, &object).await?,
            _ => Some(type_checked(service, store, &object).await?),
        };
        if let Some(status) = wanted.filter(|status| *status != object["status"]) {
            // If the object has changed meanwhile, that change brings the next look.
            write::release(&target, &stored, |object| object["status"] = status).await?;
        }
    }
    if has_changed(QUOTAS) {
        store.forget_charges().await?;
    }
    if service.features.is_graceful && has_changed("nodes") {
        write::delete_abandoned_pods(store, service.features).await?;
    }
    write::release_unused(store, has_changed).await
}

/// The status of a policy with the warnings for its expressions.
async fn type_checked(service: &Service, store: &Store, policy: &Value) -> Result<Value> {
    offload::announce(usize::MAX).await;
    let warnings = type_warnings(policy, &service.registry.all(store).await?);
    let mut status = policy.get("status").filter(|status| status.is_object()).cloned().unwrap_or_default();
    status["observedGeneration"] = policy["metadata"]["generation"].clone();
    status["typeChecking"] = if warnings.is_empty() { json!({}) } else { json!({"expressionWarnings": warnings}) };
    Ok(status)
}
