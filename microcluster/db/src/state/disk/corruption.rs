//! Whether this member's replica is known to be corrupt.
//!
//! A corrupt member is not condemned: it votes, and serves the requests that do not meet the corruption. It only avoids
//! leading, sends no snapshot, and does not count in a comparison. The daemon condemns it once its rebuild can start.
//!
//! Corruption of the state file is a stored [`CorruptionVerdict`]. It ends with that file, with a salvage, or when the
//! check that raised it passes. A [`Fault`] counts as corruption only while it lasts, and is not stored.
//!
//! | operation that reads a corrupt page | result |
//! |---|---|
//! | a read or a transaction | fails with 500 |
//! | a write outside a transaction, on the leader | fails with 503, has no effect, and can be repeated |
//! | a committed write | is not applied, and the member becomes unready |
//! | a backup, snapshot or vacuum | fails |
//! | the start of the daemon | the member waits for its rebuild without voting; the only member of a cluster exits |
//!
//! A missing file, and a page that stays unreadable for two seconds, count as corruption only while the fault lasts. A
//! starting daemon exits if it needs the unreadable page and no rebuild can start.

mod verdict;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use crate::entry::is_corruption;
use crate::state::error::ApplyError;
use crate::support::disk_health::DiskHealth;

pub(crate) use verdict::{CorruptionVerdict, path_of as verdict_of};

/// How many failed reads are repeated. The first corrupt pages up to this number are stored before their reads return.
const FAILED_READS_MAX: usize = 32;
/// The name of [`Corruption::save`] in [`DiskHealth`].
pub(crate) const SAVE: &str = "record whether its database is corrupt";

/// Shared by everything that reads the state file.
#[derive(Default)]
pub struct Corruption {
    known: watch::Sender<KnownCorruption>,
    /// Held during syncs. `None` if nothing may be stored.
    store: Mutex<Option<Store>>,
    check_due: Notify,
}

#[derive(Default)]
struct KnownCorruption {
    verdict: Option<Arc<CorruptionVerdict>>,
    /// Counts all reports, including repeated ones.
    reports: u64,
    /// The next check may end the verdict.
    is_in_doubt: bool,
    /// A failed statement has raised the verdict, so no check can end it before the member restarts.
    has_failed_statement: bool,
    faults: BTreeMap<Fault, String>,
    failed_reads: BTreeMap<Place, ReadFailure>,
}

struct Store {
    state: PathBuf,
    health: Arc<DiskHealth>,
    saved: Option<Arc<CorruptionVerdict>>,
}

/// Corruption that a restart would find again.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fault {
    LostFile,
    UnreadablePage,
    /// The state is still a sound source of copies.
    CorruptLog,
}

/// Which of its two files SQLite accesses.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FileKind {
    Database,
    Wal,
}

/// A file, and an offset in it.
pub(crate) type Place = (FileKind, u64);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadFailure {
    Error,
    Mismatch,
}

impl Corruption {
    /// Describes the corrupt, unreadable or missing data.
    pub fn reason(&self) -> Option<String> {
        self.of_state().or_else(|| self.fault(Fault::CorruptLog))
    }

    /// Why the state must not be copied.
    pub fn of_state(&self) -> Option<String> {
        self.verdict().or_else(|| self.fault(Fault::LostFile)).or_else(|| self.fault(Fault::UnreadablePage))
    }

    /// Whether there is a [reason](Corruption::reason).
    pub fn is_known(&self) -> bool {
        self.known.borrow().is_corrupt()
    }

    /// Returns once there is a [reason](Corruption::reason).
    pub async fn found(&self) {
        // The sender lives as long as `self`.
        drop(self.known.subscribe().wait_for(KnownCorruption::is_corrupt).await);
    }

    /// The verdict, if it rests on the integrity check alone. A changed collation or function can cause such a verdict
    /// on a healthy disk.
    pub fn inconsistency(&self) -> Option<String> {
        let known = self.known.borrow();
        let verdict = known.verdict.as_ref().filter(|_| known.faults.is_empty() && !known.has_failed_statement)?;
        (verdict.is_malformed && verdict.pages.is_empty() && !verdict.needs_checksums).then(|| verdict.reason.clone())
    }

    pub(crate) fn fault(&self, fault: Fault) -> Option<String> {
        self.known.borrow().faults.get(&fault).cloned()
    }

    /// Starts a fault, or ends it with `None`.
    pub(crate) fn set_fault(&self, fault: Fault, reason: Option<String>) {
        match (self.fault(fault), reason) {
            (None, Some(reason)) => {
                tracing::error!(reason, "the database of this member is corrupt; check its disk");
                self.known.send_modify(|known| drop(known.faults.insert(fault, reason)));
            }
            (Some(reason), None) => {
                tracing::info!(reason, "a fault of the database's files has ended");
                self.known.send_modify(|known| drop(known.faults.remove(&fault)));
                self.request_check();
            }
            _ => {}
        }
    }

    /// Has the state file checked in the background.
    pub(crate) fn request_check(&self) {
        self.check_due.notify_one();
    }

    pub(crate) async fn check_requested(&self) {
        self.check_due.notified().await;
    }
}

/// The verdict. The methods that change it block until it is stored.
impl Corruption {
    /// The first reason why the state file is corrupt.
    pub(crate) fn verdict(&self) -> Option<String> {
        self.known.borrow().verdict.as_ref().map(|verdict| verdict.reason.clone())
    }

    /// Whether there is a verdict that no pending check could end.
    pub(crate) fn is_certain(&self) -> bool {
        let known = self.known.borrow();
        known.verdict.is_some() && !known.is_in_doubt
    }

    /// How often this process has found corruption.
    pub(crate) fn reports(&self) -> u64 {
        self.known.borrow().reports
    }

    /// The right checksums of the corrupt pages, by offset.
    pub(super) fn corrupt_pages(&self) -> BTreeMap<u64, u32> {
        self.known.borrow().verdict.as_ref().map(|verdict| verdict.pages.clone()).unwrap_or_default()
    }

    /// Reports that SQLite has failed a statement because the file is corrupt.
    pub(crate) fn report(&self, reason: String) {
        self.known.send_modify(|known| known.has_failed_statement = true);
        self.report_finding(reason);
    }

    /// Reports a finding of the integrity check.
    pub(crate) fn report_finding(&self, reason: String) {
        self.known.send_modify(|known| self.raise(known, reason).is_malformed = true);
        self.save();
    }

    /// Reports that a comparison has found this replica corrupt. The verdict stays in doubt, because the comparison may
    /// only repeat an earlier report of this member, which may be outdated.
    pub(crate) fn report_comparison(&self, reason: String) {
        self.known.send_modify(|known| {
            if !known.is_corrupt() {
                self.raise(known, reason).is_malformed = true;
                known.is_in_doubt = true;
            }
        });
        self.save();
    }

    /// Reports a read that does not match its checksum, which is `sum` for a page of the database file.
    pub(super) fn report_mismatch(&self, reason: String, place: Place, sum: Option<u32>, is_state: impl Fn() -> bool) {
        // Check under the lock that the file is still the state, so that a new file never inherits the old one's
        // verdict.
        let is_urgent = self.known.send_if_modified(|known| {
            if !is_state() {
                return false;
            }
            known.note_failed_read(place, ReadFailure::Mismatch);
            let verdict = self.raise(known, reason);
            verdict.pages.extend(sum.map(|sum| (place.1, sum)));
            verdict.needs_checksums |= sum.is_none();
            verdict.pages.len() <= FAILED_READS_MAX
        });
        if is_urgent {
            self.save();
        }
    }

    /// Called when a corrupt page keeps the check from finding the others.
    pub(crate) fn note_unlisted_pages(&self) {
        self.known
            .send_modify(|known| known.verdict.iter_mut().for_each(|it| Arc::make_mut(it).needs_checksums = true));
        self.save();
    }

    /// Ends the verdict if a check has passed, and no corruption was reported since it began. `reports` is the number
    /// of reports at its start. `has_sound_indexes` is `None` if the check has failed.
    pub(crate) fn conclude_check(&self, reports: u64, has_sound_indexes: Option<bool>) {
        self.known.send_modify(|known| {
            let is_unchallenged = known.reports == reports && !known.has_failed_statement;
            let passes = |verdict: &CorruptionVerdict| {
                has_sound_indexes.is_some_and(|is_sound| is_sound || !verdict.is_malformed)
            };
            if let Some(verdict) = known.verdict.take_if(|verdict| is_unchallenged && passes(verdict)) {
                tracing::warn!(reason = verdict.reason, "the database is no longer corrupt; still check its disk");
            }
            known.is_in_doubt &= known.reports != reports;
        });
        self.save();
    }

    /// Continues with the verdict of an earlier process.
    pub(super) fn adopt(&self, verdict: CorruptionVerdict) {
        self.known.send_modify(|known| {
            for offset in verdict.pages.keys() {
                known.note_failed_read((FileKind::Database, *offset), ReadFailure::Mismatch);
            }
            (known.verdict, known.is_in_doubt) = (Some(Arc::new(verdict)), true);
        });
        self.request_check();
    }

    /// Stores the verdict of the file `state` from now on.
    pub(crate) fn start_storing(&self, state: &Path, health: &Arc<DiskHealth>) {
        let saved = self.known.borrow().verdict.clone();
        if let Some(verdict) = &saved {
            tracing::error!(reason = verdict.reason, "the database of this member was found corrupt before this start");
        }
        *self.store.lock() = Some(Store { state: state.to_owned(), health: Arc::clone(health), saved });
    }

    /// Called when the database closes, because a rebuild may give its paths to other files.
    pub(crate) fn stop_storing(&self) {
        self.save();
        *self.store.lock() = None;
    }

    /// Called when the file `state` has replaced the former one.
    pub(crate) fn follow(&self, state: &Path) {
        let mut store = self.store.lock();
        self.known.send_modify(|known| {
            known.faults.remove(&Fault::UnreadablePage);
            *known = KnownCorruption {
                reports: known.reports + 1,
                faults: std::mem::take(&mut known.faults),
                ..KnownCorruption::default()
            };
        });
        if let Some(store) = store.as_mut() {
            // The next start removes what remains of the former file.
            store.save(None);
            store.health.note_success(SAVE);
            (store.state, store.saved) = (state.to_owned(), None);
        }
        self.request_check();
    }

    /// Brings the stored verdict up to date. A failure is reported, and the next call tries again.
    pub(crate) fn save(&self) {
        if let Some(store) = self.store.lock().as_mut() {
            let verdict = self.known.borrow().verdict.clone();
            store.save(verdict);
        }
    }

    fn raise<'a>(&self, known: &'a mut KnownCorruption, reason: String) -> &'a mut CorruptionVerdict {
        (known.reports, known.is_in_doubt) = (known.reports + 1, false);
        Arc::make_mut(known.verdict.get_or_insert_with(|| {
            tracing::error!(reason, "the database of this member is corrupt; check its disk");
            // It finds the other corrupt pages.
            self.request_check();
            Arc::new(CorruptionVerdict { reason, ..CorruptionVerdict::default() })
        }))
    }
}

/// The reads that are repeated until they succeed.
impl Corruption {
    pub(crate) fn failed_reads(&self) -> BTreeMap<Place, ReadFailure> {
        self.known.borrow().failed_reads.clone()
    }

    /// Returns once there are any.
    pub(crate) async fn read_failed(&self) {
        // The sender lives as long as `self`.
        drop(self.known.subscribe().wait_for(|known| !known.failed_reads.is_empty()).await);
    }

    pub(super) fn note_read_error(&self, place: Place) {
        self.known.send_modify(|known| known.note_failed_read(place, ReadFailure::Error));
    }

    /// Called when a read no longer fails in this way.
    pub(crate) fn note_good_read(&self, place: Place, failure: ReadFailure) {
        self.known.send_modify(|known| {
            known.failed_reads.retain(|other, how| (*other, *how) != (place, failure));
            let Some(verdict) = known.verdict.as_mut().filter(|_| failure == ReadFailure::Mismatch) else { return };
            Arc::make_mut(verdict).pages.retain(|offset, _| (FileKind::Database, *offset) != place);
            if !known.failed_reads.values().any(|how| *how == failure) {
                known.is_in_doubt = true;
                self.request_check();
            }
        });
    }
}

impl KnownCorruption {
    fn is_corrupt(&self) -> bool {
        self.verdict.is_some() || !self.faults.is_empty()
    }

    fn note_failed_read(&mut self, place: Place, failure: ReadFailure) {
        if self.failed_reads.len() < FAILED_READS_MAX && self.failed_reads.get(&place) != Some(&ReadFailure::Mismatch) {
            self.failed_reads.insert(place, failure);
        }
    }
}

impl Store {
    fn save(&mut self, verdict: Option<Arc<CorruptionVerdict>>) {
        if verdict != self.saved || self.health.is_failing(SAVE) {
            self.health.note(SAVE, &verdict::store(&self.state, verdict.as_deref(), &self.health));
            self.saved = verdict;
        }
    }
}

/// Whether an error, or one of its causes, means that a file is corrupt.
pub(crate) fn means_corruption(error: &(dyn std::error::Error + 'static)) -> bool {
    let mut next = Some(error);
    while let Some(error) = next {
        if error.downcast_ref::<rusqlite::Error>().is_some_and(is_corruption)
            || error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::InvalidData)
            || matches!(error.downcast_ref(), Some(ApplyError::Bookkeeping(_)))
        {
            return true;
        }
        // The log has checksums, so an entry that cannot be decoded comes from another version, and is the same on all
        // members.
        if matches!(error.downcast_ref(), Some(ApplyError::Entry { .. })) {
            return false;
        }
        next = error.source();
    }
    false
}
