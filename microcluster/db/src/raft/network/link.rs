//! What this member has learned from one peer's responses.
//!
//! The connection records each response here when it arrives, so a response counts even if its caller has stopped
//! waiting. openraft waits only one heartbeat interval, which is less than the round-trip time to a distant member.

use std::collections::VecDeque;
use std::time::Duration;

use openraft::raft::{AppendEntriesResponse, VoteRequest, VoteResponse};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::entry::{NodeId, Vote};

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
    /// The peer's response to this member's last request for a vote.
    ballot: Option<(VoteRequest<NodeId>, VoteResponse<NodeId>)>,
}

impl Link {
    /// The round-trip time; `None` if it has not been measured.
    pub fn round_trip(&self) -> Option<Duration> {
        self.0.lock().samples.iter().min().copied()
    }

    /// Records the response to a call that the peer answers without delay. Calls that overlap with the last sample are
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

    /// Records the response to entries or to a heartbeat.
    pub fn note_append(&self, response: &AppendEntriesResponse<NodeId>) {
        let mut state = self.0.lock();
        match response {
            AppendEntriesResponse::HigherVote(vote) if state.higher_vote < Some(*vote) => {
                state.higher_vote = Some(*vote);
            }
            AppendEntriesResponse::HigherVote(_) => {}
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

    /// Keeps the peer's response to `request`, for when openraft makes the same request. To Raft this is a delayed
    /// response, which is always safe.
    pub fn keep_ballot(&self, request: VoteRequest<NodeId>, response: VoteResponse<NodeId>) {
        self.0.lock().ballot = Some((request, response));
    }

    /// The peer's response to exactly this request, if it was kept.
    pub fn take_ballot(&self, request: &VoteRequest<NodeId>) -> Option<VoteResponse<NodeId>> {
        self.0.lock().ballot.take().filter(|(kept, _)| kept == request).map(|(_, response)| response)
    }
}

#[cfg(test)]
mod tests {
    use openraft::CommittedLeaderId;

    use super::*;
    use crate::entry::LogId;

    #[test]
    fn the_round_trip_time_follows_a_lasting_change_but_not_a_pause() {
        let (link, start) = (Link::default(), Instant::now());
        assert_eq!(link.round_trip(), None);
        let sample = |sent_ms, answered_ms| {
            link.note_round_trip(start + Duration::from_millis(sent_ms), start + Duration::from_millis(answered_ms));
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

    #[test]
    fn a_ballot_answers_only_the_same_request() {
        let (link, vote) = (Link::default(), Vote::new(3, 1));
        let request = VoteRequest::new(vote, None);
        let longer_log = VoteRequest::new(vote, Some(LogId::new(CommittedLeaderId::new(2, 2), 7)));
        for (asked, is_answered) in
            [(&request, true), (&longer_log, false), (&VoteRequest::new(Vote::new(4, 1), None), false)]
        {
            link.keep_ballot(request.clone(), VoteResponse::new(vote, None, true));
            assert_eq!(link.take_ballot(asked).is_some(), is_answered, "{asked:?}");
        }
    }
}
