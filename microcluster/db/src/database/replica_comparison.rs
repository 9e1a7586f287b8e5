//! Compares the state of all members at one log index.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use crate::Database;
use crate::entry::{Body, Error, NodeId, Peer};
use crate::raft::network::progress::steps_of;
use crate::raft::{Call, Reply, ResponseTimeout};
use crate::state::execution::authorizer::BOOKKEEPING_PREFIX;
use crate::state::{Digest, Findings, TableSums};
use crate::support::internal_handle::{AsInternal, Internal};
use crate::support::progress::{done_bytes, unless_stalled};
use crate::support::tasks::join_all;

/// How long a member may make no progress towards its digest.
const STALL_MAX: Duration = Duration::from_mins(2);
/// How long a member that has responded before may be unreachable, so that one lost call does not waste a long run.
const OUTAGE_MAX: Duration = Duration::from_secs(5);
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
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Verification {
    /// The log index that was compared.
    pub index: u64,
    /// The digest that more than half of the members have. Members that are corrupt or known to have diverged do not
    /// count. If members differ, a voter must be among that majority.
    pub digest: Option<String>,
    /// All members, each with its result.
    pub members: Vec<(NodeId, Peer, Verdict)>,
}

/// A [`Verification`] with the findings of the integrity checks.
#[derive(Debug, Clone)]
pub struct Comparison {
    /// The verdicts.
    pub verification: Verification,
    /// The findings that are no corruption, by member.
    pub warnings: BTreeMap<NodeId, String>,
    /// The members whose rows were read.
    pub replicas: BTreeMap<NodeId, ComparedReplica>,
}

/// The rows of one member in a [`Comparison`].
#[derive(Debug, Clone)]
pub struct ComparedReplica {
    /// The digest of its state.
    pub digest: String,
    /// The member already knew that it has diverged.
    pub has_diverged: bool,
    /// The tables that differ from those of the correct members, or from those of any other if none counts as correct.
    pub tables: BTreeSet<String>,
}

impl AsInternal for Verification {}

/// Evaluates a comparison.
impl Internal<Verification> {
    /// Turns `Different` into `Unknown`, for this reason.
    pub fn excuse(&mut self, reason: &str) {
        for (_, _, verdict) in &mut self.0.members {
            if *verdict == Verdict::Different {
                *verdict = Verdict::Unknown(reason.to_owned());
            }
        }
    }

    /// The result for a member.
    pub fn verdict(&self, id: NodeId) -> Option<&Verdict> {
        self.members.iter().find(|(member, ..)| *member == id).map(|(_, _, verdict)| verdict)
    }

    /// The members to rebuild: those that differ from the majority, and the corrupt ones if a sound one is left.
    pub fn wrong(&self) -> impl Iterator<Item = &(NodeId, Peer, Verdict)> {
        let has_source = self.members.iter().any(|(_, _, verdict)| *verdict == Verdict::Same);
        self.members.iter().filter(move |(_, _, verdict)| match verdict {
            Verdict::Different => self.digest.is_some(),
            Verdict::Damaged(_) => has_source,
            Verdict::Same | Verdict::Unknown(_) => false,
        })
    }
}

/// What the members have reported for one log index.
pub struct Digests {
    index: u64,
    digests: Vec<(NodeId, Peer, Result<Digest, String>)>,
    findings: BTreeMap<NodeId, Findings>,
    voters: BTreeSet<NodeId>,
    /// The members that know that they have diverged.
    diverged: BTreeSet<NodeId>,
    /// Empty unless the digests differ.
    table_sums: BTreeMap<NodeId, TableSums>,
}

impl Digests {
    /// Counts a member as corrupt if it has an index mismatch that another one lacks.
    #[must_use]
    pub fn with_indexes(mut self) -> Digests {
        for (id, _, digest) in &mut self.digests {
            let Some(own) = self.findings.get(id) else { continue };
            if let Some(mismatch) = self.findings.values().find_map(|other| own.mismatch_absent_from(other)) {
                *digest = Ok(Digest::Damaged(mismatch.to_string()));
            }
        }
        self
    }

    /// The member whose rows stand for those of `id`: itself or, if it has diverged, a voter that has not.
    pub fn substitute(&self, id: NodeId) -> NodeId {
        *self.voters.difference(&self.diverged).next().filter(|_| self.diverged.contains(&id)).unwrap_or(&id)
    }

    /// The digests of the members whose rows were read.
    fn done(&self) -> BTreeMap<NodeId, &String> {
        let done = self.digests.iter().map(|(id, _, digest)| match digest {
            Ok(Digest::Done(digest)) => Some((*id, digest)),
            _ => None,
        });
        done.flatten().collect()
    }

    fn are_equal(&self) -> bool {
        self.done().into_values().collect::<BTreeSet<_>>().len() <= 1
    }

    /// See [`Verification::digest`].
    fn majority(&self) -> Option<&String> {
        // A member that could not be compared still counts, because it may be right. A corrupt or diverged member does
        // not count, because its rows are known to be wrong.
        let is_counted = |(id, _, digest): &&(NodeId, Peer, Result<Digest, String>)| {
            !matches!(digest, Ok(Digest::Damaged(_))) && !self.diverged.contains(id)
        };
        let (counted, mut done) = (self.digests.iter().filter(is_counted).count(), self.done());
        done.retain(|id, _| !self.diverged.contains(id));
        let is_majority = |digest: &String| done.values().filter(|other| **other == digest).count() * 2 > counted;
        let are_equal = self.are_equal();
        let found = done.iter().find(|(id, digest)| (are_equal || self.voters.contains(id)) && is_majority(digest));
        found.map(|(_, digest)| *digest)
    }

    /// The tables of a member that differ from those of a member with the `correct` digest, or else of any member.
    fn differing_tables(&self, id: NodeId, correct: Option<&String>) -> BTreeSet<String> {
        let (Some(own), mut tables) = (self.table_sums.get(&id), BTreeSet::new()) else { return BTreeSet::new() };
        let others = self.done().into_iter().filter(|(_, digest)| correct.is_none_or(|correct| correct == *digest));
        for other in others.filter_map(|(other, _)| self.table_sums.get(&other)) {
            tables.extend(own.keys().chain(other.keys()).filter(|table| own.get(*table) != other.get(*table)).cloned());
        }
        // The tables with the outcomes of writes differ whenever other rows do, so list them only if no other table
        // differs.
        if !tables.iter().all(|table| table.starts_with(BOOKKEEPING_PREFIX)) {
            tables.retain(|table| !table.starts_with(BOOKKEEPING_PREFIX));
        }
        tables
    }

    /// The result of [`Digests::judge`], with its details.
    pub fn comparison(&self, right: Option<NodeId>) -> Comparison {
        let verification = self.judge(right);
        let sound =
            self.findings.iter().filter(|(id, _)| verification.internal().verdict(**id) == Some(&Verdict::Same));
        let warnings = sound.filter_map(|(id, findings)| Some((*id, findings.summary()?))).collect();
        let replicas = self.done().into_iter().map(|(id, digest)| {
            let tables = self.differing_tables(id, verification.digest.as_ref());
            (id, ComparedReplica { digest: digest.clone(), has_diverged: self.diverged.contains(&id), tables })
        });
        Comparison { replicas: replicas.collect(), verification, warnings }
    }

    /// Compares each member with the `right` one, or else with the majority.
    pub fn judge(&self, right: Option<NodeId>) -> Verification {
        let (digests, done) = (&self.digests, self.done());
        let digest = right.map_or_else(|| self.majority(), |right| done.get(&right).copied()).cloned();
        // Members that have all missed the same write are equal, but not correct.
        let are_correct = self.are_equal() && done.keys().any(|id| !self.diverged.contains(id));
        let verdict = |reported: &Result<Digest, String>| match reported {
            Ok(Digest::Done(reported)) if Some(reported) == digest.as_ref() => Verdict::Same,
            // All states that could be read are the same.
            Ok(Digest::Done(_)) if are_correct => Verdict::Same,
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
    /// Compares the state of all members at one log index. Each member also verifies its page checksums and its
    /// Raft log, and runs SQLite's integrity check. Reads and writes continue meanwhile.
    ///
    /// # Errors
    /// [`Error::NoQuorum`] and [`Error::OutcomeUnknown`] if the mark for the comparison cannot be committed.
    pub async fn verify(&self) -> Result<Verification, Error> {
        Ok(self.internal().digests().await?.with_indexes().judge(None))
    }

    async fn add_divergences(&self, all: &mut Digests) {
        let sums_at = (!all.are_equal()).then_some(all.index);
        for (id, peer, digest) in all.digests.iter_mut().filter(|(_, _, digest)| matches!(digest, Ok(Digest::Done(_))))
        {
            match self.divergence_of(*id, peer, sums_at).await {
                Ok((has_diverged, sums)) => {
                    all.diverged.extend(has_diverged.then_some(*id));
                    all.table_sums.extend((!sums.is_empty()).then_some((*id, sums)));
                }
                Err(reason) => *digest = Err(reason),
            }
        }
    }

    /// Whether a member knows that it has diverged, and the checksums of its tables at the index `sums_at`.
    async fn divergence_of(&self, id: NodeId, peer: &Peer, sums_at: Option<u64>) -> Result<(bool, TableSums), String> {
        let (shared, peers) = (&self.inner.shared, &self.inner.consensus.peers);
        if id == self.inner.service.node_id {
            let sums = sums_at.map(|index| shared.digests.table_sums(index));
            return Ok((shared.divergence.is_known(), sums.unwrap_or_default()));
        }
        let ask = |call| peers.ask(id, &peer.address, call, ResponseTimeout::REQUEST);
        let sums = match sums_at {
            Some(index) => ask(Call::TableSums(index)).await.map_err(|error| error.to_string())?,
            None => Reply::TableSums(TableSums::new()),
        };
        match (ask(Call::Divergence).await.map_err(|error| error.to_string())?, sums) {
            (Reply::Divergence { has_diverged, .. }, Reply::TableSums(sums)) => Ok((has_diverged, sums)),
            _ => Err("it sent an unexpected response".to_owned()),
        }
    }

    async fn findings_of(&self, id: NodeId, peer: &Peer, index: u64) -> Result<Option<Findings>, String> {
        if id == self.inner.service.node_id {
            return Ok(self.inner.shared.digests.findings(index));
        }
        match self.inner.consensus.peers.ask(id, &peer.address, Call::Findings(index), ResponseTimeout::LONG_WORK).await
        {
            Ok(Reply::Findings(Some(findings))) => Ok(Some(findings)),
            Ok(_) => Err("it no longer has the result of its integrity check".to_owned()),
            Err(error) => Err(error.to_string()),
        }
    }

    async fn tell_verdict(&self, index: u64, id: NodeId, peer: &Peer, verdict: &Verdict) {
        let is_own = id == self.inner.service.node_id;
        let call = match verdict {
            Verdict::Damaged(reason) if is_own => {
                return self.inner.shared.corruption.report_comparison(reason.clone());
            }
            Verdict::Damaged(reason) => Call::Damaged(reason.clone()),
            Verdict::Different => {
                let reason = format!("its content differed from that of the other members at log entry {index}");
                tracing::error!(member = %peer, reason, "a member's database is wrong; rebuilding it from the others");
                if is_own {
                    return self.inner.service.condemn(&reason);
                }
                Call::Condemn(reason)
            }
            Verdict::Same | Verdict::Unknown(_) => return,
        };
        if let Err(error) = self.inner.consensus.peers.ask(id, &peer.address, call, ResponseTimeout::REQUEST).await {
            tracing::warn!(member = %peer, %error, "cannot tell the member that its database is wrong or corrupt");
        }
    }

    /// A count that changes while a member applies the log up to `index`, or hashes its state.
    async fn progress_towards(&self, id: NodeId, peer: &Peer, index: u64) -> u64 {
        let consensus = &self.inner.consensus;
        let (report, steps) = match id == consensus.node_id {
            true => (Some(consensus.report()), self.internal().steps().list()),
            false => {
                let response = self.internal().probe(id, &peer.address, ResponseTimeout::REQUEST).await;
                (
                    response.ok().and_then(|response| response.report),
                    steps_of(&consensus.peers, id, &peer.address).await,
                )
            }
        };
        report.map_or(0, |report| report.applied_index.min(index)) + done_bytes(&steps)
    }

    /// Asks a member until it has the digest, or stops responding.
    async fn digest_of(&self, id: NodeId, peer: &Peer, index: u64) -> Result<Digest, String> {
        let mut responded_at: Option<Instant> = None;
        loop {
            let digest = if id == self.inner.service.node_id {
                self.inner.shared.digest(index)
            } else {
                match self
                    .inner
                    .consensus
                    .peers
                    .ask(id, &peer.address, Call::Digest(index), ResponseTimeout::REQUEST)
                    .await
                {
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
impl Internal<Database> {
    /// Has all members report on their replicas at one log index.
    pub async fn digests(&self) -> Result<Digests, Error> {
        let (index, _) = self.submit(Body::Mark, None).await?;
        let nodes = self.status().nodes;
        let questions = nodes.into_iter().map(|(id, peer)| async move {
            let progress = || self.progress_towards(id, &peer, index);
            let digest = unless_stalled(STALL_MAX, progress, self.digest_of(id, &peer, index)).await;
            (id, peer, digest.unwrap_or(Ok(Digest::Pending)))
        });
        let (mut digests, mut findings) = (join_all(questions).await, BTreeMap::new());
        for (id, peer, digest) in digests.iter_mut().filter(|(_, _, digest)| matches!(digest, Ok(Digest::Done(_)))) {
            match self.findings_of(*id, peer, index).await {
                Ok(found) => findings.extend(found.map(|found| (*id, found))),
                Err(reason) => *digest = Err(reason),
            }
        }
        let (voters, diverged, table_sums) = (self.status().voters, BTreeSet::new(), BTreeMap::new());
        let mut digests = Digests { index, digests, findings, voters, diverged, table_sums };
        self.add_divergences(&mut digests).await;
        Ok(digests)
    }

    /// Tells these members their verdicts at the log entry `index`. One that differs rebuilds itself from the others.
    /// A corrupt one first asks the leader for a permit.
    pub async fn condemn(&self, index: u64, members: Vec<&(NodeId, Peer, Verdict)>) {
        join_all(members.into_iter().map(|(id, peer, verdict)| self.tell_verdict(index, *id, peer, verdict))).await;
    }
}
