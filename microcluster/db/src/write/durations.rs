//! The durations that govern the write lock. Those that depend on the network or on the application's settings, the
//! lease and the write timeouts, are in `timeouts`.

use std::time::Duration;

use crate::timeouts::DEFAULT_QUEUE_TIMEOUT;

// Fair turns

/// The longest time for which a client yields. It is far below the queue timeout.
pub(super) const YIELD_MAX: Duration = Duration::from_secs(10);
/// A client that yields for longer than this has made a long write, and shares no entry with other clients,
/// whose short writes would wait for it.
pub(super) const LONG_TURN: Duration = Duration::from_millis(200);
/// How long a client is remembered after it has yielded. Its queued writes rank by that moment, and wait for at most
/// the default queue timeout.
pub(super) const CLIENT_RETENTION: Duration = DEFAULT_QUEUE_TIMEOUT;
/// How long the lock stays free if only clients wait that have just made a long write. Another client that writes
/// sequentially would otherwise get just one short turn for each of their long ones.
pub(super) const ANTICIPATION: Duration = Duration::from_millis(10);
/// How often a member that waits for the lock tells the leader of new claimants. Well below `LONG_TURN`, so that
/// the leader knows them before a long turn ends.
pub(super) const AMEND_INTERVAL: Duration = Duration::from_millis(50);
/// A shorter use of the lock is not worth a message to the leader.
pub(super) const CHARGED_MIN: Duration = Duration::from_millis(20);
/// How long to wait before the next attempt if the leader's queue was full, or no leader has granted the lock. It
/// prevents a busy loop, and adds little to a failover.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(20);
/// How often the deadlines of the queue and the lease are checked during a turn. One timer serves all waiting writes,
/// whose timeouts are seconds.
pub(super) const QUEUE_CHECK_INTERVAL: Duration = Duration::from_millis(100);
const _: () = {
    assert!(2 * YIELD_MAX.as_millis() < DEFAULT_QUEUE_TIMEOUT.as_millis());
    assert!(2 * AMEND_INTERVAL.as_millis() < LONG_TURN.as_millis());
    assert!(CHARGED_MIN.as_millis() < LONG_TURN.as_millis() && LONG_TURN.as_millis() < YIELD_MAX.as_millis());
};

// Catching up

/// How long a closure waits until this member has applied the writes that it has already acknowledged. That
/// normally takes a round trip, so a longer wait means that the member is stuck.
pub(super) const OWN_WRITES_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a closure waits for a slot, and for this member to catch up with the leader. After that, its caller is
/// better served by an error and another member.
pub(super) const START_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a member may hold the lock while it applies the log. After that it catches up without the lock.
pub(super) const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(500);
/// A follower may apply a write of up to this length under the lock. Otherwise its transactions would starve next to a
/// series of such writes, because it starts each when the leader has finished it.
pub(super) const CATCH_UP_MAX: Duration = Duration::from_secs(10);
const _: () = assert!(CATCH_UP_TIMEOUT.as_millis() < CATCH_UP_MAX.as_millis());
/// How much unused time for catching up a member can save, so that a hiccup causes no pause.
pub(super) const CATCH_UP_SAVED_MAX: Duration = Duration::from_millis(250);
/// The time that a healthy member needs to catch up. It does not count against its share.
pub(super) const CATCH_UP_FREE: Duration = Duration::from_millis(1);
/// How long a member may take to apply its own flush. It is long, because giving up fails an open transaction.
pub(super) const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

// Groups

/// No further transaction joins a group that has run for this long, so that other members get their turn.
pub(super) const GROUP_TIME_MAX: Duration = Duration::from_millis(50);
/// How long a group waits for the writer thread to release the state file. After that it gives the lock back.
pub(super) const FILE_TIMEOUT: Duration = Duration::from_millis(500);
/// How often the deadline and the cancellation of the running transaction are checked. Others wait for the lock
/// meanwhile, so it is half of `GROUP_TIME_MAX`.
pub(super) const JOB_CHECK_INTERVAL: Duration = Duration::from_millis(25);
/// How long an open transaction may delay the commit of its predecessors, which wait for its client meanwhile.
pub(super) const DELAY_MAX: Duration = Duration::from_millis(10);
/// How long a call on trial may block the runtime's thread. A slower one starts again on a thread of its own.
pub(super) const TRIAL_TIME_MAX: Duration = Duration::from_millis(2);
const _: () = {
    assert!(2 * JOB_CHECK_INTERVAL.as_millis() <= GROUP_TIME_MAX.as_millis());
    assert!(TRIAL_TIME_MAX.as_millis() < DELAY_MAX.as_millis() && DELAY_MAX.as_millis() < GROUP_TIME_MAX.as_millis());
};
