//! What this member has learned from one peer's responses.
//!
//! The connection records each response here when it arrives, so a response counts even if its caller has stopped
//! waiting. A heartbeat waits only until the next one is due, which is less than the round-trip time to a distant
//! member.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::message::AppendResponse;
use crate::entry::Vote;

/// The round-trip time is the minimum of this many samples, so pauses and lost packets do not change it.
const SAMPLES: usize = 3;
/// A longer sample shows an outage, not a distance, and is ignored. This bounds all timeouts.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(1);

/// The link to one peer. It outlives connections and changes of address.
#[derive(Debug, Default)]
pub(crate) struct Link(Mutex<Observations>);

#[derive(Debug, Default)]
struct Observations {
    samples: VecDeque<Duration>,
    sampled_at: Option<Instant>,
    /// When the peer last accepted this member as its leader.
    acknowledged_at: Option<Instant>,
    /// The greatest vote for which the peer has rejected this member as its leader.
    higher_vote: Option<Vote>,
    connections: u64,
}

impl Link {
    /// The round-trip time; `None` if it has not been measured.
    pub fn round_trip(&self) -> Option<Duration> {
        self.0.lock().samples.iter().min().copied()
    }

    /// Records the response to a call that the peer responds without delay. Calls that overlap with the last sample are
    /// ignored, because one pause delays them all.
    pub fn note_round_trip(&self, sent_at: Instant, now: Instant) {
        let mut state = self.0.lock();
        if state.sampled_at.is_some_and(|sampled_at| sent_at < sampled_at) {
            return;
        }
        state.sampled_at = Some(now);
        let sample = now.saturating_duration_since(sent_at);
        if sample > ROUND_TRIP_MAX {
            return;
        }
        if state.samples.len() == SAMPLES {
            state.samples.pop_front();
        }
        state.samples.push_back(sample);
    }

    /// Records that the connection for small calls has opened.
    pub fn note_connection(&self) {
        self.0.lock().connections += 1;
    }

    /// How often it has opened. Each restart of the peer adds to that.
    pub fn connections(&self) -> u64 {
        self.0.lock().connections
    }

    /// Records the response to entries or to a heartbeat.
    pub fn note_append(&self, response: &AppendResponse) {
        let mut state = self.0.lock();
        match response {
            AppendResponse::HigherVote(vote) if state.higher_vote < Some(*vote) => {
                state.higher_vote = Some(*vote);
            }
            AppendResponse::HigherVote(_) => {}
            _ => state.acknowledged_at = Some(Instant::now()),
        }
    }

    /// When the peer last accepted this member as its leader. Only for timeouts: it may refer to an earlier term.
    pub fn acknowledged_at(&self) -> Option<Instant> {
        self.0.lock().acknowledged_at
    }

    /// The peer's vote, if it is known to be greater than `vote`.
    pub fn vote_above(&self, vote: Vote) -> Option<Vote> {
        self.0.lock().higher_vote.filter(|higher| *higher > vote)
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn the_round_trip_time_follows_a_lasting_change_but_not_a_pause() {
        let (link, start) = (Link::default(), Instant::now());
        assert_eq!(link.round_trip(), None);
        let sample = |sent_ms, responded_ms| {
            link.note_round_trip(start + Duration::from_millis(sent_ms), start + Duration::from_millis(responded_ms));
            link.round_trip().map(|time| time.as_millis())
        };
        assert_eq!(sample(0, 2), Some(2));
        // Three calls wait for the end of one pause.
        assert_eq!([1_000, 1_100, 1_200].map(|sent_ms| sample(sent_ms, 1_900)), [Some(2); 3]);
        assert_eq!([2_000, 4_000, 6_000].map(|sent_ms| sample(sent_ms, sent_ms + 1_500)), [Some(2); 3], "outages");
        assert_eq!(sample(8_000, 8_002), Some(2));
        let distant = [9_000, 10_000, 11_000].map(|sent_ms| sample(sent_ms, sent_ms + 300));
        assert_eq!(distant, [Some(2), Some(2), Some(300)]);
    }
}
