//! Responses under faults, checked against one order in time.
//!
//! Clients use all members while members are killed, suspended and cut off, clocks go wrong, large writes delay
//! followers, and disks fill up or lose power. Each response is noted with the times of its request. Afterwards one
//! order of all requests must explain every response, and in that order no request comes before one that had ended
//! before it began: strict serializability.
//!
//! Each workload has a check, and shows on its own history that the check finds planted faults. `doc/verification.md`
//! has the commands for long runs.
//!
//! A clock jumps by up to 400 days, or runs at half to twice its speed. Some faults target the leader or the holder of
//! the write lock. Long runs, and runs with `HISTORY_VOTERS=5`, add one-way faults: a firewall in front of a member,
//! packet loss in one direction, and a member that reaches only one other.
//!
//! | workload | operations | check |
//! |---|---|---|
//! | `sql` | list appends as scripts, closures and `begin()`; transfers; backups | no cycle, as in [Elle](https://github.com/jepsen-io/elle) |
//! | `keys` | reads, lists, compare-and-set and watches | every response fits the version order |
//! | `access` | clients with revoked credentials; clients that give up | no write or newer read after a revocation |
//! | `requests` | failover clients; handlers that write and call peers | at most once, and on the right member |
//! | `requests::keyed` | `Client::once` on tracked routes and keyed writes | one start, one effect, one lock holder |
//! | `leases` | client-go's leader election | never two leaders |
//! | `jobs` | a job that ignores cancellation; agent heartbeats | runs do not interleave; no false absence |
//!
//! With `HISTORY_PORCUPINE=1` and Go installed, [Porcupine](https://github.com/anishathalye/porcupine) must reach the
//! same verdicts for `sql` and `keys`.

// The test bed.
mod clients;
mod faults;
mod kubernetes;
mod machine;
mod porcupine;
mod test_bed;

// The workloads.
mod access;
mod jobs;
mod keys;
mod leases;
mod power_loss;
mod requests;
mod sql;

/// The number in an environment variable, if the variable is set.
pub(crate) fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap_or_else(|_| panic!("{name} is a number, not {text:?}")))
}

/// Fails the test with the first few violations, if there are any.
#[track_caller]
fn assert_none(violations: &[impl std::fmt::Debug]) {
    let first: Vec<_> = violations.iter().take(5).map(|violation| format!("{violation:?}")).collect();
    assert!(violations.is_empty(), "{} violations, such as {first:#?}", violations.len());
}
