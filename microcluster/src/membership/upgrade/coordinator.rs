//! A member's background upgrade task. It records the member's versions, tracks the cluster's, and
//! applies schema migrations while the member is the leader.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use microcluster_client::{Backoff, DeclarationDifference};

use super::Replica;
use super::sqlite_row_reconciliation::LEFT_OUT;
use super::{Standing, TooOld, Upgrades, VersionView};
use crate::db::{
    self, AsInternal, Consistency, HeldTable, Level, NodeId, ResponseTimeout, RestoreEpoch, Upgrade, Watch, level,
    level_in,
};
use crate::membership::observation::fan_out;
use crate::membership::tables::migrations::{self, MigrationRecord};
use crate::membership::tables::{members, settings};
use crate::supervisor::Task;

/// The table with the versions of the cluster.
const TABLE: &str = "core_schema";
/// The tables that determine the next step.
const DECIDING_TABLES: [&str; 4] = [TABLE, migrations::TABLE, "core_cluster_members", "core_cluster_settings"];
/// How often the task runs without a change.
const INTERVAL: Duration = Duration::from_secs(10);
/// Pause before the first retry. It doubles with each failure of the same update.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const BACKOFF: Backoff = Backoff::new(RETRY_PAUSE, Duration::from_mins(10));
/// Pause before the next comparison of all members, while an upgrade to another SQLite waits for equal rows.
const SETTLE_PAUSE: Duration = Duration::from_secs(2);
/// Pause after a change, so that one run handles many changes.
const PAUSE: Duration = Duration::from_millis(50);
/// Timeout for asking the leader why a migration fails.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for asking a responsive member for its migrations. It is long, because a late member counts as agreeing.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(30);

/// The advice that follows the error of a failed migration.
pub(super) const ROLL_BACK: &str = "; roll back to the previous version, or install one with a corrected migration";
/// The same after a restore.
pub(super) const CORRECT_OR_UNDO: &str =
    "; correct the restored rows with `microctl sql`, or revert the restore with `microctl restore --undo`";

struct Coordinator {
    upgrades: Arc<Upgrades>,
    /// Whether this member's row has its versions.
    is_recorded: bool,
    /// The declarations that only some members had in the last step.
    differences: Vec<DeclarationDifference>,
    postponed: Option<Postponed>,
    /// When this member last transferred leadership.
    transferred: Option<Instant>,
    /// Since when this member has led a cluster below the version floor.
    converting_since: Option<Instant>,
}

/// A migration that has failed, or that waits because the rows of some members differ.
#[derive(Debug, PartialEq, Eq)]
struct Postponed {
    to: Level,
    /// When the next retry is due.
    next: Instant,
    backoff: Backoff,
}

/// Runs until the member stops. Once the member has the versions of its cluster, they change only with a restore.
pub(crate) async fn coordinate_upgrades(upgrades: Arc<Upgrades>, task: Arc<Task>) -> Result<(), TooOld> {
    let (mut changes, mut restores) =
        (upgrades.system_db.applied_index_watch(), upgrades.system_db.watch_rows([TABLE, migrations::TABLE]));
    let (mut deciding, mut raft) = (upgrades.system_db.watch_rows(DECIDING_TABLES), upgrades.system_db.status_watch());
    let mut rows = upgrades.system_db.watch_rows(["core_cluster_members"]);
    let mut published = upgrades.standing.subscribe();
    let mut coordinator = Coordinator {
        upgrades: upgrades.clone(),
        is_recorded: false,
        differences: Vec::new(),
        postponed: None,
        transferred: None,
        converting_since: None,
    };
    loop {
        changes.mark_unchanged();
        let pause = match task.note(coordinator.step().await) {
            Some(Standing::TooOld(too_old)) => return Err(too_old),
            Some(Standing::Current)
                if coordinator.is_recorded && coordinator.differences.is_empty() && !upgrades.has_to_declare() =>
            {
                let changed = tokio::select! {
                    changed = upgrades.other_versions(&mut restores) => changed,
                    changed = upgrades.other_declarations(&mut rows) => changed,
                    // Another task has compared the versions during a restore, which may be over by now.
                    _ = published.wait_for(|standing| *standing != Standing::Current) => Ok(()),
                };
                match changed {
                    Ok(()) => continue,
                    Err(db::Error::ShuttingDown) => return Ok(()),
                    Err(error) => task.failed(&error.to_string()),
                }
                None
            }
            standing => standing.map(|standing| coordinator.pause(standing)),
        };
        // A member may serve like this for days, so the writes of its application do not wake the task.
        let is_calm = coordinator.is_recorded && upgrades.check(Replica::Serving).is_ok();
        tokio::select! {
            () = task.retry_due() => {}
            () = tokio::time::sleep(pause.unwrap_or_default()), if pause.is_some() => {}
            () = upgrades.upgraded.notified() => {}
            changed = changes.changed(), if !is_calm => if changed.is_err() { return Ok(()) },
            changed = deciding.changed() => if changed.is_err() { return Ok(()) },
            changed = raft.changed() => if changed.is_err() { return Ok(()) },
        }
        tokio::time::sleep(PAUSE).await;
    }
}

impl Coordinator {
    async fn step(&mut self) -> Result<Standing, db::Error> {
        let upgrades = self.upgrades.clone();
        upgrades.end_restore_epoch().await?;
        let mut standing = upgrades.refresh().await?;
        if upgrades.cluster().internal < Level::FLOOR && !matches!(standing, Standing::TooOld(_)) {
            self.convert().await?;
            standing = upgrades.refresh().await?;
            if upgrades.cluster().internal < Level::FLOOR {
                return Ok(standing);
            }
        }
        if matches!(standing, Standing::Waits(_)) && upgrades.last_check.lock().may_be_stale {
            upgrades.catch_up().await?;
            standing = upgrades.refresh().await?;
        }
        if matches!(standing, Standing::Waits(_)) && upgrades.create_feeds().await? {
            standing = upgrades.refresh().await?;
        }
        let serving = match standing {
            Standing::TooOld(_) | Standing::Mismatch(_) => return Ok(standing),
            Standing::Current | Standing::Ahead(_) => BTreeSet::new(),
            Standing::Waits(_) => upgrades.serving_voters().await?,
        };
        upgrades.system_db.internal().avoid_leadership(!serving.is_empty());
        // Before the versions, which can start a migration that needs the new names.
        upgrades.record_declarations().await?;
        if !self.is_recorded {
            self.is_recorded = upgrades.record_versions().await?;
        }
        if !upgrades.system_db.status().is_leader() {
            self.postponed = None;
        } else if !self.transfer_leadership(&serving).await? {
            self.apply_due_updates().await?;
            upgrades.end_restore_epoch().await?;
        }
        let mut standing = upgrades.refresh().await?;
        if standing.serves() {
            upgrades.system_db.internal().avoid_leadership(false);
        }
        if matches!(standing, Standing::Waits(_)) && upgrades.is_left_out().await? {
            upgrades.system_db.internal().mark_for_rebuild(LEFT_OUT.to_owned()).await;
        } else if standing.due().is_some() && !upgrades.system_db.status().is_leader() {
            upgrades.count_returned(&upgrades.view().await?).await?;
            upgrades.set_error(upgrades.error_of_leader().await);
        }
        if self.is_recorded {
            upgrades.record_later_texts().await?;
        }
        self.differences = upgrades.compare_declarations(&self.differences).await?;
        Ok(standing)
    }

    /// Takes the next step of the [conversion](super::conversion).
    async fn convert(&mut self) -> Result<(), db::Error> {
        let upgrades = self.upgrades.clone();
        upgrades.system_db.internal().avoid_leadership(true);
        if upgrades.meets_earlier_version().await? {
            self.converting_since = None;
            return Ok(());
        }
        // The migrations can be compared only with a replica that has all committed entries.
        upgrades.catch_up().await?;
        if !upgrades.system_db.status().is_leader() {
            self.converting_since = None;
            return Ok(());
        }
        let waited = self.converting_since.get_or_insert_with(Instant::now).elapsed();
        upgrades.convert(waited).await.inspect_err(|error| {
            if !is_transient(error) {
                tracing::error!(%error, "cannot convert the cluster; trying again");
            }
        })
    }

    /// How long to wait for a change before the next step.
    fn pause(&self, mut standing: Standing) -> Duration {
        // Poll while an upgrade is due, because a failed attempt on the leader changes nothing in this replica.
        let is_converting = self.upgrades.cluster().internal < Level::FLOOR;
        let usual = if is_converting || standing.due().is_some() { RETRY_PAUSE } else { INTERVAL };
        self.postponed
            .as_ref()
            .map_or(usual, |update| update.next.saturating_duration_since(Instant::now()).clamp(PAUSE, INTERVAL))
    }

    /// Transfers leadership to a responsive voter in `serving`, so that the application's work on the
    /// leader continues. Returns whether it did.
    async fn transfer_leadership(&mut self, serving: &BTreeSet<NodeId>) -> Result<bool, db::Error> {
        if serving.is_empty() || self.transferred.is_some_and(|at| at.elapsed() < INTERVAL) {
            return Ok(false);
        }
        let upgrades = &self.upgrades;
        let rows = upgrades.view().await?.rows;
        let serving = rows.iter().filter(|row| serving.contains(&row.id));
        let responses = fan_out::each(serving, async |row| upgrades.liveness.is_alive(row).await.then_some(())).await;
        let responding: BTreeSet<NodeId> = responses.into_keys().collect();
        if responding.is_empty() {
            return Ok(false);
        }
        self.transferred = Some(Instant::now());
        tracing::info!(to = ?responding, "transferring leadership while this member waits for an upgrade");
        if let Err(e) = upgrades.system_db.internal().transfer_leadership_to(&responding).await {
            tracing::warn!(error = %e, "cannot transfer leadership");
            return Ok(false);
        }
        Ok(true)
    }

    /// Applies the updates that all members have, in one log entry, which checks the rows again.
    async fn apply_due_updates(&mut self) -> Result<(), db::Error> {
        let upgrades = &self.upgrades;
        if upgrades.awaits_import() {
            return Ok(());
        }
        let mut view = upgrades.view().await?;
        if upgrades.drop_unresponsive_joiners(&view).await? {
            view = upgrades.view().await?;
        }
        let from = view.cluster.clone();
        let Some(mut to) = view.due(&upgrades.local.versions.level()) else {
            self.postponed = None;
            return Ok(());
        };
        if view.restore_epoch.awaits_migrations() {
            let held = upgrades.system_db.read(Consistency::Local, HeldTable::all).await?;
            held.iter().for_each(|held| held.limit(&mut to));
            if !from.is_behind(&to) || to.is_behind(&from) {
                return Ok(());
            }
        }
        if self.postponed.as_ref().is_some_and(|update| update.to == to && Instant::now() < update.next) {
            return Ok(());
        }
        // The replica may have changed since the standing was computed.
        let (check, lists) = (upgrades.check_migrations().await?, &upgrades.migration_lists);
        if check.mismatch.is_some() || check.level != from || !lists.can_reach(&to) {
            return Ok(());
        }
        if !upgrades.are_still_absent(&view).await? {
            return Ok(());
        }
        // A restore repeats migrations that the cluster has had, and whose accepted texts may differ.
        if !view.restore_epoch.awaits_migrations()
            && let Some(difference) = upgrades.differing_migration(&view, &to).await
        {
            self.postponed = Some(Postponed { to, next: Instant::now() + SETTLE_PAUSE, backoff: BACKOFF });
            upgrades.set_error(Some(difference));
            return Ok(());
        }
        let finally = if from.sqlite == to.sqlite {
            String::new()
        } else {
            let Some(finally) = upgrades.reconcile_rows(&view).await? else {
                // The pause is necessary, because the comparison writes a log entry, which wakes this task.
                self.postponed = Some(Postponed { to, next: Instant::now() + SETTLE_PAUSE, backoff: BACKOFF });
                return Ok(());
            };
            finally
        };
        let finally = check.record.additions(lists, &to).map_or_else(String::new, |record| record + ";\n") + &finally;
        upgrades.forget_absent_declarations(&view).await?;
        let unless = members::any_behind(&to, view.absent.keys().copied());
        let is_repeated = to.updates() <= upgrades.system_db.read(Consistency::Local, settings::migrations_had).await?;
        let updates = upgrades.updates(from.clone(), to.clone());
        let upgrade = Upgrade { unless: &unless, finally: &finally, is_repeated, ..updates };
        let begun = Instant::now();
        match upgrades.upgrade_with_jumps(upgrade).await {
            Ok(is_applied) => {
                self.postponed = None;
                upgrades.set_error(None);
                // Otherwise another leader has applied it, or a row has changed.
                if is_applied {
                    tracing::info!(%from, %to, "the cluster was upgraded");
                    for row in view.rows.iter().filter(|row| view.absent.contains_key(&row.id)) {
                        tracing::warn!(member = %row.identity.name, "the upgrade proceeded without a member");
                    }
                }
                Ok(())
            }
            Err(e) if is_transient(&e) => Err(e),
            // The cluster stays as it is until an operator fixes the rows or installs another version.
            Err(e) => {
                let divergence = upgrades.system_db.internal().divergence().current().filter(|_| is_unrepeatable(&e));
                let e =
                    divergence.map_or_else(|| e.to_string(), |it| format!("the leader has diverged: {}", it.reason));
                let now = Instant::now();
                let mut failed = Postponed::again(self.postponed.take(), to.clone(), now);
                if view.restore_epoch.awaits_migrations() {
                    failed.shorten_for_outage(begun, now);
                }
                let again_in = failed.next - now;
                tracing::error!(%from, %to, error = %e, ?again_in, "an upgrade cannot be applied");
                self.postponed = Some(failed);
                let advice = if view.restore_epoch.awaits_migrations() { CORRECT_OR_UNDO } else { ROLL_BACK };
                upgrades.set_error(Some(format!("{e}{advice}")));
                Ok(())
            }
        }
    }
}

impl Postponed {
    /// While no member serves, only the operator's corrections need the pause. They get at least half of the time.
    fn shorten_for_outage(&mut self, begun: Instant, now: Instant) {
        self.next = self.next.min(now + INTERVAL.max(now - begun));
    }

    /// Doubles the pause after each failure of the same update.
    fn again(before: Option<Postponed>, to: Level, now: Instant) -> Postponed {
        let mut backoff = before.filter(|update| update.to == to).map_or(BACKOFF, |update| update.backoff);
        Postponed { to, next: now + backoff.next_delay(), backoff }
    }
}

impl Upgrades {
    /// Transfers leadership to another voter before this member stops, preferably to one that serves.
    pub async fn transfer_leadership(&self) -> Result<(), db::Error> {
        self.system_db.internal().transfer_leadership_to(&self.serving_voters().await?).await
    }

    /// The other voters that are known to be serving.
    async fn serving_voters(&self) -> Result<BTreeSet<NodeId>, db::Error> {
        let view = self.view().await?;
        let level =
            if self.check(Replica::Serving).is_ok() { self.local.versions.level() } else { view.cluster.clone() };
        Ok(view.voters_at(&level, self.local.id))
    }

    /// Waits until the cluster's versions differ from this member's, or its migration record changes. A restore can
    /// bring back tables that lack the newest migrations, or that have had others.
    async fn other_versions(&self, restores: &mut Watch) -> Result<(), db::Error> {
        loop {
            restores.changed().await?;
            let read = self
                .system_db
                .read(Consistency::Local, |db| Ok((level(db)?, MigrationRecord::read(db)?, RestoreEpoch::read(db)?)));
            let (cluster, record, epoch) = read.await?;
            // The migrations may have run already. This member ends their epoch if it becomes the leader.
            if !cluster.is_same(&self.local.versions.level())
                || record != self.last_check.lock().record
                || epoch.awaits_migrations()
            {
                return Ok(());
            }
        }
    }

    async fn catch_up(&self) -> Result<(), db::Error> {
        self.system_db.linearize().await?;
        self.has_caught_up.store(true, Ordering::Release);
        Ok(())
    }

    /// Records the versions of this member in its row; returns whether they are there now. From then on, the cluster
    /// cannot upgrade beyond them.
    async fn record_versions(&self) -> Result<bool, db::Error> {
        self.catch_up().await?;
        let (local, id) = (self.local.versions.clone(), self.local.id);
        let view = self.view().await?;
        let Some(row) = view.row(id) else { return Ok(false) };
        let before = row.versions.clone();
        if local == before {
            return Ok(true);
        }
        let since = self.applied_at_start;
        let recorded = self.system_db.local_transaction(move |tx| {
            // The cluster may have been upgraded meanwhile.
            if local.level().is_behind(&level_in(tx)?) {
                return Ok(false);
            }
            if local.sqlite != before.sqlite {
                members::set_sqlite(tx, id, local.sqlite, since)?;
            }
            if local.modules != before.modules {
                members::set_modules(tx, id, &local.modules)?;
            }
            members::set_versions(tx, id, &local)
        });
        recorded.await
    }

    /// Drops joiners that do not respond, if only joiners delay the upgrade; returns whether it dropped any. They have
    /// no vote yet, and can use their tokens again.
    async fn drop_unresponsive_joiners(&self, view: &VersionView) -> Result<bool, db::Error> {
        let mut is_any_dropped = false;
        for row in view.delaying_joiners(&self.local.versions.level()) {
            if !self.local.responds(row).await {
                let member = &row.identity.name;
                tracing::warn!(%member, "dropping an unresponsive joiner that delays an upgrade");
                let _membership = self.membership.changes.lock().await;
                is_any_dropped |= self.membership.drop_joiner(row.id).await?;
            }
        }
        Ok(is_any_dropped)
    }

    /// Names a migration up to `to` of which a responding member has another text.
    async fn differing_migration(&self, view: &VersionView, to: &Level) -> Option<String> {
        let (mut own, later) = (self.migration_lists.pending(&view.cluster), self.migration_lists.pending(to));
        own.retain(|key, _| !later.contains_key(key));
        let others = view.counted().filter(|row| row.id != self.local.id && !own.is_empty());
        let differences = fan_out::each(others, async |row: &members::MemberRow| {
            let client = self.local.client(row.identity.address).timeout(COMPARISON_TIMEOUT);
            let report = self.local.while_responsive(row, ResponseTimeout::LONG_WORK, client.daemon_status());
            let report = report.await?.ok()?;
            let theirs = report.upgrade.or(report.coming_upgrade)?.migrations;
            let (key, _) = own.iter().find(|(key, sum)| theirs.get(*key).is_some_and(|other| other != *sum))?;
            let (one, other, key) = (&self.local.name, &row.identity.name, key.trim_start_matches('/'));
            Some(format!("{one} and {other} have different texts as migration {key}; install the same release on both"))
        });
        differences.await.into_values().next()
    }

    /// Asks the leader why it cannot apply the updates.
    async fn error_of_leader(&self) -> Option<String> {
        let client = self.local.leader_client(&self.system_db.status())?;
        let report = client.timeout(ASK_TIMEOUT).daemon_status().await.ok()?;
        report.upgrade.or(report.coming_upgrade)?.error
    }

    /// Stores why the migrations cannot be applied, if they are all that this member is waiting for.
    pub(super) fn set_error(&self, error: Option<String>) {
        self.standing.send_if_modified(|standing| match standing.due() {
            Some(waits) if waits.error != error => {
                waits.error = error;
                true
            }
            _ => false,
        });
    }
}

/// Whether an error has nothing to do with the updates, so that a retry may succeed.
fn is_transient(error: &db::Error) -> bool {
    use db::Error::{Busy, Conflict, Damaged, Fatal, NoQuorum, NotLeader, OutcomeUnknown, ResultLost, ShuttingDown};
    matches!(
        error,
        Busy { .. }
            | Conflict { .. }
            | Damaged { .. }
            | Fatal(_)
            | NoQuorum { .. }
            | NotLeader { .. }
            | OutcomeUnknown { .. }
            | ResultLost
            | ShuttingDown
    ) && !is_unrepeatable(error)
}

/// Whether a write has succeeded in its first run, and failed when the leader applied it.
fn is_unrepeatable(error: &db::Error) -> bool {
    matches!(error, db::Error::OutcomeUnknown { waited } if waited.is_zero())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::upgrade::WaitsForUpgrade;
    use crate::testing::{Cluster, eventually};

    #[tokio::test]
    async fn a_standing_that_another_task_has_published_is_checked_again() {
        let cluster = Cluster::start(1, |builder| builder).await;
        let upgrades = cluster.member(0).state().joined_node().unwrap().upgrades.clone();
        // At first, the coordinator may still have work that refreshes the standing anyway.
        for _ in 0..5 {
            upgrades.standing.send_replace(Standing::Waits(WaitsForUpgrade::default()));
            eventually("the member serves", async || upgrades.check(Replica::Serving).map_err(|_| "it waits")).await;
        }
    }

    #[test]
    fn an_outage_limits_the_pause_to_the_time_of_an_attempt() {
        let begun = Instant::now();
        for (attempt, pause) in [(1, 10), (60, 60), (900, 600)] {
            let now = begun + Duration::from_secs(attempt);
            let mut failed = Postponed { to: Level::default(), next: now + Duration::from_mins(10), backoff: BACKOFF };
            failed.shorten_for_outage(begun, now);
            assert_eq!((failed.next - now).as_secs(), pause);
        }
    }

    #[test]
    fn the_pause_doubles_with_each_failure_of_an_update() {
        let now = Instant::now();
        let to = Level { external: 2, ..Level::default() };
        let mut failed = Postponed::again(None, to.clone(), now);
        for limit in [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 600, 600].map(Duration::from_secs) {
            assert!((limit / 2..=limit).contains(&(failed.next - now)));
            failed = Postponed::again(Some(failed), to.clone(), now);
        }
        let other = Level { external: 3, ..to };
        assert!(
            Postponed::again(Some(failed), other, now).next <= now + RETRY_PAUSE,
            "another update begins with the first pause"
        );
    }
}
