//! Compares all replicas, and stores the result. A member that finds itself wrong there records its divergence, and
//! then asks for its rebuild (`rebuild/permit.rs`).

use std::sync::Arc;
use std::time::Duration;

use rusqlite::Connection;
use tokio::time::Instant;

use crate::db::{self, AsInternal, Comparison, Consistency, Database, Divergence, Verdict};
use crate::membership::local::LocalMember;
use crate::membership::tables::comparison::{Rows, StoredComparison};
use crate::membership::tables::{events, settings};
use crate::membership::upgrade::Upgrades;
use crate::repair::recovery_counters;
use crate::supervisor::{Attempt, FirstRun, Period, Periodic, RetryPolicy, Schedule, Task};

/// The maximum delay from startup to the first comparison, so that it also runs on a daemon that restarts daily.
const VERIFY_FIRST: Duration = Duration::from_mins(10);
/// The setting for [`repaired_at`].
const REPAIRED_AT: &str = "repaired_at";

/// Compares the members once per `interval` while this member leads, until the tasks are stopped.
pub(crate) async fn detect_divergence(
    local: Arc<LocalMember>,
    upgrades: Arc<Upgrades>,
    interval: Duration,
    task: Arc<Task>,
) {
    let (since, wait) = (Instant::now(), interval.min(VERIFY_FIRST));
    task.repeat(DivergenceCheck { local, upgrades, interval, since, wait, has_failed: false }).await;
}

struct DivergenceCheck {
    local: Arc<LocalMember>,
    upgrades: Arc<Upgrades>,
    interval: Duration,
    /// The next comparison is due `wait` after `since`, so the duration of one does not postpone the next.
    since: Instant,
    wait: Duration,
    has_failed: bool,
}

impl Periodic for DivergenceCheck {
    const SCHEDULE: Schedule = Schedule {
        first_run: FirstRun::WhenDue,
        policy: RetryPolicy { warn_after: Duration::ZERO, ..RetryPolicy::WARNING },
        ..Schedule::HOUSEKEEPING
    };

    fn period(&self) -> Period {
        Period::After(self.wait.saturating_sub(self.since.elapsed()))
    }

    /// A former leader clears its failure immediately, because the comparisons are no longer its job.
    async fn triggered(&mut self) -> bool {
        if !self.has_failed {
            return std::future::pending().await;
        }
        let mut status = self.local.system_db.status_watch();
        status.wait_for(|status| !status.is_leader()).await.is_ok()
    }

    async fn run(&mut self) -> Attempt {
        self.has_failed = false;
        if self.since.elapsed() < self.wait {
            return Attempt::Succeeded;
        }
        (self.since, self.wait) = (Instant::now(), self.interval);
        if !self.local.system_db.status().is_leader() {
            return Attempt::Succeeded;
        }
        match db::periodic(verify(&self.local, &self.upgrades)).await.map(|found| found.verification) {
            Ok(found) if found.members.iter().all(|(_, _, verdict)| *verdict == Verdict::Same) => {
                tracing::info!(index = found.index, "all members hold the same data");
            }
            Ok(found) => {
                tracing::warn!(index = found.index, members = ?found.members, "members differ or could not be compared")
            }
            Err(e) => {
                self.has_failed = true;
                return Attempt::Failed(format!("cannot compare the members: {e}"));
            }
        }
        Attempt::Succeeded
    }
}

/// Checks and compares the data of all members, and triggers a rebuild of those that are corrupt or differ from the
/// majority.
pub async fn verify(local: &LocalMember, upgrades: &Upgrades) -> Result<Comparison, db::Error> {
    let was_upgrading = upgrades.applies_differently().await?;
    let digests = local.system_db.internal().digests().await?;
    // During an upgrade of SQLite, each member has indexed other rows with the new version.
    let mut comparison = if was_upgrading { digests } else { digests.with_indexes() }.comparison(None);
    if was_upgrading || upgrades.applies_differently().await? {
        let reason = "members may differ until the upgrade is complete, because their versions of SQLite differ";
        comparison.verification.internal_mut().excuse(reason);
    }
    if let Some(findings) = comparison.warnings.get(&local.id) {
        tracing::warn!(findings, "SQLite's integrity check has findings that ordinary SQL can cause");
    }
    report_corruption(local, &comparison).await;
    let before = stored(local).await?;
    store(local, &before, before.followed_by(&comparison), before.repair.is_some()).await?;
    Ok(comparison)
}

/// The result of the last comparison, from the local replica.
pub async fn stored(local: &LocalMember) -> Result<StoredComparison, db::Error> {
    local.system_db.read(Consistency::Local, StoredComparison::read).await
}

/// Tells the corrupt members what the comparison has found.
pub(super) async fn report_corruption(local: &LocalMember, comparison: &Comparison) {
    let found = &comparison.verification;
    let corrupt = found.members.iter().filter(|(.., verdict)| matches!(verdict, Verdict::Damaged(_))).collect();
    local.system_db.internal().condemn(found.index, corrupt).await;
}

/// Replaces the stored result, and adds an event if members newly differ without a majority.
///
/// `is_repairing` says that an operator has given up rows. Their numbers must not be issued again, and subscribers must
/// read the data again. So the numbers jump, but only once no member can serve those rows.
pub(super) async fn store(
    local: &LocalMember,
    before: &StoredComparison,
    now: StoredComparison,
    is_repairing: bool,
) -> Result<(), db::Error> {
    if (&now.members, now.repair) == (&before.members, before.repair) {
        return Ok(());
    }
    let undecided = |comparison: &StoredComparison| {
        let members = comparison.differing(|_| true).into_iter().filter(|member| member.rows == Rows::Undecided);
        members.map(|member| member.name.as_str()).collect::<Vec<_>>().join(", ")
    };
    let (names, mut statements) = (undecided(&now), vec![now.store()]);
    if !names.is_empty() && names != undecided(before) {
        statements.push(events::replicas_differ(None, &format!("{names}, at log entry {}", now.index)));
    }
    if is_repairing && now.repair.is_none() && now.members.values().all(|member| member.rows == Rows::Correct) {
        statements.extend(local.system_db.read(Consistency::Local, recovery_counters::jump_statements).await?);
    }
    local.system_db.batch(statements).await?;
    adopt(local, &now).await
}

/// Records in this member's replica what a comparison says about it.
pub(super) async fn adopt(local: &LocalMember, comparison: &StoredComparison) -> Result<(), db::Error> {
    let database = local.system_db.internal();
    let Some(own) = comparison.members.get(&local.id) else { return Ok(()) };
    match (own.rows, database.divergence().is_known()) {
        (Rows::Wrong, false) => {
            database.mark_diverged(own.index, own.evidence()).await?;
            note_repair(local, own.index).await
        }
        (Rows::Correct, true) => {
            note_repair(local, own.index).await?;
            database.accept_replica(own.index).await
        }
        _ => Ok(()),
    }
}

/// The log index of the last comparison that has decided whose rows are correct. A backup from before that index may
/// have wrong rows, or be followed by a write that no member could repeat.
pub async fn repaired_at(database: &Database) -> Result<u64, db::Error> {
    database.read(Consistency::Local, last_repair).await
}

/// As [`repaired_at`], for any copy of the database.
pub(crate) fn last_repair(db: &Connection) -> rusqlite::Result<u64> {
    let rows = settings::all(db)?.unwrap_or_default();
    Ok(rows.get(REPAIRED_AT).and_then(|index| index.parse().ok()).unwrap_or(0))
}

async fn note_repair(local: &LocalMember, index: u64) -> Result<(), db::Error> {
    // Write only a higher index, because each write to the settings makes the members adopt the comparison again.
    if repaired_at(&local.system_db).await? < index {
        local.system_db.execute(settings::PUT, (REPAIRED_AT, index.to_string())).await?;
    }
    Ok(())
}

/// Adopts each stored comparison, and adds an event when this member diverges.
pub(crate) async fn follow_comparisons(local: Arc<LocalMember>, task: Arc<Task>) {
    let mut settings = local.system_db.watch_rows(["core_cluster_settings"]);
    let (mut divergence, mut reported) = (local.system_db.internal().divergence().subscribe(), None);
    loop {
        let followed = async {
            adopt(&local, &stored(&local).await?).await?;
            let current = divergence.borrow_and_update().clone();
            if let Some(Divergence { reason, .. }) = current.as_ref().filter(|_| current != reported) {
                local.system_db.batch(vec![events::replicas_differ(Some(&local.name), reason)]).await?;
            }
            reported = current;
            Ok::<_, db::Error>(())
        };
        task.note(followed.await);
        tokio::select! {
            () = task.retry_due() => {}
            changed = settings.changed() => if changed.is_err() { return },
            changed = divergence.changed() => if changed.is_err() { return },
        }
    }
}
