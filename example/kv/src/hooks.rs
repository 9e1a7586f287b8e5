//! Hooks that run when the cluster is bootstrapped and when a member joins.

use microcluster::client::{InitConfig, MemberLocal};
use microcluster::{Hooks, Result, State};

use crate::store;

/// The key created at bootstrap. Its value is the store's owner.
pub const CREATED: &str = "kv/created-by";

pub(crate) struct KvHooks;

impl Hooks for KvHooks {
    async fn post_bootstrap(&self, state: &State, config: &InitConfig) -> Result<()> {
        let name = state.name().map(|name| name.to_string()).unwrap_or_default();
        let owner = config.get("owner").cloned().unwrap_or(name);
        let database = state.database()?;
        let create = database.try_transaction(move |tx| {
            // A restored store keeps its owner.
            if tx.query_row("SELECT NOT EXISTS (SELECT 1 FROM kv WHERE key = ?1)", [CREATED], |row| row.get(0))? {
                store::write(tx, CREATED, Some(&owner))?;
            }
            Ok(())
        });
        create.await
    }

    async fn on_new_member(&self, _state: &State, member: &MemberLocal) -> Result<()> {
        tracing::info!(name = %member.name, address = %member.address, "a new member is joining the store");
        Ok(())
    }
}
