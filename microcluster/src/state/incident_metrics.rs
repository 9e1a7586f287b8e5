//! Records the incidents that can start and end between two scrapes, so that an alert still fires for them.

use std::convert::Infallible;
use std::time::Duration;

use tokio::sync::watch::error::RecvError;
use tokio::time::Instant;

use crate::db::{AsInternal, Database};
use crate::state::State;
use crate::support::metrics::Counter;
use crate::tasks::blocking;

/// A failover takes less time than this, on a LAN.
const OUTAGE_MIN: Duration = Duration::from_secs(5);
const MARK_TIMEOUT: Duration = Duration::from_secs(1);

/// Exports whether the previous process crashed, and marks this one as running.
pub(crate) async fn record_start(state: &State) {
    let has_crashed = mark_running(state, true).await;
    let help = "1 if the previous daemon in this state directory crashed, was killed or exited with a fatal error";
    state.metrics().gauge("microcluster_started_after_crash", help).set(f64::from(has_crashed));
}

/// Marks the daemon as stopping. A later exit then counts as no crash, even if a service manager kills the process, and
/// a new daemon waits for this one to exit.
pub(crate) async fn record_stop(state: &State) {
    // A hung disk must not prevent the stop.
    tokio::time::timeout(MARK_TIMEOUT, mark_running(state, false)).await.ok();
}

/// Returns the previous mark. The daemon works without it, so a failure is only logged.
async fn mark_running(state: &State, is_running: bool) -> bool {
    let dir = state.dir().clone();
    let marked = blocking("crash marker", move || dir.mark_running(is_running)).await;
    marked.map_err(std::io::Error::other).flatten().unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot record in daemon.lock whether the daemon is running");
        false
    })
}

/// Counts each incident when it is over. Gauges show the incidents that are still in progress.
pub(crate) async fn count_incidents(state: State) {
    let help = "Past periods in which this member had a full disk, could not apply a write, or had no quorum for 5 s";
    let counters = ["disk_full", "apply_blocked", "no_quorum"]
        .map(|kind| state.metrics().counter("microcluster_incidents_total", help).with("kind", kind));
    counters.iter().for_each(|counter| counter.add(0.0));
    while let Some(node) = state.next_node(0).await {
        tokio::select! {
            () = state.node_closed(node.system_db.internal().serial()) => {}
            Ok(never) = watch_database(&node.system_db, &counters) => match never {},
        }
    }
}

/// Fails when the database closes.
async fn watch_database(db: &Database, counters: &[Counter; 3]) -> Result<Infallible, RecvError> {
    let (mut space, mut shortage, mut status) = (db.internal().space(), db.internal().shortage(), db.status_watch());
    let (mut starts, mut had_quorum) = ([None::<Instant>; 3], false);
    loop {
        // The wait for the first quorum is a part of the start.
        let has_quorum = status.borrow_and_update().has_quorum;
        had_quorum |= has_quorum;
        let is_full = !space.borrow_and_update().accepts_writes();
        let conditions = [
            (is_full, Duration::ZERO),
            (shortage.borrow_and_update().is_some(), Duration::ZERO),
            (had_quorum && !has_quorum, db.internal().extend_timeout(OUTAGE_MIN)),
        ];
        for (((holds, duration_min), start), counter) in conditions.into_iter().zip(&mut starts).zip(counters) {
            if holds {
                start.get_or_insert_with(Instant::now);
            } else if start.take().is_some_and(|start| start.elapsed() >= duration_min) {
                counter.inc();
            }
        }
        tokio::select! {
            changed = space.changed() => changed?,
            changed = shortage.changed() => changed?,
            changed = status.changed() => changed?,
        }
    }
}
