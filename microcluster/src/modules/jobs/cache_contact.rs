//! Tracks when this member last caught up with its cluster. A cache has to cover that log index, because after a
//! partition or a pause, the quorum returns before the missed writes have been applied and loaded.

use std::convert::Infallible;
use std::time::{Duration, SystemTime};

use tokio::sync::watch;

use crate::aligned_timers::due;
use crate::membership::local::phase::Phase;
use crate::node::Node;

/// How often the member notes that it is running.
const TICK: Duration = Duration::from_millis(500);
/// After a longer gap between two ticks, the member was paused, and may have missed the loss of its quorum.
const GAP_MAX: Duration = Duration::from_millis(1500);
/// The delay before a member tries again to catch up with its leader.
const CATCH_UP_PAUSE: Duration = Duration::from_millis(100);

/// `None` while the member has not caught up since its start, a lost quorum or a pause.
#[derive(Default)]
pub(super) struct Contact(watch::Sender<Option<CatchUp>>);

#[derive(Clone, Copy)]
pub(super) struct CatchUp {
    index: u64,
    /// Wall clock time, because the monotonic clock stands still while the machine is suspended. A step of the clock
    /// costs only one more catch-up.
    ticked_at: SystemTime,
}

impl Contact {
    /// The log index of the last catch-up. The caller checks the ticks itself, because after a pause it may run before
    /// [`Contact::track`] does.
    pub(super) fn caught_up_at(&self) -> Option<u64> {
        let catch_up = (*self.0.borrow())?;
        is_recent(catch_up.ticked_at).then_some(catch_up.index)
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<Option<CatchUp>> {
        self.0.subscribe()
    }

    /// Catches up after each lost quorum and each pause, until the database closes.
    pub async fn track(&self, node: &Node) {
        node.phase.wait_for(Phase::Readable..=Phase::Held).await;
        let mut status = node.system_db.status_watch();
        while status.wait_for(|status| status.has_quorum).await.is_ok() {
            let _lost = LoseOnDrop(self);
            let ticked_at = parking_lot::Mutex::new(SystemTime::now());
            tokio::select! {
                () = self.tick_until_pause(&ticked_at) => {}
                _ = status.wait_for(|status| !status.has_quorum) => {}
                never = self.catch_up(node, &ticked_at) => match never {},
            }
        }
    }

    async fn catch_up(&self, node: &Node, ticked_at: &parking_lot::Mutex<SystemTime>) -> Infallible {
        while node.system_db.linearize().await.is_err() {
            tokio::time::sleep(CATCH_UP_PAUSE).await;
        }
        let index = *node.app_db.applied_index_watch().borrow();
        self.0.send_replace(Some(CatchUp { index, ticked_at: *ticked_at.lock() }));
        std::future::pending().await
    }

    async fn tick_until_pause(&self, ticked_at: &parking_lot::Mutex<SystemTime>) {
        loop {
            due(TICK).await;
            // Before the check, so that a pause right after it shows as the next gap.
            let now = SystemTime::now();
            let previous = std::mem::replace(&mut *ticked_at.lock(), now);
            if !is_recent(previous) {
                return;
            }
            // Wakes the readers only if they have seen a gap, which can happen between the check and here.
            self.0.send_if_modified(|catch_up| {
                catch_up.as_mut().is_some_and(|catch_up| !is_recent(std::mem::replace(&mut catch_up.ticked_at, now)))
            });
        }
    }
}

fn is_recent(tick: SystemTime) -> bool {
    tick.elapsed().is_ok_and(|gap| gap <= GAP_MAX)
}

struct LoseOnDrop<'a>(&'a Contact);

impl Drop for LoseOnDrop<'_> {
    fn drop(&mut self) {
        self.0.0.send_replace(None);
    }
}
