//! The headers with which clients and daemons agree that a request runs at most once.

use http::{HeaderMap, HeaderName, HeaderValue};

/// Identifies a request across its repetitions.
pub const KEY: HeaderName = HeaderName::from_static("idempotency-key");
/// With this header, a mutating request fails instead of running on a route that does not record its key, even on 0.1.18
/// and where the handler could read the key itself.
pub const REQUIRE_KEY: HeaderName = HeaderName::from_static("microcluster-require-key");
/// The ID of the request's record. Only a final response has this header.
pub const OPERATION: HeaderName = HeaderName::from_static("microcluster-operation");
/// Marks the outcome of an earlier request with the same key.
pub const REPLAYED: HeaderName = HeaderName::from_static("idempotent-replayed");
/// The request's [`Outcome`](crate::Outcome). Only a final response, which a repetition would not change, has it.
pub const OUTCOME: HeaderName = HeaderName::from_static("microcluster-outcome");
/// Names the member that has run the request, in a response that is its outcome.
pub const EXECUTED_BY: HeaderName = HeaderName::from_static("microcluster-executed-by");
/// The headers that describe a request's record, and not the handler's response.
pub const RECORD_HEADERS: [HeaderName; 4] = [OPERATION, REPLAYED, OUTCOME, EXECUTED_BY];
/// In a member's call: the locks that the calling request holds, and that the call shares.
pub const LOCK_GROUP: HeaderName = HeaderName::from_static("microcluster-lock-group");

/// Names the recovery that a member's database stems from.
pub const RECOVERY: HeaderName = HeaderName::from_static("microcluster-recovery");
/// A value for the [`RECOVERY`] header that makes daemons before 0.1.16 reject the request as invalid. They ignore
/// [`REQUIRE_KEY`], and would otherwise run it without its key. Later daemons skip this value. Unlike a query for the
/// version, this also works behind a load balancer.
pub const NOT_FOR_OLD_DAEMONS: &str = "requires-key";
/// Their response, with the status 400.
pub(crate) const REJECTION_BY_OLD_DAEMON: &str = "the header microcluster-recovery is invalid";

/// Makes every daemon reject the request, unless it honours the key.
pub fn require_key(headers: &mut HeaderMap) {
    headers.insert(REQUIRE_KEY, HeaderValue::from_static("1"));
    let recovery = recovery(headers).cloned();
    headers.insert(RECOVERY, HeaderValue::from_static(NOT_FOR_OLD_DAEMONS));
    if let Some(recovery) = recovery {
        headers.append(RECOVERY, recovery);
    }
}

/// The [`RECOVERY`] header that a member has sent.
#[must_use]
pub fn recovery(headers: &HeaderMap) -> Option<&HeaderValue> {
    headers.get_all(RECOVERY).iter().find(|value| *value != NOT_FOR_OLD_DAEMONS)
}

/// A new key of 128 random bits. `None` if the system provides no random numbers.
#[must_use]
pub fn random_key() -> Option<String> {
    let random = ring::rand::generate(&ring::rand::SystemRandom::new()).ok()?;
    Some(format!("{:032x}", u128::from_be_bytes(random.expose())))
}
