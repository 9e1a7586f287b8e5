//! The pre-init listener, which is open until the daemon bootstraps or joins a cluster.

use std::collections::VecDeque;
use std::time::Duration;

use microcluster_client::Address;

use super::{CoreShared, StartError};
use crate::api::listener::{self, Listener};
use crate::api::{Api, ListenerKind};
use crate::certificates::tls;
use crate::tasks::{Tasks, join_all};

/// The maximum number of listeners whose requests may still run. Each failed bootstrap or join can leave one.
const STOPPED_MAX: usize = 16;

/// The pre-init listeners, each with its requests.
#[derive(Default)]
pub(super) struct PreInit {
    open: Option<(Listener, Tasks)>,
    /// These accept no connections. Their requests continue, because one of them may have started the join.
    stopped: VecDeque<(Listener, Tasks)>,
}

impl CoreShared {
    /// Opens the pre-init address, if there is one and it is closed.
    pub(super) async fn open_pre_init(&self) -> Result<(), StartError> {
        let Some(address) = self.state.settings().pre_init_listen else { return Ok(()) };
        let address = address.socket_addr();
        let mut pre_init = self.pre_init.lock().await;
        if pre_init.open.is_some() {
            return Ok(());
        }
        let tcp = listener::bind(address).await.map_err(|source| StartError::Listen { address, source })?;
        let config = tls::server_config(self.state.server_certificate().clone())
            .map_err(|e| StartError::Tls { reason: e.to_string() })?;
        let requests = Tasks::new("requests of the pre-init address");
        let api = Api::core(ListenerKind::PreInit, &self.routes, &self.state, &requests);
        pre_init.open = Some((Listener::tls(tcp, config, ListenerKind::PreInit, api), requests));
        Ok(())
    }

    /// Stops the pre-init listener if it conflicts with `listen`. A failed bootstrap or join reopens it.
    pub(super) async fn make_way_for(&self, listen: Address) {
        if self.state.settings().pre_init_listen.is_some_and(|pre_init| pre_init.overlaps(listen)) {
            self.stop_pre_init().await;
        }
    }

    /// Frees the pre-init address, and lets the running requests finish.
    pub(super) async fn stop_pre_init(&self) {
        let mut pre_init = self.pre_init.lock().await;
        let Some((listener, requests)) = pre_init.open.take() else { return };
        listener.stop_accepting(&requests).await;
        pre_init.stopped.push_back((listener, requests));
        if pre_init.stopped.len() > STOPPED_MAX
            && let Some(oldest) = pre_init.stopped.pop_front()
        {
            close(oldest, Duration::ZERO).await;
        }
    }

    /// Closes all pre-init listeners, and cancels their requests after the drain time.
    pub(super) async fn close_pre_init(&self) {
        let PreInit { open, stopped } = std::mem::take(&mut *self.pre_init.lock().await);
        let drain = self.state.settings().drain_timeout;
        join_all(stopped.into_iter().chain(open).map(|listener| close(listener, drain))).await;
    }
}

async fn close((listener, requests): (Listener, Tasks), drain: Duration) {
    tokio::join!(listener.close(drain), requests.shutdown(drain));
}
