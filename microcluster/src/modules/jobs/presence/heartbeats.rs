//! The in-memory record of the heartbeats that this member has received, and of how long it could receive them.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};

use super::NAMES_MAX;
use crate::db::{AsInternal, Database, Status};
use crate::supervisor::{Attempt, Period, Periodic, Schedule, Task};

/// The route at which members send each other a [`PresenceQuery`].
pub(super) const ROUTE: &str = "/core/internal/presence";
/// How often a member notes that it is running.
const TICK: Duration = Duration::from_millis(500);
/// After a longer gap between two ticks, the process was suspended or its runtime was blocked.
const GAP_MAX: Duration = Duration::from_millis(1500);

/// The last beats on this member.
#[derive(Debug)]
pub(crate) struct RecentHeartbeats {
    /// The groups of the application. During an upgrade, a leader also receives the beats of others.
    declared: Vec<String>,
    /// By group and name.
    beats: Mutex<HashMap<String, HashMap<String, Beat>>>,
    uptime: Mutex<Option<Uptime>>,
    queried: Notify,
}

/// An uninterrupted time in which this member could accept heartbeats.
#[derive(Debug)]
struct Uptime {
    since: Instant,
    until: Instant,
    term: u64,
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
    /// If set, the names have just sent a heartbeat with this period.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub beat_period_ms: Option<u64>,
}

/// What one member knows of these names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PresenceReport {
    /// How long the member has been able to accept heartbeats, in milliseconds.
    pub known_ms: u64,
    /// The names that are there, and in how many milliseconds their next beats must come.
    pub present: HashMap<String, u64>,
    /// The member has all acknowledged heartbeats of that time, because a quorum has since confirmed that it leads.
    #[serde(default)]
    pub is_complete: bool,
}

impl RecentHeartbeats {
    /// An empty memory for these groups.
    pub fn new(groups: impl IntoIterator<Item = String>) -> RecentHeartbeats {
        let declared = groups.into_iter().collect();
        RecentHeartbeats { declared, beats: Mutex::default(), uptime: Mutex::default(), queried: Notify::new() }
    }

    /// Measures how long this member has been able to accept heartbeats, until the database closes.
    pub async fn track_uptime(self: Arc<Self>, db: Database, task: Arc<Task>) {
        if self.declared.is_empty() {
            self.queried.notified().await;
        }
        task.repeat(UptimeTicks { heartbeats: self, status: db.status_watch(), db }).await;
    }

    /// Responds to another member, or to this one.
    pub async fn respond(&self, db: &Database, query: &PresenceQuery) -> PresenceReport {
        self.queried.notify_one();
        let (status, known) = self.tick(db);
        let now = Instant::now();
        if let Some(period_ms) = query.beat_period_ms {
            query.names.iter().for_each(|name| self.note(&query.group, name, Duration::from_millis(period_ms), now));
        }
        let present = self.present(query, now);
        let leads = |current: &Status| current.is_leader() && current.term == status.term;
        let is_complete = leads(&status) && db.internal().read_index().await.is_ok() && leads(&db.status());
        PresenceReport { known_ms: millis(known), present, is_complete }
    }

    /// Extends or restarts the uptime, and returns it with the status that it is valid for.
    fn tick(&self, db: &Database) -> (Status, Duration) {
        let (mut uptime, status, now) = (self.uptime.lock(), db.status(), Instant::now());
        let continues = |last: &Uptime| {
            status.has_quorum && last.term == status.term && now.saturating_duration_since(last.until) <= GAP_MAX
        };
        let since = uptime.take().filter(continues).map_or(now, |last| last.since);
        *uptime = status.has_quorum.then_some(Uptime { since, until: now, term: status.term });
        (status, now.saturating_duration_since(since))
    }

    /// Whether the application has declared the group.
    pub fn has_group(&self, group: &str) -> bool {
        self.declared.iter().any(|declared| declared == group)
    }

    /// Notes a beat.
    pub fn note(&self, group: &str, name: &str, period: Duration, now: Instant) {
        let mut groups = self.beats.lock();
        let beats = groups.entry(group.to_owned()).or_default();
        if beats.len() >= NAMES_MAX.min(beats.capacity()) && !beats.contains_key(name) {
            // The names are bounded by their rows. What is over is of names that have gone.
            beats.retain(|_, beat| beat.left(now).is_some());
        }
        beats.insert(name.to_owned(), Beat { at: now, period });
    }

    fn present(&self, PresenceQuery { group, names, .. }: &PresenceQuery, now: Instant) -> HashMap<String, u64> {
        let groups = self.beats.lock();
        let left = |name: &String| groups.get(group)?.get(name)?.left(now);
        names.iter().filter_map(|name| Some((name.clone(), millis(left(name)?)))).collect()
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

struct UptimeTicks {
    heartbeats: Arc<RecentHeartbeats>,
    db: Database,
    status: watch::Receiver<Status>,
}

impl Periodic for UptimeTicks {
    const SCHEDULE: Schedule = Schedule::HOUSEKEEPING;

    fn period(&self) -> Period {
        Period::Aligned(TICK)
    }

    async fn triggered(&mut self) -> bool {
        self.status.changed().await.is_ok()
    }

    async fn run(&mut self) -> Attempt {
        self.heartbeats.tick(&self.db);
        Attempt::Succeeded
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_beats_of_names_that_have_gone_do_not_accumulate() {
        let memory = RecentHeartbeats::new(["agents".to_owned()]);
        let start = Instant::now();
        for second in 0..1_000 {
            memory.note("agents", &second.to_string(), Duration::from_secs(5), start + Duration::from_secs(second));
        }
        assert!(memory.beats.lock()["agents"].len() < 50);
    }

    #[test]
    fn a_name_is_present_for_one_period_after_its_last_beat() {
        let (memory, start) = (RecentHeartbeats::new(["agents".to_owned()]), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let query = PresenceQuery { group: "agents".into(), names: vec!["a".into(), "b".into()], beat_period_ms: None };
        memory.note("agents", "a", Duration::from_secs(15), at(0));
        memory.note("agents", "b", Duration::from_secs(5), at(0));
        memory.note("agents", "c", Duration::from_mins(1), at(0));
        let present = |seconds| memory.present(&query, at(seconds));
        assert_eq!(present(4), [("a".into(), 11_000), ("b".into(), 1_000)].into());
        assert_eq!(present(5), [("a".into(), 10_000)].into());
        memory.note("agents", "b", Duration::from_secs(5), at(14));
        assert_eq!(present(15), [("b".into(), 4_000)].into());
        let other = PresenceQuery { group: "others".into(), names: vec!["a".into()], beat_period_ms: None };
        assert_eq!(memory.present(&other, at(1)), [].into());
    }
}
