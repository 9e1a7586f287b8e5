//! Searches for a member after a connection to it has failed.
//!
//! The candidates are what its DNS name resolves to now, the addresses that the cluster has recorded for it, hints from
//! other members, and this member's own former address. None of these sources is trusted: a candidate counts only if
//! the server there has the member's certificate.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, FuturesUnordered, StreamExt};
use microcluster_client::{Address, Name};

use super::TrustRefresher;
use crate::membership::local::{LocalMember, Peers, dns};

/// Pause between two rounds, which limits the DNS queries for a member that is down.
const PAUSE: Duration = Duration::from_secs(1);
/// Timeout of the TLS handshake with a candidate.
const CANDIDATE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the address in use has to prove that it still works, once a member was also found elsewhere.
const CURRENT_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of members that are searched for concurrently.
const SEARCHES_MAX: usize = 16;

/// Runs the requested searches until the tasks are stopped.
pub(crate) async fn discover_peers(refresher: Arc<TrustRefresher>) {
    // The cached members lack their ids, and have outdated addresses after a recovery. `refresh_trust_store` retries.
    refresher.refresh().await.ok();
    loop {
        let suspects = refresher.local.peers.locations.next_suspects().await;
        stream::iter(suspects)
            .for_each_concurrent(SEARCHES_MAX, |(name, hints)| search(&refresher.local, name, hints))
            .await;
        tokio::time::sleep(PAUSE).await;
    }
}

async fn search(local: &LocalMember, name: Name, mut hints: BTreeSet<Address>) {
    if name == local.name {
        return;
    }
    // Two members may have swapped their addresses.
    hints.extend(local.trust.current().named(&local.name).map(|own| own.address).filter(|own| *own != local.address));
    let nodes = local.system_db.status().nodes;
    let in_raft = nodes.values().filter(|peer| peer.name == name.as_str());
    hints.extend(in_raft.filter_map(|peer| peer.address.parse::<Address>().ok()));
    local.peers.search(&name, hints).await;
}

impl Peers {
    /// Searches for every member except `own`, by their DNS names alone.
    pub async fn search_others(&self, own: &Name) {
        let trusted = self.trust.current();
        let others: Vec<Name> = trusted.iter().map(|member| member.name.clone()).filter(|name| name != own).collect();
        let search = |name: Name| async move { self.search(&name, BTreeSet::new()).await };
        stream::iter(others).for_each_concurrent(SEARCHES_MAX, search).await;
    }

    async fn search(&self, name: &Name, mut candidates: BTreeSet<Address>) {
        let Some(member) = self.trust.current().named(name).cloned() else { return };
        let current = self.locations.address(name, member.address);
        candidates.insert(member.address);
        if let Some(host) = &member.host {
            match dns::resolve(host).await {
                Ok(addresses) => candidates.extend(addresses),
                Err(error) => tracing::debug!(member = %name, %error, "cannot resolve the name of a member"),
            }
        }
        candidates.remove(&current);
        if candidates.is_empty() {
            return;
        }
        let elsewhere = async {
            let mut probes = FuturesUnordered::new();
            for address in candidates {
                probes.push(self.probe(name, address, CANDIDATE_TIMEOUT));
            }
            loop {
                if let Some(address) = probes.next().await? {
                    return Some(address);
                }
            }
        };
        // The address in use wins, so that a clone cannot attract the connections of a running member.
        let (here, elsewhere) = tokio::join!(self.probe(name, current, CURRENT_TIMEOUT), elsewhere);
        let Some(address) = here.or(elsewhere) else { return };
        // An announcement that has arrived meanwhile is newer.
        if self.locations.address(name, member.address) != current {
            return;
        }
        if address != current {
            tracing::info!(member = %name, before = %current, %address, "found a member at another address");
        }
        self.locations.found_at(name, address);
    }

    /// Returns the address if the member is there.
    async fn probe(&self, name: &Name, address: Address, timeout: Duration) -> Option<Address> {
        (self.identify(address, timeout).await.ok()? == *name).then_some(address)
    }
}
