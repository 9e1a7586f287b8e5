//! The pre-init listener, which is open until the daemon bootstraps or joins a cluster.

use microcluster_client::Address;

use super::{CoreShared, StartError};
use crate::api::{Api, ListenerKind};
use crate::listener::{self, Listener};
use crate::tasks::Tasks;
use crate::tls;

impl CoreShared {
    /// Opens the pre-init address, if there is one and it is closed.
    pub(super) async fn open_pre_init(&self) -> Result<(), StartError> {
        let Some(address) = self.state.settings().pre_init_listen else { return Ok(()) };
        let address = address.socket_addr();
        let mut pre_init = self.pre_init.lock().await;
        if pre_init.is_some() {
            return Ok(());
        }
        let tcp = listener::bind(address).await.map_err(|source| StartError::Listen { address, source })?;
        let config = tls::server_config(self.state.server_certificate().clone())
            .map_err(|e| StartError::Tls { reason: e.to_string() })?;
        let requests = Tasks::new("requests of the pre-init address");
        let api = Api::core(ListenerKind::PreInit, &self.application.routes, &self.state, &requests);
        *pre_init = Some((Listener::tls(tcp, config, ListenerKind::PreInit, api), requests));
        Ok(())
    }

    /// Closes the pre-init listener if it conflicts with `listen`. A failed bootstrap or join reopens it.
    pub(super) async fn make_way_for(&self, listen: Address) {
        if self.state.settings().pre_init_listen.is_some_and(|pre_init| pre_init.overlaps(listen)) {
            self.close_pre_init().await;
        }
    }

    pub(super) async fn close_pre_init(&self) {
        let listener = self.pre_init.lock().await.take();
        if let Some((listener, requests)) = listener {
            let drain = self.state.settings().drain_timeout;
            tokio::join!(listener.close(drain), requests.shutdown(drain));
        }
    }
}
