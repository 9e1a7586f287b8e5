//! The leader's in-memory record of polls from waiting machines, so that a poll writes nothing to the log.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use microcluster_client::Fingerprint;
use parking_lot::Mutex;

/// How many processes are remembered for one key.
const RUNS_MAX: usize = 8;

/// When each machine last polled the leader.
#[derive(Debug, Default)]
pub(crate) struct Polls(Mutex<Machines>);

#[derive(Debug, Default)]
struct Machines {
    /// The term in which this member started to track missing polls, and the time.
    listening: Option<(u64, Instant)>,
    /// For each key, the processes that have polled with it and the time of their last poll, the most recent last.
    runs: HashMap<Fingerprint, Vec<(u64, Instant)>>,
}

/// Two machines poll with the same key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DuplicateKey;

impl Polls {
    /// Records a poll. If a process polls again after another has polled with the same key, they are two machines,
    /// because a restarted machine never returns as its former process.
    pub(super) fn note(&self, machine: Fingerprint, run: u64, now: Instant) -> Result<(), DuplicateKey> {
        let mut machines = self.0.lock();
        let runs = machines.runs.entry(machine).or_default();
        let before = runs.iter().position(|(known_run, _)| *known_run == run);
        let is_twin = before.is_some_and(|index| index + 1 < runs.len());
        if let Some(index) = before {
            runs.remove(index);
        }
        if runs.len() >= RUNS_MAX {
            runs.remove(0);
        }
        runs.push((run, now));
        if is_twin { Err(DuplicateKey) } else { Ok(()) }
    }

    /// The machines that have not polled for `limit`, counted at the earliest from when this member became the leader.
    pub(super) fn unresponsive(
        &self,
        term: u64,
        machines: impl Iterator<Item = Fingerprint>,
        limit: Duration,
        now: Instant,
    ) -> Vec<Fingerprint> {
        let mut heard = self.0.lock();
        let since = match heard.listening {
            Some((own, since)) if own == term => since,
            _ => heard.listening.insert((term, now)).1,
        };
        heard.runs.retain(|_, runs| runs.last().is_some_and(|(_, last)| now.duration_since(*last) < limit));
        let is_unresponsive =
            |machine: &Fingerprint| now.duration_since(since) >= limit && !heard.runs.contains_key(machine);
        machines.filter(is_unresponsive).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Duration = Duration::from_hours(24);

    #[test]
    fn a_restart_is_distinguished_from_a_second_machine() {
        let (heard, machine, now) = (Polls::default(), Fingerprint::of_der(b"a"), Instant::now());
        let ask = |run| heard.note(machine, run, now);
        assert_eq!([ask(1), ask(1), ask(2), ask(2), ask(3)], [Ok(()); 5], "restarts");
        assert_eq!(ask(2), Err(DuplicateKey), "the former process asks again");
        assert_eq!(ask(3), Err(DuplicateKey));
        assert_eq!([ask(3), ask(3)], [Ok(()); 2], "the other machine has stopped");
        assert_eq!(heard.note(Fingerprint::of_der(b"b"), 2, now), Ok(()), "another key");
    }

    #[test]
    fn a_machine_is_silent_after_a_day_under_one_leader() {
        let (heard, start) = (Polls::default(), Instant::now());
        let machines = [b"a", b"b"].map(|text| Fingerprint::of_der(text));
        let unresponsive = |term, days| heard.unresponsive(term, machines.into_iter(), DAY, start + DAY * days);
        assert_eq!(unresponsive(1, 0), []);
        assert_eq!(heard.note(machines[0], 1, start + DAY), Ok(()));
        assert_eq!(unresponsive(1, 1), [machines[1]]);
        assert_eq!(unresponsive(2, 1), [], "a new term begins");
        assert_eq!(unresponsive(2, 2), machines);
    }
}
