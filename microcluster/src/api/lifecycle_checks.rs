//! Holds or rejects a request while the daemon is starting, is not a member, or waits for an upgrade.

use std::time::Duration;

use super::context::RequestContext;
use super::route::{Phase, Route, WhileStopping};
use crate::cluster::schema;
use crate::db::AsInternal;
use crate::db::Level;
use crate::error::Error;
use crate::state::{Lifecycle, LifecycleError, State};

/// How long a request waits for a starting daemon, so that a restart rejects no request.
const START_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn wait_for_start(state: &State) {
    let started = state.until(|lifecycle| !matches!(lifecycle, Lifecycle::Starting));
    // After the timeout, the check of the phase rejects the request.
    tokio::time::timeout(START_TIMEOUT, started).await.ok();
}

/// Checks the lifecycle phase and the cluster version that the route needs.
pub(super) fn check_phase(route: &Route, context: &RequestContext) -> Result<(), Error> {
    let node = match route.phase {
        Phase::Always => None,
        Phase::Joining => Some(context.state.joined_node()),
        Phase::Member | Phase::CurrentOrFailedUpgrade | Phase::Current => Some(context.state.node()),
    };
    match node {
        Some(Err(LifecycleError::ShuttingDown)) if route.stop == WhileStopping::Allowed => {}
        Some(Ok(node)) if route.phase == Phase::Current => node.upgrades.check_serving()?,
        Some(Ok(node)) if route.phase == Phase::CurrentOrFailedUpgrade => match node.upgrades.check_serving() {
            Err(waits) if waits.error.is_none() || !node.system_db.internal().has_version(Level::FLOOR) => {
                return Err(waits.into());
            }
            _ => {}
        },
        Some(node) => drop(node?),
        None => {}
    }
    if let Some(version) = route.since
        && !context.state.node()?.system_db.internal().has_version(version)
    {
        if version == Level::FLOOR {
            // This error says what blocks the conversion.
            context.state.node()?.upgrades.check_serving()?;
        }
        return Err(Error::unavailable(schema::UPGRADING));
    }
    Ok(())
}
