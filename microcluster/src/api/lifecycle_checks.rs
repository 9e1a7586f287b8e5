//! Holds or rejects a request while the daemon is starting, is not a member, or waits for an upgrade.

use std::time::Duration;

use super::route::{Route, WhileStopping};
use crate::membership::upgrade::WaitsForUpgrade;
use crate::state::{Lifecycle, LifecycleError, Need, State};

/// How long a request waits for a starting daemon, so that a restart rejects no request.
const START_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a request waits for the migrations that the leader is applying. A follower sees them a moment after the
/// leader, and must not reject the first request after a restore has returned.
const MIGRATIONS_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn wait_for_start(state: &State) {
    // After the timeout, the route's need rejects the request.
    tokio::time::timeout(START_TIMEOUT, state.leaves(Lifecycle::Starting)).await.ok();
}

/// Checks what the route needs of the daemon.
pub(super) async fn check_need(route: &Route, state: &State) -> Result<(), LifecycleError> {
    match (state.check(route.need), route.need) {
        (Err(LifecycleError::ShuttingDown), _) if route.stop == WhileStopping::Allowed => Ok(()),
        (Err(LifecycleError::Upgrade(waits)), Need::Member(replica))
            if waits == WaitsForUpgrade::default() && state.check(Need::Started).is_ok() =>
        {
            let node = state.node()?;
            // Boxed, because few requests need it, and it would make the future of every request larger.
            Box::pin(tokio::time::timeout(MIGRATIONS_TIMEOUT, node.upgrades.wait_for(replica))).await.ok();
            state.check(route.need)
        }
        (checked, _) => checked,
    }
}
