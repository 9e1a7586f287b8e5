//! What the clients know about each row. Only a restore, a recovery or a dropped write can take that knowledge back.

use std::collections::{BTreeMap, BTreeSet};

use super::Tally;
use super::load::Route;

#[derive(Default)]
pub struct Ledger {
    /// By the key of their row, from 1 on.
    pub writes: BTreeMap<i64, Write>,
    pub violations: Vec<String>,
    pub tally: Tally,
    /// Whether clients send only SQL, because a wrong clock would expire their keys and tokens.
    pub avoids_keys: bool,
    /// Grows when the tables start or finish being replaced, so it is odd in between.
    epoch: u64,
}

#[derive(Clone, Debug)]
pub struct Write {
    pub fate: Fate,
    /// The application's function that it calls.
    pub function: Option<String>,
    /// The route at which a client may repeat it with its idempotency key.
    pub repeatable_at: Option<Route>,
    pub is_running: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    Unknown,
    Acknowledged,
    Rejected,
    /// By a restore in place.
    Undone,
}

/// What a backup must and may contain.
#[derive(Clone, Default)]
pub struct Contents {
    pub keys: BTreeSet<i64>,
    pub last_key: i64,
}

impl Ledger {
    pub fn last_key(&self) -> i64 {
        self.writes.keys().last().copied().unwrap_or_default()
    }

    pub fn keys(&self, fate: Fate) -> BTreeSet<i64> {
        self.writes.iter().filter(|(_, write)| write.fate == fate).map(|(key, _)| *key).collect()
    }

    pub fn contents(&self) -> Contents {
        Contents { keys: self.keys(Fate::Acknowledged), last_key: self.last_key() }
    }

    /// Returns the key of a new write.
    pub fn add(&mut self, function: Option<String>, repeatable_at: Option<Route>) -> i64 {
        let key = self.last_key() + 1;
        self.writes.insert(key, Write { fate: Fate::Unknown, function, repeatable_at, is_running: false });
        key
    }

    /// Notes the start of an attempt, and returns the epoch for [`Ledger::finish`].
    pub fn start(&mut self, key: i64) -> u64 {
        let write = self.writes.get_mut(&key).unwrap();
        write.is_running = true;
        if write.fate == Fate::Rejected {
            write.fate = Fate::Unknown;
        }
        self.epoch
    }

    pub fn finish(&mut self, key: i64, epoch: u64, fate: Fate) {
        let is_current = epoch == self.epoch && epoch.is_multiple_of(2);
        let write = self.writes.get_mut(&key).unwrap();
        write.is_running = false;
        match (fate, write.fate) {
            (Fate::Acknowledged, Fate::Undone) if is_current => {
                self.violations.push(format!("a repetition has confirmed or redone the undone write {key}"));
            }
            (Fate::Acknowledged, _) if is_current => {
                write.fate = fate;
                *self.tally.entry("acknowledged write").or_default() += 1;
            }
            (Fate::Rejected, Fate::Unknown) => write.fate = fate,
            _ => {}
        }
    }

    /// Until the next of the calls below, an acknowledgement promises nothing.
    pub fn start_replacement(&mut self) {
        self.epoch |= 1;
    }

    /// A restore in place has succeeded.
    pub fn restored(&mut self, backup: &Contents) {
        self.replaced(|key, fate| match fate {
            _ if backup.keys.contains(&key) => Fate::Acknowledged,
            Fate::Acknowledged | Fate::Undone if key > backup.last_key => Fate::Undone,
            _ => Fate::Unknown,
        });
    }

    /// Only the `kept` rows are sure to have survived, and an undone one may be back.
    pub fn recovered(&mut self, kept: &BTreeSet<i64>) {
        self.replaced(|key, fate| if fate == Fate::Acknowledged && kept.contains(&key) { fate } else { Fate::Unknown });
    }

    /// The operator has accepted the loss of the writes that call a function for which `is_missing` is true.
    pub fn dropped(&mut self, is_missing: impl Fn(&str) -> bool) {
        for write in self.writes.values_mut().filter(|write| write.fate == Fate::Acknowledged) {
            if write.function.as_deref().is_some_and(&is_missing) {
                write.fate = Fate::Unknown;
            }
        }
    }

    /// A restore may have brought back their rows without their records.
    pub fn forget_unacknowledged_requests(&mut self) {
        let unacknowledged = self.writes.values_mut().filter(|write| write.fate != Fate::Acknowledged);
        unacknowledged.for_each(|write| write.repeatable_at = None);
    }

    fn replaced(&mut self, new_fate: impl Fn(i64, Fate) -> Fate) {
        self.epoch = (self.epoch | 1) + 1;
        for (key, write) in self.writes.iter_mut().filter(|(_, write)| write.fate != Fate::Rejected) {
            write.fate = new_fate(*key, write.fate);
            // The record of a tracked request outlives its rows.
            if write.fate != Fate::Acknowledged && write.repeatable_at != Some(Route::Order) {
                write.repeatable_at = None;
            }
        }
    }

    /// Each acknowledged row is there once, and no rejected or undone one. `before` is from before the read.
    pub fn compare(&self, before: &Contents, member: &str, rows: &[i64]) {
        let keys = BTreeSet::from_iter(rows.iter().copied());
        let repeated: Vec<_> = keys.iter().filter(|key| rows.iter().filter(|row| row == key).count() > 1).collect();
        assert!(repeated.is_empty(), "{member} has the rows {repeated:?} twice");
        let findings = [
            ("lacks acknowledged", &before.keys - &keys),
            ("has rejected", &self.keys(Fate::Rejected) & &keys),
            ("has undone", &self.keys(Fate::Undone) & &keys),
        ];
        for (finding, keys) in findings {
            let writes: Vec<_> = keys.iter().map(|key| (key, &self.writes[key])).collect();
            assert!(writes.is_empty(), "{member} {finding} rows: {writes:?}");
        }
    }
}
