//! The checks that keep a member unready until it has loaded its caches.
//!
//! A failed reload fails no check: one bad row would take all members out of the load balancer at the same time.

use super::CheckOutcome;
use crate::state::State;

/// Returns the check of each cache, and a failure for the check `member`.
///
/// A cache may need a migration that waits for the upgrade of the other members. A rolling update continues to them
/// only if this member passes all checks except `member` and `started`. So during an upgrade, `member` fails in place
/// of the cache's own check.
pub(super) fn cache_checks(state: &State) -> (Vec<CheckOutcome>, Option<String>) {
    let awaits_upgrade =
        state.node().is_ok_and(|node| node.upgrades.check_serving().is_err() || node.upgrades.coming().is_some());
    let (mut checks, mut member_failure) = (Vec::new(), None);
    for (name, is_loaded) in state.cache_loads() {
        let mut failure = (!is_loaded).then(|| format!("the cache {name:?} has not been loaded yet"));
        if awaits_upgrade {
            member_failure = member_failure.or(failure.take());
        }
        checks.push(CheckOutcome { name: format!("cache.{name}"), failure });
    }
    (checks, member_failure)
}
