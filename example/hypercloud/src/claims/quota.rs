//! The `ResourceQuota` through which the API server enforces the limits of a claim.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{ResourceQuota, ResourceQuotaSpec};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::api::{DeleteParams, ObjectMeta, PostParams};
use kube::{Api, Client, ResourceExt};

use super::kind::{FROM_CLAIM, NamespaceClaim};

const NAME: &str = "claim";

/// The limits of a claim. `spec.hard` takes precedence over `specLimit`.
pub(super) fn limits(claim: &NamespaceClaim) -> BTreeMap<String, Quantity> {
    let mut limits = BTreeMap::new();
    for (field, resource) in [("limitCpu", "limits.cpu"), ("limitMemory", "limits.memory")] {
        let amount = claim.spec_limit.get(field).filter(|amount| !amount.is_empty());
        limits.extend(amount.map(|amount| (resource.to_owned(), Quantity(amount.clone()))));
    }
    for (resource, amount) in &claim.spec.hard {
        limits.insert(resource.clone(), Quantity(amount.as_str().map_or_else(|| amount.to_string(), str::to_owned)));
    }
    limits
}

/// Why the API server would reject the limits of a claim, if it would.
pub(super) async fn fault(client: &Client, claim: &NamespaceClaim) -> kube::Result<Option<String>> {
    let Some(quota) = quota_of(claim) else { return Ok(None) };
    let metadata = ObjectMeta { name: Some(NAME.into()), ..ObjectMeta::default() };
    let dry_run = PostParams { dry_run: true, ..PostParams::default() };
    // The claim's namespace may not exist yet.
    match Api::namespaced(client.clone(), "default").create(&dry_run, &ResourceQuota { metadata, ..quota }).await {
        Err(kube::Error::Api(status)) if [400, 422].contains(&status.code) => Ok(Some(status.message.clone())),
        // The server validates before it rejects for these reasons, so the limits are valid. A 403 comes from a quota
        // of the namespace `default`, in which the dry run takes place.
        Err(kube::Error::Api(status)) if status.is_already_exists() || status.code == 403 => Ok(None),
        created => created.map(|_| None),
    }
}

pub(super) async fn stored(client: &Client, claim: &NamespaceClaim) -> kube::Result<Option<ResourceQuota>> {
    Api::namespaced(client.clone(), &claim.resource_name).get_opt(NAME).await
}

/// Makes the stored quota match the claim.
pub(super) async fn update(client: &Client, claim: &NamespaceClaim, stored: Option<ResourceQuota>) -> kube::Result<()> {
    let quotas: Api<ResourceQuota> = Api::namespaced(client.clone(), &claim.resource_name);
    match (stored, quota_of(claim)) {
        (None, Some(wanted)) => quotas.create(&PostParams::default(), &wanted).await.map(drop),
        (Some(stored), Some(wanted)) if stored.spec != wanted.spec => {
            quotas.replace(NAME, &PostParams::default(), &ResourceQuota { spec: wanted.spec, ..stored }).await.map(drop)
        }
        (Some(_), None) => quotas.delete(NAME, &DeleteParams::default()).await.map(drop),
        _ => Ok(()),
    }
}

/// `None` for a claim without limits.
fn quota_of(claim: &NamespaceClaim) -> Option<ResourceQuota> {
    let hard = Some(limits(claim)).filter(|limits| !limits.is_empty())?;
    let labels = BTreeMap::from([(FROM_CLAIM.to_owned(), claim.name_any())]);
    Some(ResourceQuota {
        metadata: ObjectMeta { name: Some(NAME.into()), labels: Some(labels), ..ObjectMeta::default() },
        spec: Some(ResourceQuotaSpec { hard: Some(hard), ..ResourceQuotaSpec::default() }),
        status: None,
    })
}
