//! Compares the state of all members at one log index.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::Database;
use crate::database::methods::*;
use crate::entry::{Body, Error, NodeId, Peer};
use crate::raft::network::progress::steps_of;
use crate::raft::{Call, Reply, ResponseTimeout};
use crate::state::Digest;
use crate::support::progress::{done_bytes, unless_stalled};

/// How long a member may make no progress towards its digest.
const STALL_MAX: Duration = Duration::from_secs(120);
/// How long a member that has responded before may be unreachable, so that one lost call does not waste a long run.
const OUTAGE_MAX: Duration = Duration::from_secs(5);
/// How long to wait for an unresponsive member.
const PATIENCE: ResponseTimeout =
    ResponseTimeout { silence: Duration::from_millis(800), least: Duration::from_millis(400) };
/// The interval at which a pending digest is polled.
const PAUSE: Duration = Duration::from_millis(20);

/// The result for one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// Its state equals that of the majority, or of every member whose state could be read.
    Same,
    /// Its state differs from that of the majority, or the states differ and there is no majority.
    Different,
    /// Its state is corrupt.
    Damaged(String),
    /// It was not compared, for the given reason.
    Unknown(String),
}

/// The result of a comparison.
#[derive(Debug, Clone)]
pub struct Verification {
    /// The log index that was compared.
    pub index: u64,
    /// The digest that more than half of the members have.
    pub digest: Option<String>,
    /// All members, each with its result.
    pub members: Vec<(NodeId, Peer, Verdict)>,
}

/// Evaluates a comparison.
#[easy_ext::ext(Verdicts)]
pub impl Verification {
    /// Turns `Different` into `Unknown`, for this reason.
    fn excuse(&mut self, reason: &str) {
        for (_, _, verdict) in &mut self.members {
            if *verdict == Verdict::Different {
                *verdict = Verdict::Unknown(reason.to_owned());
            }
        }
    }

    /// The result for a member.
    fn verdict(&self, id: NodeId) -> Option<&Verdict> {
        self.members.iter().find(|(member, ..)| *member == id).map(|(_, _, verdict)| verdict)
    }

    /// The members to rebuild: those that differ from more than half of all members, and those with a corrupt state, if
    /// they are at most half of all members and at least one other state could be read.
    fn wrong(&self) -> impl Iterator<Item = &(NodeId, Peer, Verdict)> {
        let count = |is: fn(&Verdict) -> bool| self.members.iter().filter(|(_, _, verdict)| is(verdict)).count();
        let corrupt = count(|verdict| matches!(verdict, Verdict::Damaged(_)));
        let is_readable = count(|verdict| matches!(verdict, Verdict::Same)) > 0;
        let is_rest_enough = is_readable && corrupt * 2 <= self.members.len();
        self.members.iter().filter(move |(_, _, verdict)| match verdict {
            Verdict::Different => self.digest.is_some(),
            Verdict::Damaged(_) => is_rest_enough,
            Verdict::Same | Verdict::Unknown(_) => false,
        })
    }
}

/// What the members have reported for one log index.
struct Digests {
    index: u64,
    digests: Vec<(NodeId, Peer, Result<Digest, String>)>,
}

impl Digests {
    /// Compares each member with the `right` one, or else with the majority.
    fn judge(&self, right: Option<NodeId>) -> Verification {
        let digests = &self.digests;
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        for (_, _, digest) in digests {
            if let Ok(Digest::Done(digest)) = digest {
                *counts.entry(digest).or_default() += 1;
            }
        }
        // More than half of all members include one of each majority that acknowledged a write, so their state is
        // right.
        let is_majority = |count: usize| count * 2 > digests.len();
        let digest = match right {
            None => counts.iter().find(|(_, count)| is_majority(**count)).map(|(digest, _)| (*digest).to_owned()),
            Some(right) => digests.iter().find_map(|(id, _, digest)| match digest {
                Ok(Digest::Done(digest)) if *id == right => Some(digest.clone()),
                _ => None,
            }),
        };
        let verdict = |reported: &Result<Digest, String>| match reported {
            Ok(Digest::Done(reported)) if Some(reported) == digest.as_ref() => Verdict::Same,
            // All states that could be read are the same.
            Ok(Digest::Done(_)) if counts.len() == 1 => Verdict::Same,
            Ok(Digest::Done(_)) => Verdict::Different,
            Ok(Digest::Damaged(reason)) => Verdict::Damaged(reason.clone()),
            Ok(Digest::Pending) => {
                Verdict::Unknown(format!("it has made no progress for {STALL_MAX:?}; check its disk and its log"))
            }
            Ok(Digest::Unknown) => {
                Verdict::Unknown("it was down, has installed a snapshot since, or cannot read a table".to_owned())
            }
            Err(reason) => Verdict::Unknown(reason.clone()),
        };
        let members = digests.iter().map(|(id, peer, reported)| (*id, peer.clone(), verdict(reported))).collect();
        Verification { index: self.index, digest, members }
    }
}

impl Database {
    /// Compares the state of all members at one log index. Reads and writes continue meanwhile.
    ///
    /// # Errors
    /// [`Error::NoQuorum`] and [`Error::OutcomeUnknown`] if the mark for the comparison cannot be committed.
    pub async fn verify(&self) -> Result<Verification, Error> {
        Ok(self.digests().await?.judge(None))
    }

    async fn digests(&self) -> Result<Digests, Error> {
        let (index, _) = self.submit(Body::Mark, None).await?;
        let nodes = self.status().nodes;
        let questions = nodes.into_iter().map(|(id, peer)| async move {
            let progress = || self.progress_towards(id, &peer, index);
            let digest = unless_stalled(STALL_MAX, progress, self.digest_of(id, &peer, index)).await;
            (id, peer, digest.unwrap_or(Ok(Digest::Pending)))
        });
        Ok(Digests { index, digests: futures_util::future::join_all(questions).await })
    }

    /// A count that changes while a member applies the log up to `index`, or hashes its state. This member's own steps
    /// count too, because members before 0.1.8 report none.
    async fn progress_towards(&self, id: NodeId, peer: &Peer, index: u64) -> u64 {
        let applied = self.is_there(id, &peer.address, PATIENCE).await.map_or(0, |pong| pong.applied_index);
        let mut steps = self.steps().list();
        if id != self.inner.service.node_id {
            steps.extend(steps_of(&self.inner.consensus.peers, &self.inner.shared, id, &peer.address).await);
        }
        applied.min(index) + done_bytes(&steps)
    }

    /// Asks a member until it has the digest, or stops responding.
    async fn digest_of(&self, id: NodeId, peer: &Peer, index: u64) -> Result<Digest, String> {
        let mut responded_at: Option<Instant> = None;
        loop {
            let digest = if id == self.inner.service.node_id {
                self.inner.shared.digest(index)
            } else {
                match self.inner.consensus.peers.ask(id, &peer.address, Call::Digest(index), PATIENCE).await {
                    Ok(Reply::Digest(digest)) => {
                        responded_at = Some(Instant::now());
                        digest
                    }
                    Ok(_) => return Err("it sent an unexpected response".to_owned()),
                    Err(_) if responded_at.is_some_and(|at| at.elapsed() < OUTAGE_MAX) => Digest::Pending,
                    Err(error) => return Err(error.to_string()),
                }
            };
            if digest != Digest::Pending {
                return Ok(digest);
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// Compares replicas, and has wrong ones rebuilt.
#[easy_ext::ext(Comparisons)]
pub impl Database {
    /// As [`Database::verify`], but the state of one member counts as correct.
    async fn verify_against(&self, right: NodeId) -> Result<Verification, Error> {
        Ok(self.digests().await?.judge(Some(right)))
    }

    /// The results of [`Database::verify`] and [`Database::verify_against`] for the same log index.
    async fn verify_both_ways(&self, right: NodeId) -> Result<(Verification, Verification), Error> {
        let digests = self.digests().await?;
        Ok((digests.judge(None), digests.judge(Some(right))))
    }

    /// Makes this leader send its state to every member that joins from now on, instead of its whole log.
    async fn require_snapshot_for_joiners(&self) -> Result<(), Error> {
        self.inner.consensus.purge_start_of_log().await
    }

    /// Tells the members that this comparison shows to be wrong to rebuild themselves.
    async fn condemn(&self, verification: &Verification) {
        let index = verification.index;
        let wrong = verification.wrong().map(|(id, peer, verdict)| {
            let reason = match verdict {
                Verdict::Damaged(reason) => format!("the state cannot be read: {reason}"),
                _ => format!("its content differed from that of the other members at log entry {index}"),
            };
            (*id, peer, reason)
        });
        futures_util::future::join_all(wrong.map(|(id, peer, reason)| self.condemn_member(id, peer, reason))).await;
    }

    /// Tells one member to move its database aside and rebuild it from the others.
    async fn condemn_member(&self, id: NodeId, peer: &Peer, reason: String) {
        tracing::error!(member = %peer, reason, "a member's database is wrong; rebuilding it from the others");
        if id == self.inner.service.node_id {
            return self.inner.service.condemn(&reason);
        }
        if let Err(error) = self.inner.consensus.peers.ask(id, &peer.address, Call::Condemn(reason), PATIENCE).await {
            tracing::warn!(member = %peer, %error, "cannot tell the member that its database is wrong");
        }
    }
}
