//! Installs the triggers of the application's change feeds. A member serves only once they exist, so
//! that no change is missed.

use futures_util::future::BoxFuture;

use super::{Standing, Upgrades, WaitsForUpgrade};
use crate::db::{self, AsInternal, Consistency, Database, Level, Upgrade, level};
use crate::supervisor::Task;

/// The triggers that must fit the application's tables at each level of the cluster.
pub(crate) trait Triggers: Send + Sync {
    /// Whether this replica has all triggers.
    fn are_made<'a>(&'a self, database: &'a Database, cluster: &'a Level) -> BoxFuture<'a, Result<bool, db::Error>>;

    /// Makes the tables and triggers that are missing.
    fn make<'a>(&'a self, database: &'a Database, cluster: &'a Level) -> BoxFuture<'a, Result<(), db::Error>>;

    /// Whether an upgrade between these levels changes the form of the triggers.
    fn changes_form(&self, from: &Level, to: &Level) -> bool;

    /// The statements that create the triggers for the tables as these SQL scripts leave them; `None` if no triggers
    /// are needed, or if the scripts alone do not determine them.
    fn triggers_after<'a>(&'a self, database: &'a Database, texts: Vec<String>, cluster: &'a Level) -> Script<'a>;

    /// The statements that drop a table's triggers, if they made a schema migration fail: SQLite cannot drop a column
    /// that a trigger names. The history restarts when the triggers are recreated.
    fn removal_of_triggers<'a>(&'a self, database: &'a Database, error: &'a db::Error) -> Script<'a>;
}

pub(crate) type Script<'a> = BoxFuture<'a, Result<Option<String>, db::Error>>;

impl Upgrades {
    /// Whether the cluster has all schema migrations of this application and its modules. Until then
    /// the feeds keep the previous release's triggers, because this release's tables may be missing.
    fn has_application_schema(&self, cluster: &Level) -> bool {
        let Level { external, modules, .. } = self.local.versions.level();
        cluster.is_same(&Level { external, modules, ..cluster.clone() })
    }

    /// The feed triggers that keep this member from serving; `None` if they all exist.
    pub(super) async fn waits_for_feeds(&self, cluster: &Level) -> Result<Option<WaitsForUpgrade>, db::Error> {
        if !self.has_application_schema(cluster) {
            return Ok(None);
        }
        let error = match self.triggers.are_made(&self.app_db, cluster).await {
            Ok(true) => return Ok(None),
            Ok(false) => None,
            Err(db::Error::Other { message, .. }) => Some(message),
            Err(error) => return Err(error),
        };
        let waits = WaitsForUpgrade { members: Vec::new(), error };
        if let Some(error) = &waits.error
            && *self.standing.borrow() != Standing::Waits(waits.clone())
        {
            tracing::error!(
                error,
                "this member is waiting because a feed cannot be created; install a version that fixes the feed"
            );
        }
        Ok(Some(waits))
    }

    /// Creates the missing triggers, if this member can serve with the application's tables as they are. Returns
    /// whether it can.
    pub(super) async fn create_feeds(&self) -> Result<bool, db::Error> {
        let cluster = self.system_db.read(Consistency::Local, level).await?;
        if !self.has_application_schema(&cluster) || cluster.is_behind(&self.serves_since) {
            return Ok(false);
        }
        self.triggers.make(&self.app_db, &cluster).await.map(|()| true)
    }

    /// Applies an upgrade while the application may write. Its log entry also drops the feed triggers that would block
    /// it, and creates the new ones.
    pub(super) async fn upgrade_with_feeds(&self, upgrade: Upgrade<'_>) -> Result<bool, db::Error> {
        let reached = upgrade.from.highest(&upgrade.to);
        let changes_triggers =
            !self.has_application_schema(&upgrade.from) || self.triggers.changes_form(&upgrade.from, &reached);
        let mut plans_triggers = self.has_application_schema(&reached) && changes_triggers;
        let mut first = String::new();
        loop {
            let mut finally = upgrade.finally.to_owned();
            if plans_triggers {
                let texts =
                    self.system_db.internal().application_texts(Upgrade { first: &first, ..upgrade.clone() }).await?;
                let triggers = self.triggers.triggers_after(&self.app_db, texts, &reached).await?;
                finally.extend(triggers.map(|triggers| format!(";\n{triggers}")));
            }
            let attempt = Upgrade { first: &first, finally: &finally, ..upgrade.clone() };
            let error = match self.system_db.internal().upgrade(attempt).await {
                Ok(is_applied) => return Ok(is_applied),
                Err(error) => error,
            };
            match self.triggers.removal_of_triggers(&self.app_db, &error).await? {
                Some(removal) if !first.contains(&removal) => first.push_str(&removal),
                // A function migration may have changed the tables. In that case the members create the triggers later.
                _ if finally != upgrade.finally && matches!(error, db::Error::Constraint { .. }) => {
                    plans_triggers = false
                }
                _ => return Err(error),
            }
        }
    }

    /// Recreates the triggers when SQL outside the schema migrations has altered a table.
    pub async fn follow_schema(&self, task: &Task) -> Result<(), db::Error> {
        // A watch on no tables wakes only for schema changes.
        let mut watch = self.system_db.watch_rows([""; 0]);
        loop {
            tokio::select! {
                changed = watch.changed() => drop(changed?),
                () = task.retry_due() => {}
            }
            task.note(if self.system_db.status().is_leader() { self.create_feeds().await } else { Ok(false) });
        }
    }
}
