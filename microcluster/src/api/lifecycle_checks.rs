//! Holds or rejects a request while the daemon is starting, is not a member, or waits for an upgrade.

use std::time::Duration;

use super::context::RequestContext;
use super::route::{Phase, Route, WhileStopping};
use crate::error::Error;
use crate::state::{Lifecycle, LifecycleError, State};

/// How long a request waits for a starting daemon, so that a restart rejects no request.
const START_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a request waits for the migrations that the leader is applying. A follower sees them a moment after the
/// leader, and must not reject the first request after a restore has returned.
const MIGRATIONS_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn wait_for_start(state: &State) {
    let started = state.until(|now| now != Lifecycle::Starting);
    // After the timeout, the check of the phase rejects the request.
    tokio::time::timeout(START_TIMEOUT, started).await.ok();
}

pub(super) async fn wait_for_migrations(state: &State) {
    if let Ok(node) = state.node()
        && state.is_started()
    {
        // After the timeout, the check of the phase rejects the request.
        tokio::time::timeout(MIGRATIONS_TIMEOUT, node.upgrades.wait_while_migrating()).await.ok();
    }
}

/// Checks the lifecycle phase that the route needs.
pub(super) fn check_phase(route: &Route, context: &RequestContext) -> Result<(), Error> {
    let node = match route.phase {
        Phase::Always => return Ok(()),
        Phase::Joining => context.state.joined_node(),
        Phase::Converting | Phase::Member | Phase::CurrentOrFailedUpgrade | Phase::Current => context.state.node(),
    };
    let node = match node {
        Err(LifecycleError::ShuttingDown) if route.stop == WhileStopping::Allowed => return Ok(()),
        node => node?,
    };
    match route.phase {
        Phase::Always | Phase::Joining | Phase::Converting => {}
        Phase::Member => node.upgrades.check_converted()?,
        Phase::CurrentOrFailedUpgrade => match node.upgrades.check_serving() {
            Err(waits) if waits.error.is_none() => return Err(waits.into()),
            _ => node.upgrades.check_converted()?,
        },
        Phase::Current => node.upgrades.check_serving()?,
    }
    Ok(())
}
