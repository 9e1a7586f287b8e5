//! Selects a few peers for each round of a repeated request. During an outage all members repeat such requests, so
//! sending each to all peers would take a quadratic number of connections.

use crate::membership::local::LocalMember;
use crate::membership::trust_store::TrustedMember;

const PEERS_PER_ROUND: usize = 3;

/// The position of one kind of request in the list of peers.
pub(crate) struct PeerRotation(usize);

impl PeerRotation {
    /// Starts at a random position, which spreads the members' requests.
    pub fn random() -> PeerRotation {
        PeerRotation(rand::random::<u16>().into())
    }

    /// The peers of the next round. One is a voter, because a voter is the most likely to know the cluster's state.
    pub fn advance(&mut self, local: &LocalMember) -> Vec<TrustedMember> {
        let (trusted, voters) = (local.trust.current(), local.system_db.status().voters);
        let peers: Vec<_> = trusted.iter().filter(|member| member.name != local.name).collect();
        let votes = |index: &usize| peers[*index].id.is_some_and(|id| voters.contains(&id));
        let voters: Vec<usize> = (0..peers.len()).filter(votes).collect();
        self.0 += 1;
        select(self.0, peers.len(), &voters).map(|index| peers[index].clone()).collect()
    }
}

fn select(round: usize, peers: usize, voters: &[usize]) -> impl Iterator<Item = usize> {
    let voter = round.checked_rem(voters.len()).map(|index| voters[index]);
    let others = (0..peers).map(move |offset| (round * (PEERS_PER_ROUND - 1) + offset) % peers);
    voter.into_iter().chain(others.filter(move |index| Some(*index) != voter)).take(PEERS_PER_ROUND)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn rounds_are_small_and_reach_every_peer() {
        for (peers, voters) in (0..50_usize).flat_map(|peers| [(peers, 0), (peers, peers.min(3))]) {
            let (voters, mut reached) = (Vec::from_iter(0..voters), BTreeSet::new());
            for round in 7..7 + peers.div_ceil(2) {
                let selected: BTreeSet<usize> = select(round, peers, &voters).collect();
                assert_eq!(selected.len(), peers.min(PEERS_PER_ROUND));
                assert!(voters.is_empty() || voters.iter().any(|voter| selected.contains(voter)));
                reached.extend(selected);
            }
            assert_eq!(reached.len(), peers);
        }
    }
}
