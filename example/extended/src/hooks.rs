//! Hooks that log each call with its arguments.

use std::collections::BTreeMap;

use microcluster::client::{DaemonConfig, InitConfig, MemberLocal, Name};
use microcluster::{Hooks, Result, RoleStatus, State};
use tracing::info;

pub(crate) struct LoggingHooks;

// The lint keeps this example complete. An application implements only the hooks that it needs.
#[warn(clippy::missing_trait_methods)]
impl Hooks for LoggingHooks {
    async fn pre_init(&self, _state: &State, bootstrap: bool, config: &InitConfig) -> Result<()> {
        info!(bootstrap, ?config, "pre_init: before a bootstrap or a join");
        Ok(())
    }

    async fn post_bootstrap(&self, _state: &State, config: &InitConfig) -> Result<()> {
        info!(?config, "post_bootstrap: the cluster has its first member");
        Ok(())
    }

    async fn pre_join(&self, _state: &State, config: &InitConfig) -> Result<()> {
        info!(?config, "pre_join: before the token is used");
        Ok(())
    }

    async fn on_joining(&self, _state: &State, config: &InitConfig) -> Result<()> {
        info!(?config, "on_joining: this daemon has the database, and the others are told next");
        Ok(())
    }

    async fn on_init_failed(&self, _state: &State, bootstrap: bool, config: &InitConfig) -> Result<()> {
        info!(bootstrap, ?config, "on_init_failed: a bootstrap or a join was rolled back");
        Ok(())
    }

    async fn post_join(&self, _state: &State, config: &InitConfig) -> Result<()> {
        info!(?config, "post_join: this daemon has joined");
        Ok(())
    }

    async fn pre_start(&self, _state: &State) -> Result<()> {
        info!("pre_start: before the daemon opens its database");
        Ok(())
    }

    async fn on_start(&self, state: &State) -> Result<()> {
        info!(name = ?state.name(), "on_start: the daemon has started");
        Ok(())
    }

    async fn on_stop(&self, state: &State) -> Result<()> {
        info!(name = ?state.name(), "on_stop: the daemon is about to stop");
        Ok(())
    }

    async fn post_stop(&self, _state: &State) -> Result<()> {
        info!("post_stop: the daemon has closed its database, and exits");
        Ok(())
    }

    async fn pre_remove(&self, state: &State, force: bool) -> Result<()> {
        let leaving = state.departure().map(|departure| departure.member.name.as_str());
        info!(force, leaving, "pre_remove: this member is about to be removed");
        Ok(())
    }

    async fn post_remove(&self, state: &State, force: bool) -> Result<()> {
        // Only the removed member has no name. Local clean-up belongs here, because the others run this hook too.
        if state.name().is_none() {
            info!(force, "post_remove: this member was removed");
        } else {
            let left = state.departure().map(|departure| departure.member.name.as_str());
            info!(force, left, "post_remove: another member was removed");
        }
        Ok(())
    }

    async fn on_new_member(&self, _state: &State, member: &MemberLocal) -> Result<()> {
        info!(name = %member.name, address = %member.address, "on_new_member: another daemon is joining");
        Ok(())
    }

    async fn on_member_update(&self, _state: &State, before: &MemberLocal, after: &MemberLocal) -> Result<()> {
        let (from, to) = (before.address, after.address);
        info!(name = %after.name, %from, %to, "on_member_update: another member has a new address or certificate");
        Ok(())
    }

    async fn on_heartbeat(&self, _state: &State, roles: &BTreeMap<Name, RoleStatus>) -> Result<()> {
        info!(?roles, "on_heartbeat: the leader has checked the members");
        Ok(())
    }

    async fn on_daemon_config_update(&self, _state: &State, config: &DaemonConfig) -> Result<()> {
        info!(?config, "on_daemon_config_update: the configuration was changed");
        Ok(())
    }

    async fn on_upgrade_needed(&self, state: &State) -> Result<()> {
        info!(version = state.version(), "on_upgrade_needed: another member runs a newer release");
        Ok(())
    }
}
