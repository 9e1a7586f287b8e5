//! The memory of one request: one charge for all that the request holds outside of the database.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock, Weak};

use bytes::Bytes;
use parking_lot::Mutex;

use super::{Charge, JsonScan, OverBudget, result_lost};
use crate::error::Error;

/// The charge is a multiple of this, so that a small request locks the budget only when it starts and finishes.
const STEP_BYTES: usize = 8 << 10;
/// The size of a request's own state, such as its future.
const STATE_BYTES: usize = 4 << 10;

tokio::task_local! {
    static CURRENT: Option<RequestMemory>;
}

/// The large chunks that responses are sending. A change that is sent to a thousand subscribers is in memory only once,
/// and so it counts only once.
static HELD: LazyLock<Mutex<HashMap<HeldKey, Weak<ReservedChunk>>>> = LazyLock::new(Mutex::default);

/// The memory of a request. Clones share it, and the last one returns it to the budget.
#[derive(Clone, Debug)]
pub(crate) struct RequestMemory(Arc<Mutex<Account>>);

#[derive(Debug)]
struct Account {
    charge: Charge,
    /// The sum of the request's state, its peaks and its reservations.
    used: usize,
    /// By [`Peak`].
    peaks: [usize; 2],
    body_rejection: Option<OverBudget>,
}

/// Memory of which only the peak is known. It counts until the handler returns, or a stream has made its next chunk.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Peak {
    Body,
    Work,
}

/// How far a request may grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bound {
    /// Up to its client's share.
    Share,
    /// Beyond the share, up to the part of the budget that is reserved for modest clients.
    Budget,
    None,
}

/// Memory that counts against the [memory budget](crate::Builder::memory_budget) and the share of the current request's
/// client, until this value is dropped.
///
/// The daemon counts request bodies, database calls and responses by itself. Use this type for other large data whose
/// size a client decides, before you allocate it:
///
/// ```
/// use microcluster::{MemoryReservation, Path, Result};
///
/// async fn image_render(Path(pixels): Path<u32>) -> Result<Vec<u8>> {
///     let mut memory = MemoryReservation::new();
///     memory.grow(pixels as usize)?;
///     Ok(vec![0; pixels as usize])
/// }
/// ```
///
/// Outside of a handler, its response stream, its WebSocket and [`Revocation::guard`](crate::Revocation::guard), there
/// is no current request, and nothing is counted.
#[derive(Debug)]
pub struct MemoryReservation {
    request: Option<RequestMemory>,
    bytes: usize,
}

/// A chunk of a response, and its reservation.
struct ReservedChunk {
    data: Bytes,
    _memory: MemoryReservation,
}

struct HeldBytes(Arc<ReservedChunk>);

/// The address and the length of a chunk.
type HeldKey = (usize, usize);

impl MemoryReservation {
    /// Returns an empty reservation for the current request. It may outlive the request.
    #[must_use]
    pub fn new() -> MemoryReservation {
        MemoryReservation { request: RequestMemory::current(), bytes: 0 }
    }

    /// Adds `bytes`.
    ///
    /// # Errors
    /// 429 if other requests hold the client's share, and 507 if this request alone would exceed it.
    pub fn grow(&mut self, bytes: usize) -> Result<(), Error> {
        Ok(self.grow_within(Bound::Share, bytes)?)
    }

    /// Adds `bytes` for the result of a write that has committed, if necessary beyond the client's share.
    ///
    /// # Errors
    /// 500 if the whole budget is exhausted. The message says that the write was committed.
    pub fn grow_after_commit(&mut self, bytes: usize) -> Result<(), Error> {
        self.grow_within(Bound::Budget, bytes).map_err(|over| result_lost(over, "the write was committed"))
    }

    /// Releases all but `bytes`.
    pub fn shrink_to(&mut self, bytes: usize) {
        if let Some(request) = self.request.as_ref().filter(|_| bytes < self.bytes) {
            request.0.lock().release(self.bytes - bytes);
            self.bytes = bytes;
        }
    }

    /// Ensures that the current request has at least `bytes` of working memory, until its handler returns or its
    /// stream has produced the next chunk. Calls do not add up, so a loop may call this for each item.
    ///
    /// # Errors
    /// As for [`grow`](MemoryReservation::grow).
    pub fn working_memory(bytes: usize) -> Result<(), Error> {
        Ok(RequestMemory::current().map_or(Ok(()), |request| request.raise(Peak::Work, bytes))?)
    }

    /// Estimates the size in bytes of the `serde_json::Value` that this JSON text parses to.
    #[must_use]
    pub fn json_size(text: &[u8]) -> usize {
        text.len() + JsonScan::of_tree().overhead(text)
    }

    pub(crate) fn grow_within(&mut self, bound: Bound, bytes: usize) -> Result<(), OverBudget> {
        if let Some(request) = &self.request {
            request.0.lock().add(bound, bytes)?;
            self.bytes += bytes;
        }
        Ok(())
    }

    /// Grows the reservation to at least `bytes`.
    pub(crate) fn raise_to(&mut self, bytes: usize) -> Result<(), OverBudget> {
        if bytes > self.bytes { self.grow_within(Bound::Share, bytes - self.bytes) } else { Ok(()) }
    }
}

impl Default for MemoryReservation {
    fn default() -> Self {
        MemoryReservation::new()
    }
}

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

impl RequestMemory {
    /// Starts a request with an empty `charge` and a head of this size.
    pub fn new(charge: Charge, bound: Bound, head_bytes: usize) -> Result<RequestMemory, OverBudget> {
        let charge = charge.for_request();
        let mut account = Account { charge, used: 0, peaks: [0; 2], body_rejection: None };
        account.add(bound, STATE_BYTES + head_bytes)?;
        Ok(RequestMemory(Arc::new(Mutex::new(account))))
    }

    /// Runs `work` as a part of the `request`.
    pub fn scope<F: Future>(request: Option<RequestMemory>, work: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(request, work)
    }

    pub fn sync_scope<T>(request: Option<RequestMemory>, work: impl FnOnce() -> T) -> T {
        CURRENT.sync_scope(request, work)
    }

    pub fn current() -> Option<RequestMemory> {
        CURRENT.try_with(Option::clone).ok().flatten()
    }

    /// Moves all that the request holds to an empty `charge` of another client, if it fits into that client's share.
    pub fn transfer(&self, charge: Charge) -> Result<(), OverBudget> {
        let (mut account, mut charge) = (self.0.lock(), charge.for_request());
        charge.grow(account.charge.bytes())?;
        account.charge = charge;
        Ok(())
    }

    /// Raises a peak to at least `bytes`.
    pub fn raise(&self, peak: Peak, bytes: usize) -> Result<(), OverBudget> {
        let mut account = self.0.lock();
        let more = bytes.saturating_sub(account.peaks[peak as usize]);
        let added = account.add(Bound::Share, more);
        match (added, peak) {
            (Ok(()), _) => account.peaks[peak as usize] += more,
            (Err(over), Peak::Body) => account.body_rejection = Some(over),
            (Err(_), Peak::Work) => {}
        }
        added
    }

    /// Why the request's body was cut off, if the budget was the cause.
    pub fn body_rejection(&self) -> Option<OverBudget> {
        self.0.lock().body_rejection
    }

    pub fn release_peaks(&self) {
        let mut account = self.0.lock();
        let peaks: usize = std::mem::take(&mut account.peaks).iter().sum();
        account.release(peaks);
    }

    /// Counts `data` until the returned value and all its slices are dropped.
    pub fn hold(&self, bound: Bound, data: Bytes) -> Result<Bytes, OverBudget> {
        let key = ReservedChunk::key(&data);
        let known = key.and_then(|key| HELD.lock().get(&key)?.upgrade());
        if let Some(held) = known {
            return Ok(Bytes::from_owner(HeldBytes(held)));
        }
        let mut memory = MemoryReservation { request: Some(self.clone()), bytes: 0 };
        memory.grow_within(bound, data.len())?;
        let held = ReservedChunk { data, _memory: memory };
        let Some(key) = key else { return Ok(Bytes::from_owner(held)) };
        let held = Arc::new(held);
        HELD.lock().insert(key, Arc::downgrade(&held));
        Ok(Bytes::from_owner(HeldBytes(held)))
    }
}

impl Account {
    fn add(&mut self, bound: Bound, bytes: usize) -> Result<(), OverBudget> {
        let used = self.used.saturating_add(bytes);
        let more = used.div_ceil(STEP_BYTES).saturating_mul(STEP_BYTES) - self.charge.bytes();
        match bound {
            _ if more == 0 => {}
            Bound::Share => self.charge.grow(more)?,
            Bound::Budget => self.charge.grow_beyond_share(more)?,
            Bound::None => self.charge.force(more),
        }
        self.used = used;
        Ok(())
    }

    fn release(&mut self, bytes: usize) {
        self.used -= bytes;
        self.charge.shrink_to(self.used.next_multiple_of(STEP_BYTES));
    }
}

impl ReservedChunk {
    /// `None` for a chunk that is too small for a look-up to pay.
    fn key(data: &Bytes) -> Option<HeldKey> {
        (data.len() > STEP_BYTES).then(|| (data.as_ptr().addr(), data.len()))
    }
}

impl Drop for ReservedChunk {
    fn drop(&mut self) {
        let Some(key) = ReservedChunk::key(&self.data) else { return };
        let mut held = HELD.lock();
        // Another response may have listed the same chunk in the meantime.
        if held.get(&key).is_some_and(|listed| listed.strong_count() == 0) {
            held.remove(&key);
        }
    }
}

impl AsRef<[u8]> for ReservedChunk {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl AsRef<[u8]> for HeldBytes {
    fn as_ref(&self) -> &[u8] {
        &self.0.data
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::support::fair_share::ClientKey;
    use crate::support::memory_budget::MemoryBudget;

    const MIB: usize = 1 << 20;

    /// A request of a client whose share of 32 MiB is 14 MiB.
    fn request(budget: &MemoryBudget) -> RequestMemory {
        RequestMemory::new(budget.charge(Some(ClientKey::of("client"))), Bound::Share, 0).unwrap()
    }

    fn reservation(request: &RequestMemory) -> MemoryReservation {
        RequestMemory::sync_scope(Some(request.clone()), MemoryReservation::new)
    }

    #[test]
    fn all_parts_of_a_request_decide_whether_a_retry_can_succeed() {
        let budget = MemoryBudget::new(32 * MIB);
        let (first, second) = (request(&budget), request(&budget));
        first.raise(Peak::Body, 10 * MIB).unwrap();
        let status = |request: &RequestMemory| reservation(request).grow(5 * MIB).unwrap_err();
        assert_eq!([status(&first).status(), status(&second).status()], [507, 429]);
        assert_eq!(reservation(&second).grow(usize::MAX).unwrap_err().status(), 507);
        let database = || budget.charge(Some(ClientKey::of("client"))).grow(5 * MIB).unwrap_err();
        assert!(database().is_temporary);
        drop(second);
        assert!(!database().is_temporary, "the only request needs both charges");
        first.release_peaks();
        assert_eq!(budget.used(), STEP_BYTES);
    }

    #[test]
    fn a_committed_write_may_exceed_the_share_but_not_the_budget() {
        let budget = MemoryBudget::new(32 * MIB);
        let mut memory = reservation(&request(&budget));
        memory.grow_after_commit(20 * MIB).unwrap();
        let error = memory.grow_after_commit(10 * MIB).unwrap_err();
        assert!(error.status() == 500 && error.message().starts_with("the write was committed"), "{error}");
        drop(memory);
        assert_eq!(budget.used(), 0);
    }

    #[test]
    fn a_shared_chunk_counts_once_until_its_last_slice_is_dropped() {
        let (budget, chunk) = (MemoryBudget::new(32 * MIB), Bytes::from(vec![0; 10 * MIB]));
        let hold = |_| request(&budget).hold(Bound::Share, chunk.clone()).unwrap().slice(..1);
        let mut slices: Vec<_> = (0..5).map(hold).collect();
        drop(slices.drain(..4));
        assert_eq!(budget.used(), 10 * MIB + STEP_BYTES);
        drop(slices);
        assert_eq!(budget.used(), 0);
        assert!(!HELD.lock().contains_key(&ReservedChunk::key(&chunk).unwrap()));
    }
}
