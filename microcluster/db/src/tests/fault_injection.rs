//! Injects one fault into a request at the n-th opportunity, on the leader or on a follower.
//!
//! The client must get the undisturbed result, an error and no effect, or an unknown outcome with all or none of the
//! effect. The next request must be undisturbed, the replicas equal, and all members running. By default a seeded
//! sample of the opportunities is tried; with `FAULTS=all`, every one.

mod corpus;

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::seeds::seeds;
use crate::harness::{Cluster, DEADLINE, script};
use crate::state::work_unit::faults::Fault;
use crate::support::internal_handle::AsInternal;
use crate::{Database, Error, NodeId};

const FAULTS: [Fault; 5] = [Fault::Allocation, Fault::FullDisk, Fault::Io, Fault::Deadline, Fault::Cancellation];
/// How many opportunities a sample has for each fault and role.
const SAMPLE: usize = 2;

/// A cluster, a request, and what the request does without a fault.
struct Trial<R> {
    cluster: Cluster,
    request: R,
    /// Reverts the request's effect.
    undo: &'static str,
    result: String,
    before: String,
    after: String,
}

/// Runs `request`, which returns its result as text, under each kind of fault.
async fn check(name: &str, undo: &'static str, request: impl AsyncFn(Database) -> Result<String, Error>) {
    let trial = Trial::new(undo, request).await;
    let is_full = std::env::var("FAULTS").is_ok_and(|faults| faults == "all");
    let mut random = StdRng::seed_from_u64(seeds(1)[0]);
    let mut counts = BTreeMap::<_, u64>::new();
    for fault in FAULTS {
        for on_leader in [true, false] {
            let opportunities = u64::MAX - trial.inject(fault, on_leader, u64::MAX).await.unwrap_err();
            let sample: Vec<u64> = (0..SAMPLE).map(|_| random.random_range(0..opportunities.max(1))).collect();
            for n in (0..).take_while(|n| is_full || *n < opportunities).filter(|n| is_full || sample.contains(n)) {
                match trial.inject(fault, on_leader, n).await {
                    Ok(outcome) => *counts.entry((format!("{fault:?}"), outcome)).or_default() += 1,
                    // The number varies with the state of the caches.
                    Err(_) if n < opportunities => {}
                    Err(_) => break,
                }
            }
        }
    }
    trial.cluster.assert_verified().await;
    println!("{name}: {} faults: {counts:?}", counts.values().sum::<u64>());
    assert!(counts.keys().any(|(_, outcome)| *outcome == "rejected"), "no fault has had an effect");
}

impl<R: AsyncFn(Database) -> Result<String, Error>> Trial<R> {
    async fn new(undo: &'static str, request: R) -> Trial<R> {
        let cluster = Cluster::with_schema(3, corpus::SCHEMA).await;
        let (result, before, after) = Default::default();
        let mut trial = Trial { cluster, request, undo, result, before, after };
        // The first round may leave traces, such as a new AUTOINCREMENT counter.
        for _ in 0..2 {
            trial.before = trial.contents().await;
            trial.result = trial.run_undisturbed(1).await;
            trial.after = trial.contents().await;
            trial.revert().await;
        }
        assert_eq!(trial.contents().await, trial.before, "the request is not reverted");
        trial
    }

    /// Skips `n` opportunities, and returns what became of the request. Without a fault, returns the rest of `n`.
    async fn inject(&self, fault: Fault, on_leader: bool, n: u64) -> Result<&'static str, u64> {
        let leader = self.cluster.leader().await;
        let member = if on_leader { leader } else { leader % 3 + 1 };
        let db = self.cluster.db(member);
        db.inner.shared.quotas.faults.arm(fault, n);
        let result = (self.request)(db.with_timeout(DEADLINE)).await;
        let applied = *self.cluster.db(leader).applied_index_watch().borrow();
        self.cluster.wait_applied(member, applied).await;
        let rest = db.inner.shared.quotas.faults.disarm();

        let place = format!("{fault:?} at opportunity {n} on the {}", if on_leader { "leader" } else { "follower" });
        let contents = self.contents().await;
        let (outcome, is_right) = match &result {
            Ok(result) => ("completed", *result == self.result && contents == self.after),
            Err(Error::OutcomeUnknown { .. }) => ("unknown", contents == self.before || contents == self.after),
            Err(error) => ("rejected", names_cause(error, fault) && contents == self.before),
        };
        assert!(is_right, "{place}: {result:?} instead of {}, with the contents\n{contents}", self.result);
        if contents != self.before {
            self.revert().await;
        }
        assert_eq!(self.run_undisturbed(member).await, self.result, "after {place}");
        assert_eq!(self.contents().await, self.after, "after {place}");
        self.revert().await;
        rest.map_or(Ok(outcome), Err)
    }

    async fn run_undisturbed(&self, member: NodeId) -> String {
        let db = self.cluster.db(member).with_timeout(DEADLINE);
        let result = match (self.request)(db.clone()).await {
            Err(error) if is_failover(&error) => (self.request)(db).await,
            result => result,
        };
        result.unwrap()
    }

    async fn revert(&self) {
        if !self.undo.is_empty() {
            script(&self.cluster.db(1).internal().core(), self.undo).await.unwrap();
        }
    }

    /// The contents of the database, which must be the same on all members.
    async fn contents(&self) -> String {
        let dumps = futures_util::future::join_all((1..=3).map(|id| self.cluster.dump(id))).await;
        assert!(dumps.iter().all(|dump| *dump == dumps[0]), "the replicas differ: {dumps:#?}");
        assert!((1..=3).all(|id| self.cluster.db(id).is_open()), "a member has stopped");
        dumps[0].clone()
    }
}

fn names_cause(error: &Error, fault: Fault) -> bool {
    match (fault, error) {
        (Fault::Allocation, Error::NoRoom { message }) => message.contains("memory"),
        (Fault::FullDisk, Error::NoRoom { message }) => message.contains("disk"),
        (Fault::Io, Error::Busy { detail }) => detail.contains("file"),
        (Fault::Deadline, Error::TooLong { .. }) | (Fault::Cancellation, Error::Cancelled { .. }) => true,
        (_, error) => is_failover(error),
    }
}

/// A busy machine can cause an election at any time.
fn is_failover(error: &Error) -> bool {
    matches!(error, Error::NoQuorum { .. })
        || matches!(error, Error::RolledBack { reason } if reason.contains("failover"))
}
