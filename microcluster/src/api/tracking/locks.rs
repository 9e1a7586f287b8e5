//! The locks that a peer call shares with the request that makes it.
//!
//! The first value of the header `Microcluster-Lock-Group` is a group, and each further one is `NAME=GROUP` for a lock
//! that the caller holds. 0.1.16 reads and sends only the first, and joins that group for any lock.

use http::{HeaderMap, HeaderValue};
use microcluster_client::internal::key_headers::LOCK_GROUP;
use microcluster_client::path_segment;

use crate::api::caller::Caller;
use crate::api::context::RequestContext;
use crate::api::rare_headers;
use crate::cluster::request_records::LockClaim;

#[derive(Debug, Default)]
pub(in crate::api) struct HeldLocks {
    /// The group of the newest lock. A caller that sends no lock names runs 0.1.16, and may hold any lock in this
    /// group.
    group: Option<i64>,
    /// Percent-encoded.
    named: Vec<(String, i64)>,
}

impl HeldLocks {
    /// The locks of the request's caller. Removes the header unless a member has sent it, so that a forwarded request
    /// cannot pass for that member's own call.
    pub fn of_caller(context: &RequestContext, headers: &mut HeaderMap) -> HeldLocks {
        if !rare_headers::contains(headers, &LOCK_GROUP) {
            return HeldLocks::default();
        }
        if !matches!(context.connected(), Caller::Member(_)) {
            headers.remove(LOCK_GROUP);
        }
        HeldLocks::parse(headers.get_all(LOCK_GROUP).iter())
    }

    fn parse<'a>(values: impl Iterator<Item = &'a HeaderValue>) -> HeldLocks {
        let mut texts = values.filter_map(|value| value.to_str().ok());
        let group = texts.next().and_then(|group| group.parse().ok());
        let named = texts.filter_map(|text| text.split_once('='));
        let named = named.filter_map(|(name, group)| Some((name.to_owned(), group.parse().ok()?)));
        HeldLocks { group, named: named.collect() }
    }

    pub fn has_names(&self) -> bool {
        !self.named.is_empty()
    }

    /// Adds a lock. The request shares it if its caller already holds it. Unless `all_read_names`, nested locks get the
    /// same group, because a member with 0.1.16 reads only one group and must share all of them.
    pub(super) fn claim(&mut self, lock: &str, all_read_names: bool) -> LockClaim {
        let (name, encoded) = (lock.to_owned(), path_segment(lock));
        let shared = match self.has_names() {
            true => self.named.iter().find(|(held, _)| *held == encoded).map(|(_, group)| *group),
            false => self.group,
        };
        if let Some(group) = shared {
            return LockClaim { name, group, is_shared: true };
        }
        let group = self.group.filter(|_| !all_read_names).unwrap_or_else(rand::random);
        self.group = Some(group);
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
        let named = self.named.iter().filter_map(|(name, group)| format!("{name}={group}").try_into().ok());
        self.group.map(HeaderValue::from).into_iter().chain(named).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn called_by(caller: &HeldLocks) -> HeldLocks {
        HeldLocks::parse(caller.header_values().iter())
    }

    #[test]
    fn members_with_the_previous_release_share_as_before() {
        let mut outer = HeldLocks::default();
        let group = outer.claim("a=1, é", false).group;
        let mut inner = called_by(&outer);
        assert!(!inner.claim("b", false).is_shared);
        assert!(called_by(&inner).claim("a=1, é", false).is_shared);
        // An old member reads only the first value, and sends only that.
        let of_old_member = &inner.header_values()[..1];
        assert_eq!(of_old_member, [HeaderValue::from(group)]);
        let mut nested = HeldLocks::parse(of_old_member.iter());
        for claim in [nested.claim("any", false), called_by(&nested).claim("other", false)] {
            assert_eq!((claim.group, claim.is_shared), (group, true));
        }
    }
}
