//! Decides whether a member that has diverged still serves, and stores the results of comparisons in its replica.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::Database;
use crate::entry::Error;
use crate::raft::{Call, Reply, ResponseTimeout};
use crate::rpc_server::Service;
use crate::state::{Divergence, DivergenceWatch};
use crate::support::errors::chain;
use crate::support::internal_handle::Internal;
use crate::support::tasks::join_all;

/// How often a diverged member asks the voters whether they can serve.
const INTERVAL: Duration = Duration::from_millis(250);
/// How long it waits for a voter that may be correct, so that a restart of that voter does not expose wrong rows.
const OUTAGE_MAX: Duration = Duration::from_secs(10);

/// Whether this member's rows are known to be wrong.
impl Internal<Database> {
    /// The divergence of this member's replica.
    pub fn divergence(&self) -> &DivergenceWatch {
        &self.inner.shared.divergence
    }

    /// Stores that the replica has diverged, unless that is already known.
    pub async fn mark_diverged(&self, divergence: Divergence) -> Result<(), Error> {
        self.inner.writer.mark_diverged(divergence).await.map_err(|error| Error::Fatal(chain(&error)))
    }

    /// Counts the replica as correct at the log entry `index`, which ends any earlier divergence.
    pub async fn accept_replica(&self, index: u64) -> Result<(), Error> {
        self.inner.writer.accept_state(index).await.map_err(|error| Error::Fatal(chain(&error)))
    }
}

/// While this member has diverged, tracks whether another voter can serve in its place.
pub(super) async fn watch_substitutes(service: Arc<Service>) {
    let divergence = &service.shared.divergence;
    let mut changes = divergence.subscribe();
    while changes.wait_for(Option::is_some).await.is_ok() {
        let mut seen_at = Some(Instant::now());
        while divergence.is_known() {
            seen_at = match has_substitute(&service).await {
                Some(has_substitute) => has_substitute.then(Instant::now),
                None => seen_at.filter(|at| at.elapsed() < OUTAGE_MAX),
            };
            divergence.note_substitute(seen_at.is_some());
            tokio::time::sleep(INTERVAL).await;
        }
    }
}

/// `None` if a voter may be correct, but does not serve at the moment.
async fn has_substitute(service: &Service) -> Option<bool> {
    let status = service.consensus.status();
    // A voter that needs this leader's snapshot cannot take over from it.
    let purged = service.log.ends().0.filter(|_| status.is_leader()).map_or(0, |purged| purged.index);
    let mut calls = Vec::new();
    for (id, peer) in status.nodes.iter().filter(|(id, _)| **id != service.node_id && status.voters.contains(id)) {
        calls.push(async move {
            match service.consensus.peers.ask(*id, &peer.address, Call::Divergence, ResponseTimeout::LIVENESS).await {
                Ok(Reply::Divergence { has_diverged: true, .. }) => Some(false),
                Ok(Reply::Divergence { serves_at: Some(applied), .. }) if applied >= purged => Some(true),
                _ => None,
            }
        });
    }
    let responses = join_all(calls).await;
    if responses.contains(&Some(true)) {
        return Some(true);
    }
    // Just after a start, Raft has not listed the voters yet.
    (!responses.contains(&None) && !status.voters.is_empty()).then_some(false)
}
