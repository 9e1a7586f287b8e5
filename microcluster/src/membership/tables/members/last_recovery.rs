//! The settings row that describes the last recovery from quorum loss, and the members that the cluster had then.
//!
//! Versions before 0.1.18 neither write nor read it, so it names its recovery by the log index.

use std::time::Duration;

use microcluster_client::{Address, Fingerprint, Name, Timestamp};
use rusqlite::Connection;
use serde::{Deserialize, Serialize};

use super::MemberRow;
use crate::db::NodeId;
use crate::db::offline_recovery::recoveries;
use crate::membership::tables::columns::bad_text;
use crate::membership::tables::{schema, settings};

const ROW: &str = "last_recovery";
/// For this long, the lost members are expected to return. Later, their addresses may belong to other machines.
const RETURN_PERIOD: Duration = Duration::from_hours(30 * 24);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct LastRecovery {
    /// The log index of the recovery.
    pub index: u64,
    /// The term of the log entry before it.
    pub previous_term: u64,
    pub made_on: Name,
    pub made_at: Timestamp,
    /// With their addresses from before the recovery. Includes those of a recent earlier recovery.
    pub members: Vec<FormerMember>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct FormerMember {
    pub id: NodeId,
    pub name: Name,
    pub address: Address,
    pub certificate: Fingerprint,
    last_heartbeat: Timestamp,
}

impl LastRecovery {
    /// `None` if there was no recovery, or an earlier version made it.
    pub fn read(db: &Connection) -> rusqlite::Result<Option<LastRecovery>> {
        let Some(last) = recoveries(db)?.first().copied() else { return Ok(None) };
        let Some(text) = settings::all(db)?.and_then(|mut rows| rows.remove(ROW)) else { return Ok(None) };
        let record: LastRecovery = serde_json::from_str(&text).map_err(|error| bad_text(1, error))?;
        Ok((record.index == last.index).then_some(record))
    }

    /// Describes the recovery that follows the log entry with this term and index. Call it before the member rows and
    /// the history of recoveries change.
    pub fn record(db: &Connection, made_on: &Name, previous_term: u64, previous_index: u64) -> rusqlite::Result<()> {
        if !schema::has_table(db, "core_cluster_settings")? {
            return Ok(());
        }
        let made_at = Timestamp::now();
        let mut members: Vec<FormerMember> = super::all(db)?.iter().filter_map(FormerMember::of).collect();
        // An unreadable record must not prevent a recovery.
        let earlier = LastRecovery::read(db).ok().flatten().filter(|earlier| earlier.is_recent(made_at));
        for former in earlier.into_iter().flat_map(|earlier| earlier.members) {
            if !members.iter().any(|member| member.id == former.id && member.address == former.address) {
                members.push(former);
            }
        }
        let made_on = made_on.clone();
        let record = LastRecovery { index: previous_index + 1, previous_term, made_on, made_at, members };
        // Serializing strings and numbers to JSON cannot fail.
        db.execute(settings::PUT, (ROW, serde_json::to_string(&record).unwrap_or_default())).map(drop)
    }

    pub fn is_recent(&self, now: Timestamp) -> bool {
        now.since(self.made_at).is_none_or(|age| age < RETURN_PERIOD)
    }

    /// Whether a member has not responded to a heartbeat since the recovery, so that it may lack the archive.
    pub fn is_missed_by(&self, row: &MemberRow) -> bool {
        let is_unchanged = |former: &FormerMember| former.id == row.id && former.last_heartbeat == row.last_heartbeat;
        row.identity.name != self.made_on && self.members.iter().any(is_unchanged)
    }
}

impl FormerMember {
    fn of(row: &MemberRow) -> Option<FormerMember> {
        Some(FormerMember {
            id: row.id,
            name: row.identity.name.clone(),
            address: row.identity.address,
            certificate: Fingerprint::of_pem(&row.identity.certificate).ok()?,
            last_heartbeat: row.last_heartbeat,
        })
    }
}
