//! Decides how long a call waits for an unresponsive member.
//!
//! The leader's heartbeats already show which members are unresponsive, so other calls can fail fast.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// After a timeout, skip the minimum wait for this member for this long: one operation makes several calls.
const SKIP_WAIT: Duration = Duration::from_secs(1);

/// How long to wait for a member that does not respond.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResponseTimeout {
    /// Counted from the first call since the member's last message, whichever task made that call.
    pub silence: Duration,
    /// The minimum wait from now on. A member that is back needs time for a handshake.
    pub least: Duration,
}

impl ResponseTimeout {
    /// For a call whose loss costs little, because it is repeated or the member learns the same from the log.
    pub const BEST_EFFORT: ResponseTimeout = ResponseTimeout::from_millis(300, 100);
    /// For the leader's heartbeats, and the decisions that use their view of a member.
    pub const LIVENESS: ResponseTimeout = ResponseTimeout::from_millis(500, 250);
    /// For a call whose timeout aborts a request or reports the member as unreachable.
    pub const REQUEST: ResponseTimeout = ResponseTimeout::from_millis(1_000, 500);
    /// For a call whose timeout would discard long work.
    pub const LONG_WORK: ResponseTimeout = ResponseTimeout::from_millis(5_000, 1_000);
    /// For a call that establishes whether a member or a link is down. It may have to open a connection first.
    pub const DIAGNOSIS: ResponseTimeout = ResponseTimeout::from_millis(2_000, 1_000);

    const fn from_millis(silence: u64, least: u64) -> ResponseTimeout {
        ResponseTimeout { silence: Duration::from_millis(silence), least: Duration::from_millis(least) }
    }
}

/// Since when a member has been unresponsive.
#[derive(Debug, Default)]
pub(super) struct PeerTimeout(Mutex<CallTimes>);

#[derive(Debug, Default)]
struct CallTimes {
    /// The first call since the member's last message.
    called_at: Option<Instant>,
    /// The last timeout since then.
    timed_out: Option<Instant>,
    /// Whether the member has ever sent a message.
    has_responded: bool,
}

impl PeerTimeout {
    /// Notes a call to the member.
    pub fn note_call(&self, now: Instant) {
        self.0.lock().called_at.get_or_insert(now);
    }

    /// Notes a message of the member.
    pub fn note_message(&self) {
        *self.0.lock() = CallTimes { has_responded: true, ..CallTimes::default() };
    }

    /// Notes that a caller's wait for the member timed out.
    pub fn note_timeout(&self, now: Instant) {
        let mut state = self.0.lock();
        state.timed_out = state.called_at.map(|_| now);
    }

    /// Notes that a server at the member's address has rejected a connection. The next caller waits for that result
    /// again. Otherwise frequent callers would skip their waits, and so renew the timeout, indefinitely.
    pub fn note_rejection(&self) {
        self.0.lock().timed_out = None;
    }

    /// Whether the member has had an unanswered call for `limit`.
    pub fn is_unresponsive(&self, limit: Duration, now: Instant) -> bool {
        self.0.lock().called_at.is_some_and(|sent_at| now.saturating_duration_since(sent_at) >= limit)
    }

    /// How long the member has had an unanswered call. `None` if it has never responded.
    pub fn duration(&self, now: Instant) -> Option<Duration> {
        let state = self.0.lock();
        state.has_responded.then(|| now.saturating_duration_since(state.called_at.unwrap_or(now)))
    }

    /// When a wait since `begun` times out, if the member sends nothing until then.
    pub fn deadline(&self, timeout: ResponseTimeout, begun: Instant, now: Instant) -> Instant {
        let state = self.0.lock();
        let is_recent = |timed_out: Instant| begun.saturating_duration_since(timed_out) < SKIP_WAIT;
        let least = if state.timed_out.is_some_and(is_recent) { Duration::ZERO } else { timeout.least };
        (state.called_at.unwrap_or(now) + timeout.silence).max(begun + least)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: ResponseTimeout =
        ResponseTimeout { silence: Duration::from_millis(500), least: Duration::from_millis(200) };

    #[test]
    fn waits_for_a_member_that_has_just_sent_a_message() {
        let (silence, now) = (PeerTimeout::default(), Instant::now());
        assert_eq!(silence.deadline(TIMEOUT, now, now), now + TIMEOUT.silence, "never asked");
        silence.note_call(now);
        let later = now + Duration::from_millis(400);
        silence.note_call(later);
        assert_eq!(
            silence.deadline(TIMEOUT, later, later),
            later + TIMEOUT.least,
            "without an answer for a while, so only the minimum"
        );
        silence.note_message();
        assert_eq!(silence.deadline(TIMEOUT, later, later), later + TIMEOUT.silence);
    }

    #[test]
    fn waits_once_for_a_silent_member() {
        let (silence, begun) = (PeerTimeout::default(), Instant::now());
        silence.note_call(begun);
        let now = begun + Duration::from_secs(10);
        assert!(silence.is_unresponsive(TIMEOUT.silence, now) && !silence.is_unresponsive(TIMEOUT.silence, begun));
        assert_eq!(silence.deadline(TIMEOUT, now, now), now + TIMEOUT.least, "the member may be back");
        silence.note_timeout(now);
        assert!(silence.deadline(TIMEOUT, now, now) <= now);
        let later = now + SKIP_WAIT;
        assert_eq!(silence.deadline(TIMEOUT, later, later), later + TIMEOUT.least);
        silence.note_message();
        assert!(!silence.is_unresponsive(TIMEOUT.silence, now));
        silence.note_timeout(now);
        assert_eq!(
            silence.deadline(TIMEOUT, now, now),
            now + TIMEOUT.silence,
            "a timeout does not count after a message"
        );
    }

    #[test]
    fn a_caller_waits_again_after_a_rejection() {
        let (peer, start) = (PeerTimeout::default(), Instant::now());
        let now = start + TIMEOUT.silence;
        peer.note_call(start);
        peer.note_timeout(now);
        assert_eq!(peer.deadline(TIMEOUT, now, now), now);
        peer.note_rejection();
        assert_eq!(peer.deadline(TIMEOUT, now, now), now + TIMEOUT.least);
        assert!(peer.is_unresponsive(TIMEOUT.silence, now));
    }
}
