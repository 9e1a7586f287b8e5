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
// Only for 0.1.18: the first value is a group without a name, because that release reads names from the second on.
pub const LOCK_GROUP: HeaderName = HeaderName::from_static("microcluster-lock-group");

/// Names the recovery that a member's database stems from.
pub const RECOVERY: HeaderName = HeaderName::from_static("microcluster-recovery");
/// Only for 0.1.18: its clients and members add this value to [`RECOVERY`] whenever they send [`REQUIRE_KEY`].
const NO_RECOVERY: &str = "requires-key";

/// Makes every daemon reject the request, unless it honours the key.
pub fn require_key(headers: &mut HeaderMap) {
    headers.insert(REQUIRE_KEY, HeaderValue::from_static("1"));
}

/// The [`RECOVERY`] header that a member has sent.
#[must_use]
pub fn recovery(headers: &HeaderMap) -> Option<&HeaderValue> {
    headers.get_all(RECOVERY).iter().find(|value| *value != NO_RECOVERY)
}

/// A new key of 128 random bits. `None` if the system provides no random numbers.
#[must_use]
pub fn random_key() -> Option<String> {
    let random = ring::rand::generate(&ring::rand::SystemRandom::new()).ok()?;
    Some(format!("{:032x}", u128::from_be_bytes(random.expose())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_marker_of_0_1_18_is_no_recovery() {
        let mut headers = HeaderMap::from_iter([(RECOVERY, HeaderValue::from_static("requires-key"))]);
        assert_eq!(recovery(&headers), None);
        headers.append(RECOVERY, 7.into());
        assert_eq!(recovery(&headers), Some(&7.into()));
    }
}
