//! The in-memory record of the heartbeats that this member has received.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

use super::NAMES_MAX;
use crate::db::{Database, NodeId};

/// The last beats on this member, by group and name.
#[derive(Debug)]
pub(crate) struct Memory {
    groups: BTreeMap<String, Mutex<HashMap<String, Beat>>>,
    /// Earlier beats are not known.
    since: Mutex<Instant>,
    members: Mutex<Vec<NodeId>>,
}

#[derive(Clone, Copy, Debug)]
struct Beat {
    at: Instant,
    period: Duration,
}

/// Asks which of these names are present in a group.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct PresenceQuery {
    pub group: String,
    pub names: Vec<String>,
}

/// What one member knows of these names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PresenceReport {
    /// How far the member's memory goes back, in milliseconds.
    pub known_ms: u64,
    /// The names that are there, and in how many milliseconds their next beats must come.
    pub present: HashMap<String, u64>,
}

impl Memory {
    /// An empty memory for these groups.
    pub fn new(groups: impl IntoIterator<Item = String>) -> Memory {
        let groups = groups.into_iter().map(|group| (group, Mutex::default())).collect();
        Memory { groups, since: Mutex::new(Instant::now()), members: Mutex::default() }
    }

    /// Calls [`Memory::note_members`] after each change of the membership. Runs on every member, because any of them
    /// can become the job runner.
    pub async fn track_membership(self: Arc<Self>, db: Database) {
        let mut status = db.status_watch();
        loop {
            self.note_members(&db);
            if status.changed().await.is_err() {
                return;
            }
        }
    }

    /// A member that leaves takes its heartbeats with it, so every name gets one more period from then on.
    pub fn note_members(&self, db: &Database) {
        let (mut members, status) = (self.members.lock(), db.status());
        if members.iter().any(|id| !status.nodes.contains_key(id)) {
            *self.since.lock() = Instant::now();
        }
        members.clear();
        members.extend(status.nodes.keys());
    }

    pub fn has_groups(&self) -> bool {
        !self.groups.is_empty()
    }

    /// Whether the application has declared the group.
    pub fn has_group(&self, group: &str) -> bool {
        self.groups.contains_key(group)
    }

    /// Notes a beat.
    pub fn note(&self, group: &str, name: &str, period: Duration, now: Instant) {
        let Some(mut beats) = self.beats(group) else { return };
        if beats.len() >= NAMES_MAX && !beats.contains_key(name) {
            // The names are bounded by their rows. What is over is of names that have gone.
            beats.retain(|_, beat| beat.left(now).is_some());
        }
        beats.insert(name.to_owned(), Beat { at: now, period });
    }

    /// What this member knows of some names.
    pub fn report(&self, PresenceQuery { group, names }: &PresenceQuery, now: Instant) -> PresenceReport {
        let known_ms = millis(now.saturating_duration_since(*self.since.lock()));
        let Some(beats) = self.beats(group) else { return PresenceReport { known_ms, ..PresenceReport::default() } };
        let left = |name: &String| beats.get(name).and_then(|beat| beat.left(now));
        let present = names.iter().filter_map(|name| Some((name.clone(), millis(left(name)?)))).collect();
        PresenceReport { known_ms, present }
    }

    fn beats(&self, group: &str) -> Option<MutexGuard<'_, HashMap<String, Beat>>> {
        Some(self.groups.get(group)?.lock())
    }
}

impl Beat {
    /// How long the next beat may take.
    fn left(&self, now: Instant) -> Option<Duration> {
        self.period.checked_sub(now.saturating_duration_since(self.at)).filter(|left| !left.is_zero())
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_present_for_one_period_after_its_last_beat() {
        let (memory, start) = (Memory::new(["agents".to_owned()]), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let query = PresenceQuery { group: "agents".into(), names: vec!["a".into(), "b".into()] };
        memory.note("agents", "a", Duration::from_secs(15), at(0));
        memory.note("agents", "b", Duration::from_secs(5), at(0));
        memory.note("agents", "c", Duration::from_secs(60), at(0));
        let present = |seconds| memory.report(&query, at(seconds)).present;
        assert_eq!(present(4), [("a".into(), 11_000), ("b".into(), 1_000)].into());
        assert_eq!(present(5), [("a".into(), 10_000)].into());
        memory.note("agents", "b", Duration::from_secs(5), at(14));
        assert_eq!(present(15), [("b".into(), 4_000)].into());
        let other = PresenceQuery { group: "others".into(), names: vec!["a".into()] };
        assert_eq!(memory.report(&other, at(1)).present, [].into());
        assert!(memory.report(&query, at(20)).known_ms >= 19_000);
    }
}
