//! The optional delay before a graceful shutdown, in which a load balancer moves the clients to other members.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::systemd;
use crate::db::AsInternal;
use crate::membership::changes::StopIntent;
use crate::state::{Need, State, incident_metrics};

/// How often clients are released again, and the open transactions are counted.
const INTERVAL: Duration = Duration::from_millis(100);

/// Begins the stop once it was requested and the delay is over.
pub(super) async fn stop_on_request(state: State) {
    state.stop_request().cancelled().await;
    incident_metrics::record_stop(&state).await;
    release_clients(&state).await;
    state.stopping().cancel();
}

async fn release_clients(state: &State) {
    let (delay, drain_timeout) = (state.settings().shutdown_delay, state.settings().drain_timeout);
    let Ok(node) = state.node() else { return };
    let health = &state.components().health;
    if delay.is_zero() || state.check(Need::Started).is_err() {
        return;
    }
    tracing::info!(?delay, "draining: /readyz fails, and requests are still served");
    if state.settings().notifies_systemd {
        systemd::stopping();
    }
    node.membership.announce_stop(StopIntent::new(state.settings().keeps_vote));
    health.is_draining.store(true, Ordering::Relaxed);
    // Until the load balancer has noticed, a client that reconnects could come back.
    sleep(delay / 2).await;
    let release = async {
        loop {
            health.release.release_connections();
            sleep(INTERVAL).await;
        }
    };
    let finish = async {
        sleep(delay / 2).await;
        let ended = timeout(drain_timeout, async {
            while node.system_db.internal().stats().open_transactions > 0 {
                sleep(INTERVAL).await;
            }
        });
        if ended.await.is_err() {
            tracing::warn!(
                count = node.system_db.internal().stats().open_transactions,
                "rolling back the transactions that are still open"
            );
        }
    };
    tokio::select! {
        () = release => {}
        () = finish => {}
    }
}
