//! The memory that requests may use on a member, and each client's share of it.
//!
//! Whatever holds memory for a request also holds a [`Charge`] of that size. The budget only counts: it allocates
//! nothing, so a charge has to grow before its memory does.

mod available;

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::fair_share::ClientKey;
use crate::metrics::{Metrics, number};

/// The default budget is half of the available memory, and at most this.
const DEFAULT_BYTES_MAX: usize = 1 << 30;
/// This part of the budget is reserved for modest clients.
const RESERVED_PART: usize = 8;
/// A client is modest while it holds at most this part of the budget.
const MODEST_PART: usize = 128;

/// The memory budget of a member. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct MemoryBudget(Arc<Pool>);

#[derive(Debug)]
struct Pool {
    limit: usize,
    usage: Mutex<Usage>,
}

#[derive(Debug, Default)]
struct Usage {
    total: usize,
    /// How many charges did not fit.
    rejections: u64,
    by_client: HashMap<Option<ClientKey>, usize>,
}

/// Memory that counts against a budget until this value is dropped.
#[derive(Debug)]
pub(crate) struct Charge {
    budget: MemoryBudget,
    /// `None` for work outside of requests, which has no share but may use all of the budget.
    client: Option<ClientKey>,
    bytes: usize,
}

/// A charge that did not fit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OverBudget {
    /// The most that the client may hold while the member is otherwise idle.
    pub share: usize,
    pub limit: usize,
    /// Whether the charge would fit once other requests have finished.
    pub is_temporary: bool,
}

impl Default for MemoryBudget {
    fn default() -> Self {
        MemoryBudget::new((available::bytes() / 2).min(DEFAULT_BYTES_MAX))
    }
}

impl MemoryBudget {
    pub fn new(limit: usize) -> MemoryBudget {
        MemoryBudget(Arc::new(Pool { limit, usage: Mutex::default() }))
    }

    pub fn limit(&self) -> usize {
        self.0.limit
    }

    /// The sum of all charges.
    pub fn used(&self) -> usize {
        self.0.usage.lock().total
    }

    pub fn measure(&self, into: &Metrics) {
        let gauge = |name, help, bytes: usize| into.gauge(name, help).set(number(bytes as u64));
        gauge("microcluster_memory_budget_bytes", "Memory that requests may use", self.limit());
        gauge("microcluster_memory_budget_used_bytes", "Memory that requests are using", self.used());
        let rejections = self.0.usage.lock().rejections;
        into.counter("microcluster_memory_budget_rejections_total", "Allocations that the memory budget has rejected")
            .add(number(rejections));
    }

    /// An empty charge for `client`.
    pub fn charge(&self, client: Option<ClientKey>) -> Charge {
        Charge { budget: self.clone(), client, bytes: 0 }
    }

    /// The most that `client` may hold while the other clients hold `others`: half of what they leave.
    fn share(&self, client: Option<ClientKey>, others: usize) -> usize {
        let limit = self.0.limit;
        let (left, unreserved) = (limit.saturating_sub(others), (limit - limit / RESERVED_PART).saturating_sub(others));
        match client {
            Some(_) => (unreserved / 2).max(left.min(limit / MODEST_PART)),
            None => left,
        }
    }
}

impl Charge {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds `bytes`, unless the client would exceed its share.
    pub fn grow(&mut self, bytes: usize) -> Result<(), OverBudget> {
        let mut usage = self.budget.0.usage.lock();
        let held = usage.by_client.get(&self.client).copied().unwrap_or(0);
        if bytes > 0 && held.saturating_add(bytes) > self.budget.share(self.client, usage.total - held) {
            usage.rejections += 1;
            let (share, limit) = (self.budget.share(self.client, 0), self.budget.limit());
            return Err(OverBudget { share, limit, is_temporary: self.bytes.saturating_add(bytes) <= share });
        }
        usage.add(self.client, bytes);
        self.bytes += bytes;
        Ok(())
    }

    /// Adds `bytes` beyond any limit, for work that must not fail. Other requests then get less.
    pub fn force(&mut self, bytes: usize) {
        self.budget.0.usage.lock().add(self.client, bytes);
        self.bytes += bytes;
    }

    /// Returns all but `bytes` to the budget.
    pub fn shrink_to(&mut self, bytes: usize) {
        if bytes < self.bytes {
            self.budget.0.usage.lock().remove(self.client, self.bytes - bytes);
            self.bytes = bytes;
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

impl Usage {
    fn add(&mut self, client: Option<ClientKey>, bytes: usize) {
        if bytes > 0 {
            self.total += bytes;
            *self.by_client.entry(client).or_default() += bytes;
        }
    }

    fn remove(&mut self, client: Option<ClientKey>, bytes: usize) {
        self.total -= bytes;
        match self.by_client.get_mut(&client) {
            Some(held) if *held > bytes => *held -= bytes,
            _ => drop(self.by_client.remove(&client)),
        }
    }
}

impl fmt::Display for OverBudget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (share, limit) = (self.share >> 20, self.limit >> 20);
        if self.is_temporary {
            write!(
                f,
                "other requests hold this client's share of the member's memory budget of {limit} MiB; try again"
            )?;
        } else {
            write!(
                f,
                "the request needs more than {share} MiB, one client's share of the member's memory budget of {limit} \
                 MiB; split the request"
            )?;
        }
        f.write_str(", or raise --memory-budget")
    }
}

impl std::error::Error for OverBudget {}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    fn take_all(budget: &MemoryBudget, name: usize) -> Charge {
        let mut charge = budget.charge(Some(ClientKey::of(name)));
        while charge.grow(MIB).is_ok() {}
        charge
    }

    #[test]
    fn greedy_clients_leave_memory_for_a_modest_one() {
        let budget = MemoryBudget::new(256 * MIB);
        let greedy: Vec<_> = (0..16).map(|name| take_all(&budget, name)).collect();
        assert_eq!([greedy[0].bytes(), greedy[1].bytes(), greedy[15].bytes()], [112 * MIB, 56 * MIB, 2 * MIB]);
        budget.charge(Some(ClientKey::of("modest"))).grow(2 * MIB).unwrap();
        drop(greedy);
        assert_eq!(budget.used(), 0);
        assert!(budget.0.usage.lock().by_client.is_empty());
    }

    #[test]
    fn a_rejection_says_whether_a_retry_can_succeed() {
        let budget = MemoryBudget::new(256 * MIB);
        let _earlier = take_all(&budget, 0);
        let mut next = budget.charge(Some(ClientKey::of(0_usize)));
        assert!(next.grow(MIB).unwrap_err().is_temporary);
        let error = next.grow(113 * MIB).unwrap_err();
        assert!(!error.is_temporary && error.to_string().contains("more than 112 MiB"), "{error}");
    }

    #[test]
    fn a_forced_charge_exceeds_the_limit_and_displaces_requests() {
        let budget = MemoryBudget::new(MIB);
        let mut replay = budget.charge(None);
        replay.force(2 * MIB);
        assert_eq!(take_all(&budget, 0).bytes(), 0);
        replay.shrink_to(MIB / 2);
        assert_eq!(budget.used(), MIB / 2);
    }
}
