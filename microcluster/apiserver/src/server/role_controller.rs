//! Writes the effective rules of built-in, generated and aggregated cluster roles into their objects, so that a role
//! reads as it behaves. Runs on one member. Authorization does not wait for it.
//!
//! `system:aggregate-to-view:custom-kinds` and `system:aggregate-to-edit:custom-kinds` are generated for the namespaced
//! custom kinds that the cluster, or a restored backup, had before version 0.2.0. The annotation
//! `rbac.authorization.kubernetes.io/autoupdate=false` lets an operator maintain such a role.

use std::time::Duration;

use microcluster::State;
use serde_json::json;

use crate::auth::rbac::{CLUSTER_ROLES, Outdated, Rbac, Rule, built_in_roles};
use crate::store::objects::{Condition, Freshness, Place, Store};
use crate::verb::write::{self, Target};
use crate::wire::api_error::Result;
use crate::wire::object::{as_map, metadata, name, timestamp, uid};

/// Between two rounds, so that one round covers many changes.
const PAUSE: Duration = Duration::from_millis(100);

/// Works until the caller cancels it.
pub(crate) async fn maintain(rbac: &Rbac, state: &State) -> Result<()> {
    let database = state.database()?;
    let store = Store::new(database.clone());
    let mut changes = store.watch_objects();
    loop {
        let roles = rbac.roles(&database).await?;
        for role in roles.outdated.iter() {
            store_rules(&store, role, roles.cluster_role(&role.name).unwrap_or_default()).await?;
        }
        changes.changed().await?;
        tokio::time::sleep(PAUSE).await;
    }
}

/// Does nothing if the role has changed meanwhile, because that change starts the next round.
async fn store_rules(store: &Store, role: &Outdated, rules: &[Rule]) -> Result<()> {
    let set_rules = |object: &mut serde_json::Value| match rules {
        [] => drop(as_map(object).remove("rules")),
        rules => object["rules"] = json!(rules),
    };
    let place = Place { resource: CLUSTER_ROLES, namespace: "", name: &role.name };
    let stored = store.read(Freshness::Own, place).await?;
    if stored.as_ref().map(|stored| stored.version) != role.version {
        return Ok(());
    }
    if let Some(stored) = stored {
        write::release(&Target::built_in(store.clone(), CLUSTER_ROLES, "")?, &stored, set_rules).await?;
    } else if let Some(mut object) = built_in_roles().into_iter().find(|object| name(object) == role.name) {
        let uid = uid();
        set_rules(&mut object);
        metadata(&mut object).insert("uid".into(), uid.as_str().into());
        metadata(&mut object).insert("creationTimestamp".into(), timestamp(store.now()).into());
        store.create(place, &uid, object.to_string(), Condition::None).await?;
    }
    Ok(())
}
