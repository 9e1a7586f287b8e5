//! The causes of errors that many routes share. The OpenAPI document repeats them for each route, and the REST
//! reference states them once.

pub(super) const INVALID_BODY: &str = "The body is invalid; the message names the field.";
pub(super) const INVALID_NAME: &str = "The name in the path is invalid.";
pub(super) const INVALID_TARGET: &str = "The name in `target` is invalid.";
pub(super) const INVALID_TOKEN: &str = "The token is invalid, revoked or expired.";
pub(super) const NOT_ADMITTED: &str = "Over TLS: the client is neither a member nor a user whom the route admits.";
pub(super) const UNKNOWN_TARGET: &str = "No member has the name in `target`.";
pub(super) const SLOW_BODY: &str = "The body did not arrive in time.";
pub(super) const INTERNAL: &str = "Internal error; see the daemon's log for details.";
pub(super) const NOT_SERVING: &str =
    "The daemon is not a cluster member or is shutting down, or the cluster has no quorum.";
pub(super) const UNREACHABLE_TARGET: &str = "The member named in `target` is unreachable.";
pub(super) const TIMED_OUT: &str = "The request timed out or the daemon stopped; the outcome is unknown.";
pub(super) const CONNECTION_LOST: &str =
    "The connection to the member handling the request was lost; the outcome is unknown.";
