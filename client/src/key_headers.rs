//! The headers with which clients and daemons agree that a request runs at most once.

use http::{HeaderMap, HeaderName, HeaderValue};

/// Identifies a request across its repetitions.
pub const KEY: HeaderName = HeaderName::from_static("idempotency-key");
/// With this header, a mutating request fails instead of running on a route that does not record its key, even where
/// the handler could read the key itself.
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

/// Makes every daemon reject the request, unless it honours the key.
pub fn require_key(headers: &mut HeaderMap) {
    headers.insert(REQUIRE_KEY, HeaderValue::from_static("1"));
}

/// A new key of 128 random bits. `None` if the system provides no random numbers.
#[must_use]
pub fn random_key() -> Option<String> {
    let random = ring::rand::generate(&ring::rand::SystemRandom::new()).ok()?;
    Some(format!("{:032x}", u128::from_be_bytes(random.expose())))
}
