//! Moves additional servers before bootstrap or join, so that an operator can avoid a port that is taken.

use std::collections::BTreeMap;

use microcluster_client::{Name, ServerConfig};

use super::{Servers, check_plain_http};
use crate::api::listener;
use crate::error::Chain;
use crate::membership::member_config::{cannot_listen, check_servers, not_opened};
use crate::state::{InitError, Lifecycle};

impl Servers {
    /// Stores the addresses, and moves the servers that are already open. Changes nothing if an address cannot be used.
    pub async fn set_pre_init(&self, servers: BTreeMap<Name, ServerConfig>) -> Result<(), InitError> {
        match self.state.lifecycle() {
            Lifecycle::Uninitialised => {}
            other => return Err(other.not_now().into()),
        }
        let (settings, addresses) = (self.state.settings(), self.state.server_addresses());
        check_servers(&servers, settings.listen, &settings.servers).map_err(InitError::Config)?;
        let before = addresses.pre_init();
        let is_moved = |name: &Name| before.get(name) != servers.get(name);
        for server in self.described.iter().filter(|server| is_moved(&server.name)) {
            let Some(&ServerConfig { address }) = servers.get(&server.name) else { continue };
            check_plain_http(server, address, settings).map_err(|e| InitError::Config(not_opened(&e.to_string())))?;
            let is_bound_here = server.socket.is_some() && server.address == Some(address)
                || self.open.lock().await.servers.values().any(|open| open.address.overlaps(address));
            if !is_bound_here && let Err(source) = listener::bind(address.socket_addr()).await {
                return Err(InitError::Config(cannot_listen(&[(server.name.clone(), address, source)])));
            }
        }
        addresses.store(servers.clone()).await.map_err(InitError::Config)?;
        let failed = self.open_each_pre_init().await;
        let Some((_, reason)) = failed.into_iter().find(|(name, _)| is_moved(name)) else { return Ok(()) };
        addresses.store(before).await.map_err(InitError::Config)?;
        self.open_each_pre_init().await;
        Err(InitError::Config(not_opened(&reason)))
    }

    /// Deletes the stored pre-init addresses, because the member's configuration has them now.
    pub async fn forget_pre_init(&self) {
        if let Err(error) = self.state.server_addresses().store(BTreeMap::new()).await {
            tracing::warn!(error = %Chain(&error), "cannot remove servers.yaml; the next start tries again");
        }
    }
}
