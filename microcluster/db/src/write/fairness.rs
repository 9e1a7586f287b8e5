//! The order in which clients get the write lock, on the leader and among the transactions of each member.
//!
//! Writes go in the order of their arrival. But a client that has held the lock for some time yields for as long: its
//! waiting writes count as arriving only then. A long queue thus gains a client nothing, one with long writes gets
//! at most half of the time, and no client waits for long behind later arrivals.
//!
//! A member's pending request IDs must fit into a window of 4,096. So the leader returns a write that 1,024 later ones
//! have overtaken, and the member resends it under a new ID.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use tokio::time::Instant;

use crate::entry::Claimant;
use crate::write::durations::{CLIENT_RETENTION, LONG_TURN, YIELD_MAX};

/// Until when each client yields.
#[derive(Default)]
pub(super) struct Ledger {
    yields_until: HashMap<Claimant, Instant>,
    /// The size at which old entries are removed.
    prune_at: usize,
}

/// The lowest goes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    pub is_ordinary: bool,
    pub due_at: Instant,
    queued_at: Instant,
}

impl Ledger {
    /// Notes that `claimant` has just held the lock for `time`.
    pub fn charge(&mut self, claimant: Claimant, time: Duration, now: Instant) {
        if self.yields_until.len() >= self.prune_at {
            self.yields_until.retain(|_, until| now - *until < CLIENT_RETENTION);
            self.prune_at = self.yields_until.len() * 2 + 64;
        }
        if claimant != Claimant::Unknown {
            self.yields_until.insert(claimant, now + time.min(YIELD_MAX));
        }
    }

    /// For how much longer `claimant` yields.
    pub fn remaining(&self, claimant: Claimant, now: Instant) -> Duration {
        self.yields_until.get(&claimant).map_or(Duration::ZERO, |until| *until - now)
    }

    /// The cluster goes first, except while it yields: clients can cause its writes, for example by signing in.
    pub fn rank(&self, claimant: Claimant, queued_at: Instant, now: Instant) -> Rank {
        let until = self.yields_until.get(&claimant).copied();
        let is_ordinary = claimant != Claimant::Cluster || until >= Some(now);
        Rank { is_ordinary, due_at: until.map_or(queued_at, |until| until.max(queued_at)), queued_at }
    }

    /// Orders a queue, given the claimant and the arrival of each item.
    pub fn sort<T>(&self, queue: &mut VecDeque<T>, claim: impl Fn(&T) -> (Claimant, Instant)) {
        if queue.iter().any(|item| claim(item).0 != claim(&queue[0]).0) {
            let now = Instant::now();
            queue.make_contiguous().sort_by_cached_key(|item| self.rank(claim(item).0, claim(item).1, now));
        }
    }

    /// Whether a write of `next` may share the entry of one of `first`, and so delay its commit.
    pub fn may_follow(&self, first: Claimant, next: Claimant) -> bool {
        first == next || first != Claimant::Cluster && self.remaining(next, Instant::now()) <= LONG_TURN
    }
}

/// Adds `time` to what `claimant` has used in a turn.
pub(super) fn add_usage(usage: &mut Vec<(Claimant, Duration)>, claimant: Claimant, time: Duration) {
    match usage.iter_mut().rfind(|(known, _)| *known == claimant) {
        Some((_, total)) => *total += time,
        None => usage.push((claimant, time)),
    }
}
