//! Creates the `default` service account and the root certificates' config map in each namespace. Runs on one
//! member.

use std::time::Duration;

use serde_json::json;
use tokio::time::timeout;

use super::root_ca;
use crate::store::objects::{ACCOUNTS, Condition, Place, Store};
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
    let (mut changed, mut seen) = (store.watch_objects(), None);
    loop {
        let newest = Some((store.newest_account().await?, certificates().await));
        if seen != newest {
            create_missing(store).await?;
            if let Some((_, Some(certificate))) = &newest {
                root_ca::provide(store, certificate).await?;
            }
            seen = newest;
        }
        timeout(CERTIFICATE_INTERVAL, changed.changed()).await.ok().transpose()?;
        // One read then covers many changes.
        tokio::time::sleep(PAUSE).await;
    }
}

async fn create_missing(store: &Store) -> Result<()> {
    for namespace in store.namespaces_without(DEFAULT).await? {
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
