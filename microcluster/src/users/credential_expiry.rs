//! When invitations, certificates, tokens and browser sessions expire.

use std::time::Duration;

use microcluster_client::Timestamp;

use crate::error::Error;

/// How long an invitation can be accepted.
pub(super) const INVITATION_LIFETIME: Duration = Duration::from_hours(24);
/// How long a user has access, unless the request says otherwise.
pub(super) const CERTIFICATE_LIFETIME: Duration = Duration::from_hours(365 * 24);
pub(super) const TOKEN_LIFETIME: Duration = Duration::from_hours(30 * 24);
/// The longest lifetime that a request can ask for: ten years.
const LIFETIME_MAX: Duration = Duration::from_hours(3652 * 24);
/// How long a browser has access with one cookie.
pub(crate) const SESSION_LIFETIME: Duration = Duration::from_hours(1);

/// The time `duration` after `now`, in whole seconds.
pub(super) fn until(now: Timestamp, duration: Duration) -> Result<Timestamp, Error> {
    if duration > LIFETIME_MAX {
        return Err(too_long());
    }
    let end = now.checked_add(duration).ok_or_else(too_long)?;
    Timestamp::from_unix_seconds(end.unix_seconds()).ok_or_else(too_long)
}

fn too_long() -> Error {
    Error::bad_request("access cannot last longer than ten years; give a shorter time")
}
