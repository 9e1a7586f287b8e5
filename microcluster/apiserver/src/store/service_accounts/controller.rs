//! Creates the `default` service account and the root certificates' config map in each namespace, and fills token
//! Secrets. Runs on one member.

use std::time::Duration;

use serde_json::json;
use tokio::time::timeout;

use super::{root_ca, token_secrets};
use crate::store::objects::{ACCOUNTS, Condition, NAMESPACES, Place, Store};
use crate::wire::api_error::Result;
use crate::wire::object::{timestamp, uid};

const DEFAULT: &str = "default";
/// Between two looks for new namespaces.
const PAUSE: Duration = Duration::from_millis(100);
/// A new certificate changes no object, so an idle server looks for one this often.
const CERTIFICATE_INTERVAL: Duration = Duration::from_secs(30);

/// Works until the caller cancels it. `certificates` reads the PEM for the config maps.
pub(crate) async fn provide_defaults<F>(store: &Store, certificates: impl Fn() -> F) -> Result<()>
where
    F: Future<Output = Option<String>>,
{
    let (mut changed, mut seen, mut provided) = (store.watch_objects(), 0, None);
    loop {
        let ((newest, changes), certificate) = (store.changed_after(seen).await?, certificates().await);
        let changes = changes.filter(|_| certificate == provided);
        let concerns_tokens = |(resource, _): &(String, String)| [ACCOUNTS, "secrets"].contains(&resource.as_str());
        if changes.as_ref().is_none_or(|changes| changes.iter().any(concerns_tokens)) {
            token_secrets::provide(store, changes.is_some().then_some(seen), certificate.as_deref()).await?;
        }
        let among: Option<Vec<String>> = changes.map(|changes| {
            let is_relevant = |resource: &String| [NAMESPACES, ACCOUNTS, "configmaps"].contains(&resource.as_str());
            changes
                .into_iter()
                .filter_map(|(resource, namespace)| is_relevant(&resource).then_some(namespace))
                .collect()
        });
        if among.as_ref().is_none_or(|among| !among.is_empty()) {
            create_missing(store, among.as_deref()).await?;
            if let Some(certificate) = &certificate {
                root_ca::provide(store, among.as_deref(), certificate).await?;
            }
        }
        (seen, provided) = (newest, certificate);
        timeout(CERTIFICATE_INTERVAL, changed.changed()).await.ok().transpose()?;
        // One read then covers many changes.
        tokio::time::sleep(PAUSE).await;
    }
}

async fn create_missing(store: &Store, among: Option<&[String]>) -> Result<()> {
    for namespace in store.namespaces_without(among, (ACCOUNTS, DEFAULT), "").await? {
        let (uid, now) = (uid(), timestamp(store.now()));
        let account = json!({
            "apiVersion": "v1", "kind": "ServiceAccount",
            "metadata": {"name": DEFAULT, "namespace": namespace, "uid": uid, "creationTimestamp": now},
        });
        // The namespace may be gone, or a client was quicker.
        let place = Place { resource: ACCOUNTS, namespace: &namespace, name: DEFAULT };
        store.create(place, &uid, account.to_string(), Condition::None).await?;
    }
    Ok(())
}
