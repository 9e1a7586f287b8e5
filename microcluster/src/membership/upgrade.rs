//! Rolling upgrades. Every member records its versions in its row, and the leader applies the schema
//! migrations once all members have them. Until then, a newer member serves at the cluster's versions
//! if it can, and otherwise waits.
//!
//! Each step depends only on the rows and the replicated versions, so members can restart in any order
//! and the leader can change meanwhile. A waiting leader transfers leadership to a serving member if it
//! can.
//!
//! Recording fails if the cluster is ahead, because the binary is too old. The leader's entry includes the feed
//! triggers and rechecks the rows, so a stale leader is harmless. A skipped member that returns with an old binary
//! learns from the log that it is outdated. That is why a member becomes ready only after it has caught up.
//!
//! No code serves a cluster below [`Level::FLOOR`], the level of the previous release. The leader converts an older
//! cluster in one entry (`upgrade/conversion.rs`), once no member runs an earlier version (`db/raft/version_floor.rs`).
//! Until then, only the routes and tasks that lead to the first quorum or show the state run.
//!
//! The conversion waits up to 10 s for the members that have not started yet. An upgrade of SQLite has no migration
//! timeout, because it compares all replicas and rebuilds all indexes.
//!
//! A release must work with the previous release's internal tables, so code that needs newer ones checks `has_version`.

mod absent_members;
mod conversion;
mod coordinator;
mod declarations;
mod feed_triggers;
mod journals;
mod migration_readiness;
mod pending_jumps;
mod replica_needs;
mod report;
mod restore_epoch;
mod sqlite_row_reconciliation;
mod version_compatibility;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use microcluster_client::{Name, UpgradeStatus};
use parking_lot::Mutex;
use tokio::sync::{Notify, OnceCell, watch};

use self::journals::MigrationCheck;
use self::version_compatibility::VersionView;
use crate::db::{self, AsInternal, Consistency, Database, Level, ModuleSchemas, SchemaUpdate, Upgrade};
use crate::error::Error;
use crate::membership::changes::{Announcer, MembershipChanges};
use crate::membership::local::LocalMember;
use crate::membership::observation::liveness::Liveness;
use crate::membership::tables::machines;
use crate::membership::tables::migrations::{MigrationLists, MigrationRecord};
use crate::membership::tables::schema::INTERNAL;

pub(crate) use coordinator::coordinate_upgrades;
pub(crate) use feed_triggers::{Script, Triggers};
pub(crate) use replica_needs::Replica;
pub(crate) use version_compatibility::serves_since;

/// This member's standing in a rolling upgrade, and the migrations that it applies as the leader.
pub(crate) struct Upgrades {
    local: Arc<LocalMember>,
    system_db: Database,
    /// For the application's tables, also between a restore and its migrations.
    app_db: Database,
    /// The same, but it waits for those migrations.
    migrated_db: Database,
    triggers: Arc<dyn Triggers>,
    liveness: Arc<Liveness>,
    membership: Arc<MembershipChanges>,
    announcer: Arc<Announcer>,
    /// Whether this member has the versions of its cluster.
    standing: watch::Sender<Standing>,
    /// The cluster level from which `standing` was computed.
    cluster: Mutex<Level>,
    /// The running members of an earlier version that keep this member from converting its cluster.
    earlier_members: Mutex<Vec<String>>,
    /// The comparison of migrations from which `standing` was computed.
    last_check: Mutex<MigrationCheck>,
    /// Whether the replica has caught up with its leader since this process started.
    has_caught_up: AtomicBool,
    /// Set once a wait has seen the replica at the version floor.
    converted: OnceCell<()>,
    /// Holds the migrations of a new cluster back until it has the imported tables.
    awaits_import: AtomicBool,
    /// Whether this process has recorded its SQL functions and collations.
    has_declared: AtomicBool,
    /// Held while `standing` is updated.
    refreshing: tokio::sync::Mutex<()>,
    /// Wakes the upgrade coordinator after another member was upgraded.
    upgraded: Notify,
    /// The last log entry that was applied when this process began.
    applied_at_start: u64,
    /// The lowest level of a cluster in which this member serves.
    serves_since: Level,
    /// The application's schema updates.
    pub external_schema: Vec<SchemaUpdate>,
    /// The schema updates of the application's modules.
    pub module_schemas: ModuleSchemas,
    pub migration_lists: Arc<MigrationLists>,
}

/// What the application contributes to an upgrade.
pub(crate) struct UpgradeParts {
    pub app_db: Database,
    pub triggers: Arc<dyn Triggers>,
    /// The lowest level of a cluster in which this member serves.
    pub serves_since: Level,
    pub external_schema: Vec<SchemaUpdate>,
    pub module_schemas: ModuleSchemas,
}

/// How the versions of this member compare with those of its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    /// The versions are the same.
    Current,
    /// The member is newer, and serves with the versions of the cluster.
    Ahead(WaitsForUpgrade),
    /// The member is newer, and cannot serve before the upgrade of the cluster.
    Waits(WaitsForUpgrade),
    /// The member is older.
    TooOld(TooOld),
    /// The member's migrations contradict the applied ones, for this reason. It neither serves nor migrates.
    Mismatch(String),
}

/// A member with older versions than its cluster.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this daemon is too old for its cluster: it has {daemon}, the cluster has {cluster}; install the version that the \
     other members have{}",
    lacking(.daemon, .cluster)
)]
pub(crate) struct TooOld {
    pub daemon: Level,
    pub cluster: Level,
    /// The cluster was upgraded without this member. Otherwise the member had the new versions, and was downgraded.
    pub is_left_behind: bool,
}

/// What the upgrade of the cluster waits for.
#[derive(Clone, Debug, Default, PartialEq, Eq, thiserror::Error)]
#[error("Database is waiting for an upgrade{}", self.reason())]
pub(crate) struct WaitsForUpgrade {
    /// The members with older versions. If there are none, the leader is about to apply the updates.
    pub members: Vec<Name>,
    /// Why the leader cannot apply the updates, if it has tried, or why the cluster cannot be converted.
    pub error: Option<String>,
}

impl Standing {
    fn serves(&self) -> bool {
        matches!(self, Standing::Current | Standing::Ahead(_))
    }

    /// The pending upgrade, if this member is newer than the cluster and no other member delays it.
    fn due(&mut self) -> Option<&mut WaitsForUpgrade> {
        match self {
            Standing::Ahead(waits) | Standing::Waits(waits) if waits.members.is_empty() => Some(waits),
            _ => None,
        }
    }
}

impl WaitsForUpgrade {
    /// The clause that completes a message about the upgrade with what it is waiting for.
    pub fn reason(&self) -> String {
        if let Some(error) = &self.error {
            return format!(", which fails: {error}");
        }
        if self.members.is_empty() {
            return String::new();
        }
        let names: Vec<&str> = self.members.iter().map(Name::as_str).collect();
        format!(": not upgraded yet: {}; `microctl cluster upgrade` shows the next step", names.join(", "))
    }
}

impl From<WaitsForUpgrade> for UpgradeStatus {
    fn from(waits: WaitsForUpgrade) -> UpgradeStatus {
        UpgradeStatus::new(waits.members, waits.error)
    }
}

impl Upgrades {
    pub fn new(
        local: Arc<LocalMember>,
        liveness: Arc<Liveness>,
        membership: Arc<MembershipChanges>,
        announcer: Arc<Announcer>,
        parts: UpgradeParts,
    ) -> Upgrades {
        Upgrades {
            system_db: local.system_db.clone(),
            local,
            liveness,
            membership,
            announcer,
            app_db: parts.app_db.internal().accepting_unmigrated(),
            migrated_db: parts.app_db.clone(),
            triggers: parts.triggers,
            // The member waits until the versions have been compared.
            standing: watch::Sender::new(Standing::Waits(WaitsForUpgrade::default())),
            cluster: Mutex::default(),
            earlier_members: Mutex::default(),
            last_check: Mutex::default(),
            has_caught_up: AtomicBool::new(false),
            converted: OnceCell::new(),
            awaits_import: AtomicBool::new(false),
            has_declared: AtomicBool::new(false),
            refreshing: tokio::sync::Mutex::new(()),
            upgraded: Notify::new(),
            // Raft has not filled in its status yet, so read the index from the watch.
            applied_at_start: (*parts.app_db.applied_index_watch().borrow()).max(1),
            serves_since: parts.serves_since,
            migration_lists: Arc::new(MigrationLists::new(&parts.external_schema, &parts.module_schemas)),
            external_schema: parts.external_schema.into_iter().map(machines::with_first_rows).collect(),
            module_schemas: parts.module_schemas,
        }
    }

    /// The level of the cluster. It follows the local replica within moments.
    pub fn cluster(&self) -> Level {
        self.cluster.lock().clone()
    }

    /// The pending upgrade, if this member is newer than its cluster and serves meanwhile.
    pub fn coming(&self) -> Option<WaitsForUpgrade> {
        match &*self.standing.borrow() {
            Standing::Ahead(waits) => Some(waits.clone()),
            _ => None,
        }
    }

    /// Compares the versions of this member with those of the cluster, according to the local replica.
    pub async fn refresh(&self) -> Result<Standing, db::Error> {
        // One at a time, so that an older result does not overwrite a newer one.
        let _refreshing = self.refreshing.lock().await;
        let has_caught_up = self.has_caught_up.load(Ordering::Acquire);
        let (view, level) = (self.view().await?, self.local.versions.level());
        let mut standing = view.standing(self.local.id, &level, &self.serves_since);
        if !matches!(standing, Standing::TooOld(_)) {
            let check = self.check_migrations().await?;
            if check.may_be_stale && view.rows.len() > 1 && !has_caught_up {
                standing = Standing::Waits(WaitsForUpgrade::default());
            } else if let Some(reason) = &check.mismatch {
                standing = Standing::Mismatch(reason.clone());
            }
            self.publish_check(check);
        }
        if standing.serves() && sqlite_row_reconciliation::has_unchecked_rows(&view, self.local.id, &level) {
            standing = Standing::Waits(WaitsForUpgrade::default());
        }
        if standing.serves()
            && let Some(waits) = self.waits_for_feeds(&view.cluster).await?
        {
            standing = Standing::Waits(waits);
        }
        if let (Standing::Waits(waits), Some(advice)) = (&mut standing, self.floor_advice(&view.cluster)) {
            waits.error = Some(advice);
        }
        self.cluster.lock().clone_from(&view.cluster);
        self.standing.send_if_modified(|before| {
            if let (Some(before), Some(waits)) = (before.due(), standing.due())
                && waits.error.is_none()
            {
                waits.error.clone_from(&before.error);
            }
            let is_new = *before != standing;
            if is_new {
                log(&standing, &level, &view.cluster);
                *before = standing.clone();
            }
            is_new
        });
        Ok(standing)
    }

    /// Whether this member's migrations contradict the applied ones.
    pub fn is_rejected(&self) -> bool {
        matches!(*self.standing.borrow(), Standing::Mismatch(_))
    }

    /// Whether a migration has failed, or this member's migrations differ from the cluster's.
    pub fn is_stuck(&self) -> bool {
        match &*self.standing.borrow() {
            Standing::Ahead(waits) | Standing::Waits(waits) => waits.error.is_some(),
            Standing::Mismatch(_) => true,
            Standing::Current | Standing::TooOld(_) => false,
        }
    }

    /// The handle for the SQL routes. While a migration fails, an operator can correct the rows, also restored ones.
    pub fn database_for_sql(&self) -> Database {
        if self.is_stuck() { self.app_db.clone() } else { self.migrated_db.clone() }
    }

    /// Whether the application can use tables with these versions.
    pub fn serves_at(&self, level: &Level) -> bool {
        !level.is_behind(&self.serves_since)
    }

    /// Why this member cannot serve with its migrations, if waiting for the other members will not help.
    pub fn failure(&self) -> Option<String> {
        let is_converted = self.cluster().internal >= Level::FLOOR;
        match &*self.standing.borrow() {
            Standing::Mismatch(reason) => Some(reason.clone()),
            // Below the floor, the error is advice for a conversion that needs this member.
            Standing::Waits(waits) if is_converted => waits.error.clone(),
            Standing::Current | Standing::Ahead(_) | Standing::Waits(_) | Standing::TooOld(_) => None,
        }
    }

    /// The cluster's level with the application's due migrations. It is the limit for a restore, because all members
    /// support it, even while the restore of an older file has set the cluster back.
    pub async fn restorable_level(&self) -> Result<Level, db::Error> {
        let view = self.view().await?;
        let Some(due) = view.due(&self.local.versions.level()) else { return Ok(view.cluster) };
        let Level { external, modules, .. } = view.cluster.highest(&due);
        Ok(Level { external, modules, ..view.cluster })
    }

    /// Waits while the leader applies the migrations that all members have. The inner error is why it cannot.
    pub async fn due_migrations(&self) -> Result<Result<(), String>, db::Error> {
        let mut standing = self.standing.subscribe();
        self.refresh().await?;
        loop {
            let mut now = standing.borrow_and_update().clone();
            if let Standing::Mismatch(reason) = now {
                return Ok(Err(reason));
            }
            match now.due().map(|waits| waits.error.take()) {
                None => return Ok(Ok(())),
                Some(Some(error)) => {
                    let reason = error.trim_end_matches(coordinator::ROLL_BACK);
                    return Ok(Err(reason.trim_end_matches(coordinator::CORRECT_OR_UNDO).to_owned()));
                }
                // This cannot fail, because `self` owns the sender.
                Some(None) => standing.changed().await.map_err(|_| db::Error::ShuttingDown)?,
            }
        }
    }

    /// Wakes the upgrade coordinator, for example after another member was upgraded.
    pub fn wake(&self) {
        self.upgraded.notify_one();
    }

    /// Applies the schema updates of a new cluster. Before a restore, they repeat those of the file's cluster.
    pub async fn apply_first_migrations(&self, is_repeated: bool) -> Result<(), db::Error> {
        let to = self.local.versions.level();
        let finally = &MigrationRecord::default().additions(&self.migration_lists, &to).unwrap_or_default();
        let updates = self.updates(Level { internal: to.internal, ..Level::default() }, to);
        self.system_db.internal().upgrade(Upgrade { finally, is_repeated, ..updates }).await.map_err(|error| {
            match error {
                // Unlike a handler's client, the operator may see the reason.
                db::Error::Sql { message } | db::Error::Refused { message } => {
                    db::Error::other(Error::internal(message))
                }
                other => other,
            }
        })?;
        self.create_feeds().await?;
        self.refresh().await.map(|_| ())
    }

    /// Prepares a new cluster for an import, in place of [`Upgrades::apply_first_migrations`]. The application's
    /// migrations wait for [`Upgrades::finish_import`], because the cluster may reject those that the file has.
    pub async fn prepare_import(&self) -> Result<(), db::Error> {
        self.awaits_import.store(true, Ordering::Release);
        let to = Level { external: 0, ..self.local.versions.level() };
        let from = Level { internal: to.internal, ..Level::default() };
        // A restore keeps the modules' credentials, so their tables come first, unless they need the application's.
        match self.system_db.internal().upgrade(self.updates(from.clone(), to.clone())).await {
            Err(db::Error::Sql { .. }) => {
                let to = Level { modules: from.modules.clone(), ..to };
                self.system_db.internal().upgrade(self.updates(from, to)).await?
            }
            applied => applied?,
        };
        self.refresh().await.map(|_| ())
    }

    pub fn awaits_import(&self) -> bool {
        self.awaits_import.load(Ordering::Acquire)
    }

    /// Applies the migrations that the imported tables lack. The inner error is why they fail.
    pub async fn finish_import(&self) -> Result<Result<(), String>, db::Error> {
        self.awaits_import.store(false, Ordering::Release);
        self.wake();
        self.due_migrations().await
    }

    /// The updates of this member between two levels.
    fn updates(&self, from: Level, to: Level) -> Upgrade<'_> {
        let (external, modules) = (&self.external_schema, &self.module_schemas);
        Upgrade { internal: INTERNAL, external, ..Upgrade::new(from, to, modules) }
    }

    async fn view(&self) -> Result<VersionView, db::Error> {
        let (voters, now) = (self.system_db.status().voters, self.local.now());
        self.system_db.read(Consistency::Local, move |db| VersionView::read(db, voters, now)).await
    }
}

fn log(standing: &Standing, daemon: &Level, cluster: &Level) {
    match standing {
        Standing::Current => tracing::debug!(%cluster, "this member has the same versions as its cluster"),
        Standing::Ahead(WaitsForUpgrade { members, .. }) if !members.is_empty() => {
            tracing::info!(own = %daemon, %cluster, ?members, "this member serves with the older versions of its cluster");
        }
        Standing::Waits(WaitsForUpgrade { members, .. }) if !members.is_empty() => {
            tracing::warn!(own = %daemon, %cluster, ?members, "this member is waiting for an upgrade");
        }
        Standing::Mismatch(reason) => tracing::error!(reason, "this member's migrations differ from its cluster's"),
        // The leader or a bootstrap is about to apply the updates, or the daemon logs that it is too old.
        Standing::Ahead(_) | Standing::Waits(_) | Standing::TooOld(_) => {}
    }
}

/// Advice for a new release that only looks old, because it has dropped migrations or modules.
fn lacking(local: &Level, cluster: &Level) -> String {
    match &local.modules.lacks(&cluster.modules)[..] {
        [] if local.external < cluster.external => {
            ". If this release has merged migrations, it must declare that with SchemaUpdate::squashes".to_owned()
        }
        [] => String::new(),
        modules => format!(
            ". The daemon lacks schema migrations of the module {}: if the application has dropped the module, it \
             must declare that with Builder::without_module",
            modules.join(" and of ")
        ),
    }
}
