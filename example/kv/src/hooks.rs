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
        state.database()?.try_transaction(move |tx| store::write(tx, CREATED, Some(&owner))).await?;
        Ok(())
    }

    async fn on_new_member(&self, _state: &State, member: &MemberLocal) -> Result<()> {
        tracing::info!(name = %member.name, address = %member.address, "a new member is joining the store");
        Ok(())
    }
}
