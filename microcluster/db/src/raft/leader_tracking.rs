//! Tracks what this member knows about the leader, in addition to openraft's metrics.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::entry::{NodeId, Vote};

/// After this much silence, the leader's next message wakes the tasks that wait for it.
pub(crate) const IDLE_THRESHOLD: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub(crate) struct Leadership {
    /// The leader's last message.
    pub contact: LeaderContact,
    /// The vote of the last leader whose log was found to have all that this member has applied.
    pub agreed: watch::Sender<Option<Vote>>,
    /// Whether this member hands the lead over. Then it takes no requests, because they would renew the leader's lease.
    pub transferring: AtomicBool,
    /// The members that should lead if they can. Empty without a preference.
    pub preferred: Mutex<BTreeSet<NodeId>>,
    /// The members that lead only while no other voter can.
    pub last_resorts: Mutex<BTreeSet<NodeId>>,
    /// Whether another voter is connected to a majority in both directions, and this member is not.
    pub is_poorly_connected: AtomicBool,
    /// Whether this member lags or lacks disk space, and another follower would make a better leader.
    pub has_faster_peer: AtomicBool,
    /// How often the quorum was asked for linearizable reads.
    pub read_rounds: AtomicU64,
    /// How often this member became a candidate.
    pub candidacies: AtomicU64,
    /// How often it did so because it had lost its leader, and not for a leadership transfer.
    pub unplanned_candidacies: AtomicU64,
}

impl Default for Leadership {
    fn default() -> Self {
        Leadership {
            contact: LeaderContact::default(),
            agreed: watch::Sender::new(None),
            transferring: AtomicBool::new(false),
            preferred: Mutex::default(),
            last_resorts: Mutex::default(),
            is_poorly_connected: AtomicBool::new(false),
            has_faster_peer: AtomicBool::new(false),
            read_rounds: AtomicU64::new(0),
            candidacies: AtomicU64::new(0),
            unplanned_candidacies: AtomicU64::new(0),
        }
    }
}

/// When the leader has sent its last message, and which leader it was.
#[derive(Debug, Default)]
pub(crate) struct LeaderContact {
    last: Mutex<Option<(Instant, Vote)>>,
    /// Notified of the first message of a leader, and of the first one after [`IDLE_THRESHOLD`].
    pub again: Notify,
}

impl LeaderContact {
    /// Notes a message of the leader with `vote`, unless a later leader has sent one.
    pub fn note(&self, vote: Vote) {
        let now = Instant::now();
        let mut last = self.last.lock();
        if last.is_some_and(|(_, of)| of > vote) {
            return;
        }
        let before = last.replace((now, vote));
        if before.is_none_or(|(at, of)| of != vote || now.duration_since(at) > IDLE_THRESHOLD) {
            self.again.notify_one();
        }
    }

    /// When the last message came.
    pub fn last(&self) -> Option<Instant> {
        self.last.lock().map(|(at, _)| at)
    }

    /// The vote of the leader that sent it.
    pub fn leader(&self) -> Option<Vote> {
        self.last.lock().map(|(_, vote)| vote).filter(Vote::is_committed)
    }

    pub fn is_within(&self, time: Duration) -> bool {
        self.last().is_some_and(|contact| contact.elapsed() <= time)
    }
}
