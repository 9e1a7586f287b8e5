//! Keeps the cache in step with the tables. Triggers number the changes, so a member reloads only their users.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use microcluster_client::Name;
use rusqlite::Connection;
use tokio::time::Instant;

use super::{Users, table};
use crate::db::{self, AsInternal, Consistency, Level};
use crate::membership::observation::liveness::Liveness;
use crate::membership::tables::columns::parsed;
use crate::supervisor::{Attempt, Period, Periodic, Schedule, Task};

/// Pause after a change, and before a retry.
const PAUSE: Duration = Duration::from_millis(100);
/// The longest sleep until the next expiry, because the clock of the machine may be set meanwhile.
const SLEEP_MAX: Duration = Duration::from_mins(1);

/// The result of one read of the tables.
struct Reload {
    /// The users that were read; `None` for all.
    only: Option<HashSet<Name>>,
    rows: table::Rows,
    last_change: Option<i64>,
}

impl Users {
    /// Reloads all users and SQL permissions from the local replica.
    pub async fn refresh(&self) -> Result<(), db::Error> {
        let mut last_change = self.cache.last_change.lock().await;
        *last_change = None;
        self.reload(&mut last_change).await
    }

    /// Like [`Users::refresh`], but reads only the users that have changed.
    pub async fn refresh_changed(&self) -> Result<(), db::Error> {
        self.reload(&mut *self.cache.last_change.lock().await).await
    }

    /// Catches up with the leader, and reloads the one user that has changed, or else all changes.
    pub async fn sync(&self, changed: Option<&Name>) -> Result<(), db::Error> {
        self.system_db.linearize().await?;
        let Some(name) = changed.filter(|_| self.is_enabled()) else { return self.refresh_changed().await };
        let (_reading, user) = (self.cache.last_change.lock().await, name.clone());
        let rows = self.system_db.read(Consistency::Local, move |db| table::of_user(db, &user)).await?;
        self.cache.replace(Some(&HashSet::from([name.clone()])), rows, self.local.now());
        Ok(())
    }

    async fn reload(&self, seen: &mut Option<i64>) -> Result<(), db::Error> {
        self.refresh_sql_grants().await?;
        if !self.is_enabled() {
            return Ok(());
        }
        let (has_numbers, after) = (self.system_db.internal().has_version(Level::EXACT_GUARDS), *seen);
        let read = move |db: &Connection| match has_numbers {
            true => Reload::read(db, after),
            false => Ok(Reload { only: None, rows: table::all(db)?, last_change: None }),
        };
        let Reload { only, rows, last_change } = self.system_db.read(Consistency::Local, read).await?;
        self.cache.replace(only.as_ref(), rows, self.local.now());
        *seen = last_change;
        Ok(())
    }
}

impl Reload {
    /// Reads the users of the changes `after` a number, or all if the table does not have each of these changes.
    fn read(db: &Connection, after: Option<i64>) -> rusqlite::Result<Reload> {
        let sql = "SELECT ifnull((SELECT min(number) FROM core_cluster_user_changes), 1),
                          ifnull((SELECT max(number) FROM core_cluster_user_changes), 0)";
        let (first, last): (i64, i64) = db.prepare_cached(sql)?.query_row([], |row| row.try_into())?;
        let Some(after) = after.filter(|after| (first - 1..=last).contains(after)) else {
            return Ok(Reload { only: None, rows: table::all(db)?, last_change: Some(last) });
        };
        let mut names = db.prepare_cached("SELECT name FROM core_cluster_user_changes WHERE number > ?1")?;
        let names =
            names.query_map([after], |row| parsed::<Name>(row, 0))?.collect::<rusqlite::Result<HashSet<_>>>()?;
        let mut rows = table::Rows::default();
        for name in &names {
            let (user, credentials) = table::of_user(db, name)?;
            rows.0.extend(user);
            rows.1.extend(credentials);
        }
        Ok(Reload { only: Some(names), rows, last_change: Some(last) })
    }
}

/// Keeps the cached users in sync with the tables, and invalidates credentials when they expire.
pub(crate) async fn refresh_users(users: Arc<Users>, liveness: Arc<Liveness>, task: Arc<Task>) {
    let changes = users.system_db.watch_rows(table::TABLES);
    task.repeat(UserRefresh { users, liveness, changes, full_reload_at: Instant::now() }).await;
}

struct UserRefresh {
    users: Arc<Users>,
    liveness: Arc<Liveness>,
    changes: db::Watch,
    /// From when a run reloads all users. Credentials that have expired according to a wrong clock may be valid again.
    full_reload_at: Instant,
}

impl Periodic for UserRefresh {
    const SCHEDULE: Schedule = Schedule { pause: PAUSE, ..Schedule::ESSENTIAL };

    fn period(&self) -> Period {
        let Some(expiry) = self.users.cache.next_expiry() else { return Period::Never };
        Period::After(expiry.since(self.users.local.now()).unwrap_or_default().min(SLEEP_MAX))
    }

    async fn triggered(&mut self) -> bool {
        tokio::select! {
            changed = self.changes.changed() => changed.is_ok(),
            () = self.liveness.time_changed.notified() => {
                self.full_reload_at = Instant::now();
                true
            }
        }
    }

    async fn run(&mut self) -> Attempt {
        if Instant::now() < self.full_reload_at {
            return self.users.refresh_changed().await.into();
        }
        self.full_reload_at = Instant::now() + SLEEP_MAX;
        self.users.refresh().await.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::tables::schema::INTERNAL;

    #[test]
    fn only_changed_users_are_read_unless_a_change_is_missing() {
        let db = Connection::open_in_memory().unwrap();
        db.execute_batch(&format!("CREATE TABLE core_schema (kind, version); {}", INTERNAL.concat())).unwrap();
        let mut seen = Reload::read(&db, None).unwrap().last_change;
        let fill = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 600)
                        INSERT INTO core_cluster_users SELECT 'u' || i, '' FROM n;
                    INSERT INTO core_cluster_credentials (fingerprint, user, kind, created_at, expires_at)
                        SELECT printf('%064d', rowid), name, 'token', 0, 1 FROM core_cluster_users";
        for (sql, names, row_counts) in [
            (fill, None, (600, 600)),
            ("SELECT 1", Some(""), (0, 0)),
            ("INSERT INTO core_cluster_users VALUES ('new', '')", Some("new"), (1, 0)),
            ("UPDATE core_cluster_users SET member_of = 'admins' WHERE name = 'u1'", Some("u1"), (1, 1)),
            ("UPDATE core_cluster_credentials SET user = 'u3' WHERE user = 'u2'", Some("u2 u3"), (2, 2)),
            ("DELETE FROM core_cluster_credentials WHERE user = 'u4'", Some("u4"), (1, 0)),
            ("DELETE FROM core_cluster_users WHERE name = 'new'", Some("new"), (0, 0)),
            ("DELETE FROM core_cluster_user_changes", None, (600, 599)),
        ] {
            db.execute_batch(sql).unwrap();
            let Reload { only, rows, last_change } = Reload::read(&db, seen).unwrap();
            let expected = names.map(|names| names.split_whitespace().map(|name| name.parse().unwrap()).collect());
            assert_eq!((only, (rows.0.len(), rows.1.len())), (expected, row_counts), "{sql}");
            seen = last_change;
        }
    }
}
