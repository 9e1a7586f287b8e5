//! Exempts an authenticated client's watch from the listener's timeout for unread responses.

use std::time::Duration;

use tokio::time::Instant;

use super::auth::revocation::Revocation;

/// The longest pause in a stream that has no deadline.
const PAUSE_MAX: Duration = Duration::from_hours(1);

/// The time at which a watch ends by itself. A handler that has authenticated its client adds this to the response's
/// extensions.
#[derive(Clone, Copy, Debug)]
#[cfg_attr(not(feature = "internal"), allow(dead_code, unreachable_pub))]
pub struct WatchDeadline(pub Instant);

/// In the extensions of a response whose client may stop reading.
#[derive(Debug)]
pub(crate) struct ReaderPause {
    pub(super) deadline: Option<WatchDeadline>,
    pub(super) revocation: Revocation,
}

impl ReaderPause {
    /// Whether a pause that began at this time may continue.
    pub fn may_continue(&self, since: Instant) -> bool {
        let until = self.deadline.map_or(since + PAUSE_MAX, |WatchDeadline(deadline)| deadline);
        Instant::now() < until && !self.revocation.has_ended()
    }
}
