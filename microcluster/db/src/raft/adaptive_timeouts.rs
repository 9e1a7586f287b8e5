//! The timeouts of elections, quorum checks and the write lock: the [`Timings`] for a LAN, extended by the measured
//! round-trip time.
//!
//! Each member measures for itself, so members may disagree. That cannot affect safety, because no timeout decides
//! what is committed, what a read returns, or whose transaction is accepted.
//!
//! At a round-trip time of 300 ms, a leader reports a lost quorum after 2.3 s instead of 1.2 s. One distant voter among
//! five, or a distant non-voter, does not slow down the failover of the others.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::timeouts::Timings;

/// The part of a round trip that the [`Timings`] already allow for.
const ROUND_TRIP_COVERED: Duration = Duration::from_millis(25);

#[derive(Debug)]
pub(crate) struct Timeouts {
    timings: Timings,
    /// The round-trip time to the voters that this member depends on, beyond [`ROUND_TRIP_COVERED`].
    excess_ms: AtomicU64,
    /// The same for the most distant member.
    excess_max_ms: AtomicU64,
}

impl Timeouts {
    pub fn new(timings: Timings) -> Timeouts {
        Timeouts { timings, excess_ms: AtomicU64::new(0), excess_max_ms: AtomicU64::new(0) }
    }

    /// Sets the round-trip times to the voters that this member depends on, and to the most distant member.
    pub fn adapt(&self, round_trip: Duration, round_trip_max: Duration) {
        let excess_ms = |time: Duration| time.saturating_sub(ROUND_TRIP_COVERED).as_millis() as u64;
        self.excess_ms.store(excess_ms(round_trip), Ordering::Relaxed);
        self.excess_max_ms.store(excess_ms(round_trip_max), Ordering::Relaxed);
    }

    /// The time that each round trip adds to a timeout. Zero on a LAN.
    pub fn round_trip(&self) -> Duration {
        Duration::from_millis(self.excess_ms.load(Ordering::Relaxed))
    }

    /// Extends the LAN timeout of an operation that needs the leader and its quorum.
    pub fn extend(&self, timeout: Duration) -> Duration {
        timeout + self.round_trip() * 4
    }

    /// How long after the leader's last message a voter supports no election. Heartbeats do not wait for responses, so
    /// distance alone leaves no gap between them, but the retransmission of a lost packet does.
    pub fn leader_lease(&self) -> Duration {
        self.timings.election.1 + self.round_trip() * 2
    }

    /// The bounds of the random time that a voter waits after the lease.
    pub fn election_delay(&self) -> Range<Duration> {
        let round_trip = self.round_trip();
        self.timings.election.0 + round_trip..self.timings.election.1 + round_trip * 3
    }

    /// The delay between the elections of one voter and the next, after the leader's process has exited.
    pub fn election_slot(&self) -> Duration {
        self.timings.heartbeat * 3 / 2 + self.round_trip() * 2
    }

    /// How long a member reports a quorum without a response from a majority, or without a message from the leader.
    pub fn quorum(&self) -> Duration {
        self.extend(self.timings.election.1 * 3)
    }

    /// How long the leader keeps the write lock for a member that does not renew its lease.
    pub fn write_lock(&self) -> Duration {
        self.timings.election.1 * 5 / 2 + Duration::from_millis(self.excess_max_ms.load(Ordering::Relaxed)) * 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_grow_only_beyond_a_lan() {
        let timeouts = Timeouts::new(Timings::default());
        let at = |round_trip_ms| {
            timeouts.adapt(Duration::from_millis(round_trip_ms), Duration::from_millis(round_trip_ms));
            let delay = timeouts.election_delay();
            [timeouts.leader_lease(), delay.start, delay.end, timeouts.quorum(), timeouts.write_lock()]
                .map(|timeout| timeout.as_millis())
        };
        assert_eq!(at(300), [950, 475, 1_225, 2_300, 1_550]);
        assert_eq!(at(25), [400, 200, 400, 1_200, 1_000]);
    }
}
