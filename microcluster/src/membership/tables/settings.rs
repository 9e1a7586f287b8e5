//! The table of cluster-wide settings. Earlier versions ignore the rows that they do not know.

use std::collections::BTreeMap;
use std::time::Duration;

use microcluster_client::Timestamp;
use rusqlite::Connection;

use super::schema;
use crate::config::{RoleCounts, RoleFlags};
use crate::db::{self, Level, Statement, Transaction};

pub const NAME: &str = "name";
pub const VOTERS: &str = "voters";
pub const STAND_BYS: &str = "stand_bys";
pub const UPGRADE_WITHOUT_AFTER: &str = "upgrade_without_after_seconds";
/// Identifies the cluster in its backups.
pub const BACKUP_ID: &str = "backup_id";
pub const LEADER_DOMAIN: &str = "leader_domain";
const MIGRATIONS_HAD: &str = "migrations_before_restore";
const INSERT: &str = "INSERT INTO core_cluster_settings (name, value) VALUES (?1, ?2) ON CONFLICT (name) DO NOTHING";
pub const DELETE: &str = "DELETE FROM core_cluster_settings WHERE name = ?1";
pub const PUT: &str = "INSERT INTO core_cluster_settings (name, value) VALUES (?1, ?2) \
                              ON CONFLICT (name) DO UPDATE SET value = excluded.value";
pub const SELECT: &str = "SELECT name, value FROM core_cluster_settings";

/// The stored settings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stored {
    voters: Option<usize>,
    stand_bys: Option<usize>,
}

impl Stored {
    /// Parses the rows. Ignores values that are not numbers.
    pub fn from_rows(rows: impl IntoIterator<Item = (String, String)>) -> Stored {
        let rows: BTreeMap<String, String> = rows.into_iter().collect();
        let number = |name: &str| rows.get(name)?.parse::<usize>().ok();
        Stored { voters: number(VOTERS), stand_bys: number(STAND_BYS) }
    }

    pub fn or(self, flags: RoleFlags) -> RoleCounts {
        let flags = flags.counts();
        RoleCounts { voters: self.voters.unwrap_or(flags.voters), stand_bys: self.stand_bys.unwrap_or(flags.stand_bys) }
    }

    pub fn is_whole(self) -> bool {
        self.voters.is_some() && self.stand_bys.is_some()
    }
}

/// The stored settings; `None` while the cluster lacks the table.
pub fn stored(db: &Connection) -> rusqlite::Result<Option<Stored>> {
    Ok(all(db)?.map(Stored::from_rows))
}

/// All rows by name; `None` while the cluster lacks the table.
pub fn all(db: &Connection) -> rusqlite::Result<Option<BTreeMap<String, String>>> {
    if !schema::has_table(db, "core_cluster_settings")? {
        return Ok(None);
    }
    let mut statement = db.prepare_cached(SELECT)?;
    let rows = statement.query_map((), |row| Ok((row.get(0)?, row.get(1)?)))?;
    rows.collect::<rusqlite::Result<_>>().map(Some)
}

/// The statement by which a restore records how many migrations the cluster has had, at least those of this level.
pub fn note_migrations_had(cluster: &Level) -> Statement {
    let sql = "INSERT INTO core_cluster_settings (name, value) VALUES (?1, ?2) \
               ON CONFLICT (name) DO UPDATE SET value = max(CAST(value AS INTEGER), ?2)";
    Statement::new(sql).bind(MIGRATIONS_HAD).bind(cluster.updates().cast_signed())
}

/// The most migrations of the application and its modules that the cluster has had before any restore.
pub fn migrations_had(db: &Connection) -> rusqlite::Result<u64> {
    Ok(all(db)?.and_then(|rows| rows.get(MIGRATIONS_HAD)?.parse().ok()).unwrap_or(0))
}

/// How long a member must be unresponsive before an upgrade skips it; `None` if the upgrade waits.
pub fn upgrade_without_after(rows: &BTreeMap<String, String>) -> Option<Duration> {
    rows.get(UPGRADE_WITHOUT_AFTER)?.parse().ok().filter(|seconds| *seconds > 0).map(Duration::from_secs)
}

/// The name of the row with the start of a member's absence, moved forward by the cluster's outages since then.
pub fn absence_note(id: db::NodeId) -> String {
    format!("absent_since_{id}")
}

/// When a member's absence would have begun if the cluster had had no outage.
pub fn absent_since(rows: &BTreeMap<String, String>, id: db::NodeId, last_heartbeat: Timestamp) -> Timestamp {
    let noted = rows.get(&absence_note(id)).and_then(|seconds| Timestamp::from_unix_seconds(seconds.parse().ok()?));
    noted.map_or(last_heartbeat, |noted| noted.max(last_heartbeat))
}

/// The failure domain in which the leader should be; 0 for any.
pub fn leader_domain(rows: &BTreeMap<String, String>) -> u64 {
    rows.get(LEADER_DOMAIN).and_then(|domain| domain.parse().ok()).unwrap_or_default()
}

/// The numbers of voters and stand-bys from the cluster settings, or else from this daemon's flags.
pub fn role_counts(db: &Connection, flags: RoleFlags) -> rusqlite::Result<RoleCounts> {
    Ok(stored(db)?.unwrap_or_default().or(flags))
}

/// Stores settings that the cluster does not have yet.
pub(crate) fn set_first(tx: &Transaction<'_>, counts: RoleCounts) -> Result<(), db::Error> {
    tx.execute(INSERT, (VOTERS, counts.voters.to_string()))?;
    tx.execute(INSERT, (STAND_BYS, counts.stand_bys.to_string())).map(|_| ())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(rows: &[(&str, &str)]) -> Stored {
        Stored::from_rows(rows.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())))
    }

    #[test]
    fn the_settings_of_the_cluster_override_flags() {
        let flags = RoleFlags { voters: Some(1), stand_bys: None };
        let counts = |rows: &[(&str, &str)]| {
            let RoleCounts { voters, stand_bys } = stored(rows).or(flags);
            (voters, stand_bys)
        };
        assert_eq!(counts(&[]), (1, 3), "a cluster without settings");
        assert_eq!(counts(&[("voters", "5"), ("stand_bys", "0"), ("other", "x")]), (5, 0));
        assert_eq!(counts(&[("voters", "many"), ("stand_bys", "2")]), (1, 2));
        assert!(stored(&[("voters", "5"), ("stand_bys", "0")]).is_whole() && !stored(&[("voters", "5")]).is_whole());
    }
}
