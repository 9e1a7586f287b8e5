//! The memory that requests may use on a member, and each client's share of it.
//!
//! Whatever holds memory for a request also holds a [`Charge`] of that size. The budget only counts: it allocates
//! nothing, so a charge has to grow before its memory does.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::{fmt, fs};

use parking_lot::Mutex;
use rustix::process::{Resource, getrlimit};
use tokio::sync::Notify;

use super::client_key::ClientKey;

/// The default budget is half of the available memory, and at most this.
const DEFAULT_BYTES_MAX: usize = 1 << 30;
/// This part of the budget is reserved for modest clients.
const RESERVED_PART: usize = 8;
/// A client is modest while it holds at most this part of the budget.
const MODEST_PART: usize = 128;
/// Charges that shrink by at least this much count towards [`MemoryBudget::much_released`].
const LARGE_BYTES: usize = 256 << 10;
/// This part of the budget is much.
const MUCH_PART: usize = 8;

/// The memory budget of a member. Clones share it.
#[derive(Clone, Debug)]
pub struct MemoryBudget(Arc<Pool>);

#[derive(Debug)]
struct Pool {
    limit: usize,
    usage: Mutex<Usage>,
    much_released: Notify,
}

#[derive(Debug, Default)]
struct Usage {
    total: usize,
    /// How many charges did not fit.
    rejections: u64,
    /// What large charges have released since the last notification.
    released: usize,
    by_client: BTreeMap<Option<ClientKey>, Holding>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Holding {
    bytes: usize,
    /// How many of the charges are those of a whole request.
    requests: usize,
}

/// Memory that counts against a budget until this value is dropped.
#[derive(Debug)]
pub struct Charge {
    budget: MemoryBudget,
    /// `None` for work outside of requests, which has no share but may use all of the budget.
    client: Option<ClientKey>,
    bytes: usize,
    is_request: bool,
}

/// A charge that did not fit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OverBudget {
    /// The most that the client may hold while the member is otherwise idle.
    pub share: usize,
    pub limit: usize,
    /// Whether the charge would fit once other requests have finished.
    pub is_temporary: bool,
}

impl Default for MemoryBudget {
    fn default() -> Self {
        MemoryBudget::new((available_bytes() / 2).min(DEFAULT_BYTES_MAX))
    }
}

impl MemoryBudget {
    pub fn new(limit: usize) -> MemoryBudget {
        MemoryBudget(Arc::new(Pool { limit, usage: Mutex::default(), much_released: Notify::new() }))
    }

    pub fn limit(&self) -> usize {
        self.0.limit
    }

    /// The sum of all charges.
    pub fn used(&self) -> usize {
        self.0.usage.lock().total
    }

    /// Completes when large charges have released a good part of the budget since the last call.
    pub async fn much_released(&self) {
        self.0.much_released.notified().await;
    }

    /// How many charges did not fit.
    pub fn rejections(&self) -> u64 {
        self.0.usage.lock().rejections
    }

    /// An empty charge for `client`.
    pub fn charge(&self, client: Option<ClientKey>) -> Charge {
        Charge { budget: self.clone(), client, bytes: 0, is_request: false }
    }

    /// Whether `client` could hold another `bytes`. Unlike a charge that fails, this counts no rejection.
    pub(crate) fn fits(&self, client: Option<ClientKey>, bytes: usize) -> bool {
        let usage = self.0.usage.lock();
        let held = usage.by_client.get(&client).map_or(0, |holding| holding.bytes);
        held.saturating_add(bytes) <= self.share(client, usage.total - held)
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
    /// Makes this empty charge the one of a whole request, as opposed to one of its database calls.
    #[must_use]
    pub fn for_request(mut self) -> Charge {
        self.is_request = true;
        self
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds `bytes`, unless the client would exceed its share.
    pub fn grow(&mut self, bytes: usize) -> Result<(), OverBudget> {
        let mut usage = self.budget.0.usage.lock();
        let Holding { bytes: held, requests } = usage.by_client.get(&self.client).copied().unwrap_or_default();
        if bytes > 0 && held.saturating_add(bytes) > self.budget.share(self.client, usage.total - held) {
            usage.rejections += 1;
            let (share, limit) = (self.budget.share(self.client, 0), self.budget.limit());
            // A request and its database calls have separate charges. All belong to it if the client has no other one.
            let request_bytes = if requests + self.uncounted_requests() == 1 { held } else { self.bytes };
            return Err(OverBudget { share, limit, is_temporary: request_bytes.saturating_add(bytes) <= share });
        }
        usage.add(self.client, Holding { bytes, requests: self.uncounted_requests() });
        self.bytes += bytes;
        Ok(())
    }

    /// Adds `bytes` even if the client exceeds its share, but leaves the part that is reserved for modest clients.
    pub fn grow_beyond_share(&mut self, bytes: usize) -> Result<(), OverBudget> {
        let limit = self.budget.limit();
        if self.budget.used().saturating_add(bytes) > limit - limit / RESERVED_PART {
            return self.grow(bytes);
        }
        self.force(bytes);
        Ok(())
    }

    /// Adds `bytes` beyond any limit, for work that must not fail. Other requests then get less.
    pub fn force(&mut self, bytes: usize) {
        self.budget.0.usage.lock().add(self.client, Holding { bytes, requests: self.uncounted_requests() });
        self.bytes += bytes;
    }

    /// Returns all but `bytes` to the budget.
    pub fn shrink_to(&mut self, bytes: usize) {
        if bytes < self.bytes {
            let (pool, released) = (&self.budget.0, self.bytes - bytes);
            self.bytes = bytes;
            let mut usage = pool.usage.lock();
            usage.remove(self.client, Holding { bytes: released, requests: self.uncounted_requests() });
            if released >= LARGE_BYTES {
                usage.released += released;
                if usage.released >= pool.limit / MUCH_PART {
                    usage.released = 0;
                    pool.much_released.notify_one();
                }
            }
        }
    }

    /// 1 for the empty charge of a request, which is not counted as one.
    fn uncounted_requests(&self) -> usize {
        usize::from(self.is_request && self.bytes == 0)
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

impl Usage {
    fn add(&mut self, client: Option<ClientKey>, added: Holding) {
        if added.bytes > 0 {
            self.total += added.bytes;
            let held = self.by_client.entry(client).or_default();
            *held = Holding { bytes: held.bytes + added.bytes, requests: held.requests + added.requests };
        }
    }

    fn remove(&mut self, client: Option<ClientKey>, removed: Holding) {
        self.total -= removed.bytes;
        match self.by_client.get_mut(&client) {
            Some(held) if held.bytes > removed.bytes => {
                *held = Holding { bytes: held.bytes - removed.bytes, requests: held.requests - removed.requests };
            }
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

/// The lowest of the machine's memory, the limits of the process's cgroups, and its resource limits.
fn available_bytes() -> usize {
    let machine = rustix::system::sysinfo();
    let physical = (machine.totalram as u64).saturating_mul(machine.mem_unit.into());
    let rlimits = [Resource::As, Resource::Data].into_iter().filter_map(|resource| getrlimit(resource).current);
    // Without the file, the process is in no cgroup that it can see.
    let cgroups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let lowest = rlimits.chain(cgroup_limit(&cgroups, Path::new("/sys/fs/cgroup"))).fold(physical, u64::min);
    usize::try_from(lowest).unwrap_or(usize::MAX)
}

/// The lowest memory limit of the `cgroups` and their ancestors, in version 1 or 2. A container may see only its own
/// cgroup, mounted at the `root`, and then has no files at the full path.
fn cgroup_limit(cgroups: &str, root: &Path) -> Option<u64> {
    let limit_of = |line: &str| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let (mount, file) = match controllers {
            "" => (root.to_owned(), "memory.max"),
            _ if controllers.split(',').any(|name| name == "memory") => (root.join("memory"), "memory.limit_in_bytes"),
            _ => return None,
        };
        // A cgroup without a limit has no file, or the word `max`.
        let limit = |cgroup: &Path| fs::read_to_string(mount.join(cgroup).join(file)).ok()?.trim().parse::<u64>().ok();
        Path::new(path.trim_start_matches('/')).ancestors().filter_map(limit).min()
    };
    cgroups.lines().filter_map(limit_of).min()
}

#[cfg(test)]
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

    #[test]
    fn the_lowest_limit_of_a_cgroup_and_its_ancestors_applies() {
        let root = tempfile::tempdir().unwrap();
        for (file, limit) in [
            ("memory.max", "900\n"),
            ("slice/memory.max", "500\n"),
            ("slice/service/memory.max", "max\n"),
            ("memory/pod/memory.limit_in_bytes", "300\n"),
        ] {
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, limit).unwrap();
        }
        let limit = |cgroups| cgroup_limit(cgroups, root.path());
        assert_eq!(limit("0::/slice/service\n"), Some(500));
        assert_eq!(limit("0::/hidden/from/the/container\n"), Some(900));
        assert_eq!(limit("5:cpu,cpuacct:/slice\n4:memory:/pod\n"), Some(300));
        assert_eq!(limit("4:memory:/\n"), None);
    }
}
