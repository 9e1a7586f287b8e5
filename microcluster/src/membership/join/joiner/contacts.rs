//! The members that a joiner asks. Those from its admission may all have left since.

use std::time::Duration;

use http::Method;
use microcluster_client::{Address, Error};
use serde::de::DeserializeOwned;

use crate::membership::join::{Claim, JoinRecord};
use crate::node::Node;
use crate::state::InitError;

/// Every address at which the joiner knows a member. The leader comes first.
pub(super) fn addresses(record: &JoinRecord, node: &Node) -> Vec<Address> {
    let leader = node.system_db.status().leader_peer().and_then(|peer| peer.address.parse().ok());
    let (trusted, from_token) = (node.trust.current(), node.trust_refresher.token_addresses.lock().clone());
    let admitted_by = record.members.iter().map(|member| member.address);
    let all = leader.into_iter().chain(trusted.members().map(|member| member.address)).chain(from_token);
    let mut addresses = Vec::new();
    // Without a leader, the replica may be older than the admission.
    let (first, last) = if leader.is_some() { (None, Some(admitted_by)) } else { (Some(admitted_by), None) };
    for address in first.into_iter().flatten().chain(all).chain(last.into_iter().flatten()) {
        if address != record.address && !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    addresses
}

/// Sends a request of the joiner. A server whose own certificate is unknown has to present the cluster's.
pub(super) async fn post<T: DeserializeOwned>(
    node: &Node,
    address: Address,
    path: &str,
    timeout: Duration,
    claim: &Claim,
) -> (Address, Result<T, Error>) {
    let mut response = node.peers.client(address).timeout(timeout).query(Method::POST, path, claim).await;
    if matches!(response, Err(Error::Tls { .. }))
        && let Ok(client) = node.peers.pinned_client(address, node.cluster_certificate.current().fingerprint())
    {
        response = client.timeout(timeout).query(Method::POST, path, claim).await;
    }
    (address, response)
}

/// Fails if the error from a member shows that a recovery has ended this join. The recovered cluster never accepts the
/// joiner's database, and only members can load its archive, such as one that is being rebuilt.
pub(super) async fn check_recovery(
    record: &JoinRecord,
    node: &Node,
    address: Address,
    error: &Error,
) -> Result<(), InitError> {
    let is_rejected = error.code() == Some(412) && !record.is_rebuild;
    if is_rejected && node.trust_refresher.is_left_by_recovery(address).await {
        return Err(InitError::Recovered);
    }
    Ok(())
}
