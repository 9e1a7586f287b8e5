//! Notices when the test process gets no CPU time.
//!
//! A leader considers a member down after half a second without a response. It then skips the member's hooks, or
//! rejects a removal. So the exact calls and results are guaranteed only while the process does not stall.

use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// A process that gets no CPU for this long looks like a paused member.
const STALL: Duration = Duration::from_millis(200);
const ATTEMPTS_MAX: usize = 3;

/// Runs a scenario that needs responsive members. Repeats it only if it has failed and the process has stalled.
pub async fn repeat_after_stall<F: Future<Output = ()>>(scenario: impl Fn() -> F) {
    for _ in 1..ATTEMPTS_MAX {
        let (has_stalled, mut stall_watch) = (Arc::new(AtomicBool::new(false)), JoinSet::new());
        stall_watch.spawn(watch_for_stalls(has_stalled.clone()));
        let Err(panic) = AssertUnwindSafe(Box::pin(scenario())).catch_unwind().await else { return };
        // After a stall, the scenario may run before the watch does.
        sleep(STALL).await;
        if !has_stalled.load(Ordering::Relaxed) {
            resume_unwind(panic);
        }
        println!("the process has stalled, so the scenario runs again");
    }
    Box::pin(scenario()).await;
}

/// Sets the flag after each stall. Never returns.
pub async fn watch_for_stalls(has_stalled: Arc<AtomicBool>) {
    loop {
        let begun = Instant::now();
        sleep(STALL / 4).await;
        has_stalled.fetch_or(begun.elapsed() > STALL, Ordering::Relaxed);
    }
}
