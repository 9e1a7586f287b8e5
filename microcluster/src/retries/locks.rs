//! The locks that a peer call shares with the request that makes it.
//!
//! Each value of the header `Microcluster-Lock-Group` is `NAME=GROUP` for a lock that the caller holds.
//!
//! The call's claim succeeds on a lock that is already held only if that list has the lock's name and the holder's
//! group.

use http::{HeaderMap, HeaderValue};
use microcluster_client::internal::key_headers::LOCK_GROUP;
use microcluster_client::path_segment;

use crate::api::caller::Caller;
use crate::api::context::RequestContext;
use crate::membership::tables::request_records::LockClaim;

#[derive(Debug, Default)]
pub(crate) struct HeldLocks {
    /// Percent-encoded.
    named: Vec<(String, i64)>,
}

impl HeldLocks {
    /// The locks of the request's caller. Removes the header unless a member has sent it, so that a forwarded request
    /// cannot pass for that member's own call.
    pub fn of_caller(context: &RequestContext, headers: &mut HeaderMap) -> HeldLocks {
        if !headers.contains_key(LOCK_GROUP) {
            return HeldLocks::default();
        }
        if !matches!(context.connected(), Caller::Member(_)) {
            headers.remove(LOCK_GROUP);
        }
        HeldLocks::parse(headers.get_all(LOCK_GROUP).iter())
    }

    fn parse<'a>(values: impl Iterator<Item = &'a HeaderValue>) -> HeldLocks {
        let named = values.filter_map(|value| value.to_str().ok()?.split_once('='));
        let named = named.filter_map(|(name, group)| Some((name.to_owned(), group.parse().ok()?)));
        HeldLocks { named: named.collect() }
    }

    pub fn has_names(&self) -> bool {
        !self.named.is_empty()
    }

    /// Adds a lock. The request shares it if its caller already holds it.
    pub(super) fn claim(&mut self, lock: &str) -> LockClaim {
        let (name, encoded) = (lock.to_owned(), path_segment(lock));
        let shared = self.named.iter().find(|(held, _)| *held == encoded).map(|(_, group)| *group);
        if let Some(group) = shared {
            return LockClaim { name, group, is_shared: true };
        }
        let group: i64 = rand::random();
        self.named.push((encoded, group));
        LockClaim { name, group, is_shared: false }
    }

    /// Lets the request's peer calls share these locks.
    pub fn pass_on(&self, context: &RequestContext) {
        if let Some(calls) = &context.calls {
            calls.locks.get_or_init(|| self.header_values());
        }
    }

    fn header_values(&self) -> Vec<HeaderValue> {
        self.named.iter().filter_map(|(name, group)| format!("{name}={group}").try_into().ok()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn called_by(caller: &HeldLocks) -> HeldLocks {
        HeldLocks::parse(caller.header_values().iter())
    }

    #[test]
    fn a_peer_call_shares_only_the_locks_that_it_names() {
        let mut outer = HeldLocks::default();
        let group = outer.claim("a=1, é").group;
        let mut inner = called_by(&outer);
        assert!(!inner.claim("b").is_shared);
        let nested = called_by(&inner).claim("a=1, é");
        assert_eq!((nested.group, nested.is_shared), (group, true));
        assert!(!called_by(&outer).claim("b").is_shared);
    }
}
