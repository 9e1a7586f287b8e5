//! Waits for a stopping daemon to release the state directory. The shutdown route responds before the stop, but the Go
//! daemon's clients start the next daemon as soon as they have the response.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::StartError;
use crate::config::Settings;
use crate::state_dir::{OpenError, StateDir, is_marked_running};
use crate::tasks::blocking;

const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// How long a daemon may take to notice a signal, and to clear its mark.
const SIGNAL_GRACE: Duration = Duration::from_millis(250);
/// A stop waits for transactions, `on_stop`, requests and `post_stop`, one after the other.
const DRAINS: u32 = 4;
/// For the other steps of a stop, such as the leadership transfer.
const STOP_MARGIN: Duration = Duration::from_secs(30);

/// Locks the state directory. Fails quickly if a daemon keeps running there.
pub(super) async fn lock_state_dir(settings: &Settings) -> Result<StateDir, StartError> {
    let drains = settings.drain_timeout.saturating_mul(DRAINS);
    let limit = settings.shutdown_delay.saturating_add(drains).saturating_add(STOP_MARGIN);
    let (begun, mut is_announced) = (Instant::now(), false);
    loop {
        let path = settings.state_dir.clone();
        let (opened, is_running) =
            blocking("state directory", move || (StateDir::open(&path), is_marked_running(&path))).await?;
        let waited = begun.elapsed();
        match opened {
            Err(OpenError::Held { .. }) if waited < SIGNAL_GRACE => {}
            Err(OpenError::Held { path }) if !is_running && waited < limit => {
                if !std::mem::replace(&mut is_announced, true) {
                    tracing::warn!(?limit, "waiting for the previous daemon to release {}", path.display());
                }
            }
            opened => return Ok(opened?),
        }
        sleep(RETRY_INTERVAL).await;
    }
}
