//! Creates the `default` service account and the cluster certificate's config map in each namespace. Runs on one
//! member.

use std::time::Duration;

use microcluster::{Error, State};
use serde_json::json;

use super::certificate;
use crate::store::objects::{ACCOUNTS, Condition, Place, Store};
use crate::wire::failure::{Failure, Result};
use crate::wire::object::{now, uid};

const DEFAULT: &str = "default";
/// Between two looks for new namespaces.
const PAUSE: Duration = Duration::from_millis(100);

/// Works for as long as this member runs the jobs.
pub(crate) async fn provide_defaults(state: &State) -> microcluster::Result<()> {
    let store = Store::new(state.database()?);
    tokio::select! {
        () = state.cancelled() => Ok(()),
        ended = provide(&store, state) => ended.map_err(|failure| Error::unavailable(failure.to_string())),
    }
}

async fn provide(store: &Store, state: &State) -> Result<()> {
    let (mut changed, mut seen) = (store.watch_objects(), None);
    loop {
        let newest = Some((store.newest_account().await?, state.cluster_certificate()));
        if seen != newest {
            create_missing(store).await?;
            if let Some((_, Some(certificate))) = &newest {
                certificate::provide(store, certificate).await?;
            }
            seen = newest;
        }
        changed.changed().await.map_err(Failure::from)?;
        // One read then covers many changes.
        tokio::time::sleep(PAUSE).await;
    }
}

async fn create_missing(store: &Store) -> Result<()> {
    for namespace in store.namespaces_without(DEFAULT).await? {
        let uid = uid();
        let account = json!({
            "apiVersion": "v1", "kind": "ServiceAccount",
            "metadata": {"name": DEFAULT, "namespace": namespace, "uid": uid, "creationTimestamp": now()},
        });
        // The namespace may be gone, or a client was quicker.
        let place = Place { resource: ACCOUNTS, namespace: &namespace, name: DEFAULT };
        store.create(place, &uid, account.to_string(), Condition::None).await?;
    }
    Ok(())
}
