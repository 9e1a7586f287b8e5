//! What this member knows about each peer, and the verdicts that follow from it. Pure.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use super::{ClockDifference, Report, Response, clocks};
use crate::entry::NodeId;

/// A member is unreachable after this many missed heartbeats in a row. They must also span some time, because operators
/// can start heartbeats at any moment.
const UNREACHABLE: (u32, Duration) = (3, Duration::from_secs(1));
/// A disk is stalled after this many heartbeats without progress, over a time in which a slow disk finishes a sync.
const STALLED: (u32, Duration) = (2, Duration::from_secs(8));
/// For how long a reading of a clock is compared with others. Either clock may be set meanwhile.
const CLOCK_LIFETIME: Duration = Duration::from_secs(10);
/// How long a node that Raft does not list stays in the table without a probe.
const UNLISTED_LIFETIME: Duration = Duration::from_mins(1);

/// The results of this member's probes.
#[derive(Debug, Default)]
pub(crate) struct PeerTable {
    /// The last probe of each peer, with its time. `None` if it has failed.
    probes: BTreeMap<NodeId, (Option<Response>, Instant)>,
    /// The term of the heartbeats below. Each leader counts from zero, so that it does not change roles immediately.
    term: u64,
    missed: BTreeMap<NodeId, Streak>,
    stalls: BTreeMap<NodeId, Stall>,
}

/// What is known about a member's health.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PeerVerdict {
    /// Whether it has responded to the last probe. `None` if it has had none.
    pub responds: Option<bool>,
    /// What it has said in that response.
    pub report: Option<Report>,
    /// It responds, and does not say that it cannot connect to this member.
    pub is_connected: bool,
    /// For how long a call to it, of any kind, has been unanswered. `None` if it has answered none yet.
    pub silence: Option<Duration>,
    /// It has missed several heartbeats of this leader.
    pub is_unreachable: bool,
    /// It responds to this leader, but stores no entries. Such a voter does not contribute to a quorum.
    pub is_stalled: bool,
    /// How its clock differs from those of the others, if that is known to be too much.
    pub clock_skew: Option<ClockDifference>,
}

/// What the judge needs to know about this member.
#[derive(Debug, Clone, Default)]
pub(super) struct Observer {
    pub node_id: NodeId,
    pub term: u64,
    pub voters: BTreeSet<NodeId>,
    pub last_log_index: u64,
    /// On the leader: the last entry on each follower's disk. Empty while one gets a snapshot, and so stores nothing.
    pub stored: BTreeMap<NodeId, u64>,
    /// From the transport: for how long a call to each peer has been unanswered, if that peer has answered any.
    pub silences: BTreeMap<NodeId, Duration>,
    /// How many milliseconds the cluster time is ahead of this machine's clock.
    pub cluster_ahead_ms: i64,
}

/// Consecutive heartbeats with the same finding.
#[derive(Debug, Clone, Copy)]
struct Streak {
    rounds: u32,
    first: Instant,
    last: Instant,
}

/// Heartbeats without progress.
#[derive(Debug, Clone, Copy)]
struct Stall {
    streak: Streak,
    stored: u64,
    applied: u64,
    /// Whether there was an entry to store at the last of them.
    lacks_entries: bool,
}

impl PeerVerdict {
    /// Whether it has missed several heartbeats, and has answered no other call within `limit` either.
    pub fn is_down(&self, limit: Duration) -> bool {
        self.is_unreachable && self.silence.is_none_or(|silence| silence >= limit)
    }
}

impl PeerTable {
    /// The verdict on each member about which anything is known.
    pub(super) fn verdicts(&self, observer: &Observer, now: Instant) -> BTreeMap<NodeId, PeerVerdict> {
        let mut verdicts: BTreeMap<NodeId, PeerVerdict> = BTreeMap::new();
        let mut offsets = BTreeMap::new();
        for (id, (response, at)) in &self.probes {
            let report = response.as_ref().and_then(|response| response.report.clone());
            let reaches_observer = report.as_ref().is_none_or(|report| !report.unreachable.contains(&observer.node_id));
            let (responds, is_connected) = (Some(response.is_some()), response.is_some() && reaches_observer);
            verdicts.insert(*id, PeerVerdict { responds, report, is_connected, ..PeerVerdict::default() });
            let is_recent = now.saturating_duration_since(*at) < CLOCK_LIFETIME;
            offsets.extend(response.as_ref().filter(|_| is_recent).and_then(|response| Some((*id, response.clock?))));
        }
        for (id, silence) in &observer.silences {
            verdicts.entry(*id).or_default().silence = Some(*silence);
        }
        for (id, skew) in clocks::differences(&offsets, observer.cluster_ahead_ms) {
            verdicts.entry(id).or_default().clock_skew = Some(skew);
        }
        if self.term == observer.term {
            for (id, missed) in &self.missed {
                verdicts.entry(*id).or_default().is_unreachable = missed.reaches(UNREACHABLE);
            }
            for (id, stall) in &self.stalls {
                let has_progressed = observer.stored.get(id) != Some(&stall.stored);
                verdicts.entry(*id).or_default().is_stalled = stall.streak.reaches(STALLED) && !has_progressed;
            }
        }
        verdicts
    }

    /// Records the result of a probe.
    pub(super) fn note_probe(&mut self, id: NodeId, response: Option<Response>, now: Instant) {
        self.probes.insert(id, (response, now));
    }

    /// Records a heartbeat of the `leader`, as it was before the probes. A member that has missed it has `None`.
    pub(super) fn note_heartbeat(
        &mut self,
        leader: &Observer,
        responses: &BTreeMap<NodeId, Option<&Response>>,
        joiners: &BTreeSet<NodeId>,
        now: Instant,
    ) {
        self.enter(leader.term);
        let (missed, stalls) = (std::mem::take(&mut self.missed), std::mem::take(&mut self.stalls));
        let responding = leader.voters.iter().filter(|id| matches!(responses.get(id), Some(Some(_)))).count();
        let has_majority = 2 * responding > leader.voters.len();
        for (id, response) in responses {
            let Some(response) = response else {
                // Without a majority, the fault may be the leader's own, so the heartbeat starts no new count.
                if has_majority || missed.get(id).is_some_and(|streak| streak.reaches(UNREACHABLE)) {
                    self.missed.insert(*id, Streak::extend(missed.get(id).copied(), now));
                }
                continue;
            };
            // A fit member also stores nothing while it applies a long write, and a joiner before its snapshot.
            let (report, is_joiner) = (response.report.as_ref(), joiners.contains(id) && !leader.voters.contains(id));
            let is_suspect = report.is_some_and(Report::is_stalled) || !is_joiner && report.is_none_or(|it| !it.is_fit);
            let Some(&stored) = leader.stored.get(id).filter(|_| is_suspect) else { continue };
            let applied = report.map_or(0, |report| report.applied_index);
            let streak = match stalls.get(id) {
                // Up to this heartbeat it has made progress, or has had nothing to store.
                Some(it) if !it.lacks_entries || (it.stored, it.applied) != (stored, applied) => {
                    Streak { rounds: 0, first: now, last: now }
                }
                before => Streak::extend(before.map(|stall| stall.streak), now),
            };
            self.stalls.insert(*id, Stall { streak, stored, applied, lacks_entries: stored < leader.last_log_index });
        }
    }

    /// Counts a member as unreachable until it responds to a heartbeat.
    pub(super) fn mark_unreachable(&mut self, term: u64, id: NodeId, now: Instant) {
        self.enter(term);
        let (rounds, duration) = UNREACHABLE;
        self.missed.insert(id, Streak { rounds, first: now.checked_sub(duration).unwrap_or(now), last: now });
    }

    /// Forgets the probes of nodes that are no members, once nothing probes them any more.
    pub(super) fn forget_former_members(&mut self, is_member: impl Fn(NodeId) -> bool, now: Instant) {
        self.probes.retain(|id, (_, at)| is_member(*id) || now.saturating_duration_since(*at) < UNLISTED_LIFETIME);
    }

    fn enter(&mut self, term: u64) {
        if std::mem::replace(&mut self.term, term) != term {
            self.missed.clear();
            self.stalls.clear();
        }
    }
}

impl Streak {
    fn extend(before: Option<Streak>, now: Instant) -> Streak {
        let (rounds, first) = before.map_or((0, now), |streak| (streak.rounds, streak.first));
        Streak { rounds: rounds.saturating_add(1), first, last: now }
    }

    fn reaches(&self, (rounds, duration): (u32, Duration)) -> bool {
        self.rounds >= rounds && self.last.saturating_duration_since(self.first) >= duration
    }
}
