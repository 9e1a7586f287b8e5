//! The cluster's own record of what it has written to a prefix.
//!
//! The bucket cannot tell that objects are missing, or that a clone of the cluster wrote them. So the leader keeps this
//! record in the replicated database, in a settings row that older versions ignore and that a restore does not copy.

use microcluster_client::BackupIncident;
use serde::{Deserialize, Serialize};

use crate::db::{self, AsInternal, Consistency};
use crate::modules::backup::bucket::{BackupBucket, Full, Run};
use crate::modules::backup::cluster_identity::{ClusterIdentity, random_id};
use crate::node::Node;

const SELECT: &str = "SELECT value FROM core_cluster_settings WHERE name = ?1";
/// The term keeps a deposed leader from overwriting the record of its successor.
const UPSERT: &str = "INSERT INTO core_cluster_settings (name, value) VALUES (?1, ?2) \
                      ON CONFLICT (name) DO UPDATE SET value = excluded.value \
                      WHERE NOT json_valid(value) OR coalesce(value ->> 'term', 0) <= excluded.value ->> 'term'";
/// A delayed request of one of this many earlier leaders is not mistaken for a foreign writer.
const WRITERS_MAX: usize = 16;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Ledger {
    incarnation: String,
    /// The term of the leader that holds this record.
    term: u64,
    /// The latest values of `writer` in the owner record, oldest first. Each starts with the run of that leader.
    writers: Vec<String>,
    /// The names of the full backups that retention keeps.
    pub fulls: Vec<String>,
    /// The first entries of the missing log segments that were already reported.
    pub holes: Vec<u64>,
    /// The full backups that a takeover has displaced. They carry over to the next incarnation.
    pub holds: Vec<Hold>,
    /// A leader has found entries in the bucket that the cluster's log never had. Later leaders may be unable to compare
    /// them, so this holds until a takeover, also in the next incarnation.
    pub is_rolled_back: bool,
    pub loss: Option<BackupIncident>,
    pub foreign_writer: Option<BackupIncident>,
}

/// Keeps retention from deleting a full backup, and the log after it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Hold {
    pub full: String,
    pub until_ms: i64,
}

impl Ledger {
    /// Reads the record from the local replica. That of an earlier incarnation counts as empty.
    pub async fn load(node: &Node, bucket: &BackupBucket, identity: &ClusterIdentity) -> Result<Ledger, db::Error> {
        let text: Option<String> = node.system_db.query_row_as(Consistency::Local, SELECT, (row_name(bucket),)).await?;
        let stored = text.and_then(|text| serde_json::from_str::<Ledger>(&text).ok());
        let mut holds = stored.as_ref().map(|ledger| ledger.holds.clone()).unwrap_or_default();
        let now_ms = node.system_db.internal().now_ms();
        holds.retain(|hold| hold.until_ms > now_ms);
        let is_rolled_back = stored.as_ref().is_some_and(|ledger| ledger.is_rolled_back);
        let stored = stored.filter(|ledger| ledger.incarnation == identity.incarnation).unwrap_or_default();
        let term = node.system_db.status().term;
        Ok(Ledger { incarnation: identity.incarnation.clone(), term, holds, is_rolled_back, ..stored })
    }

    /// Returns whether the record was committed. Backups continue without it, for example while the disk is full.
    pub async fn save(&self, node: &Node, bucket: &BackupBucket) -> bool {
        let text = serde_json::to_string(self).unwrap_or_default();
        let saved = db::periodic(node.system_db.execute(UPSERT, (row_name(bucket), text))).await;
        saved.inspect_err(|error| tracing::debug!(%error, "cannot record the state of the bucket")).is_ok_and(|n| n > 0)
    }

    /// Adds a new value for `writer`, and keeps the one that the bucket has now.
    pub fn add_writer(&mut self, run: Run, current: Option<&String>) -> String {
        let (writer, recent) = (format!("{run}.{}", random_id()), self.writers.len().saturating_sub(WRITERS_MAX));
        let is_kept = |(position, writer): &(usize, String)| *position >= recent || Some(writer) == current;
        let kept = std::mem::take(&mut self.writers).into_iter().enumerate().filter(is_kept);
        self.writers = kept.map(|(_, writer)| writer).chain([writer.clone()]).collect();
        writer
    }

    /// How many of the oldest full backups no hold protects. A hold on a fragment protects the backup before it.
    pub fn unheld(&self, fulls: &[Full], now_ms: i64) -> usize {
        let held = |hold: &Hold| fulls.iter().rposition(|full| full.object.name <= hold.full);
        self.holds.iter().filter(|hold| hold.until_ms > now_ms).filter_map(held).min().unwrap_or(fulls.len())
    }

    pub fn knows_writer(&self, writer: Option<&String>) -> bool {
        writer.is_none_or(|writer| self.writers.contains(writer))
    }

    pub fn knows_run(&self, run: Run) -> bool {
        self.writers.iter().any(|writer| writer.starts_with(&run.to_string()))
    }
}

fn row_name(bucket: &BackupBucket) -> String {
    format!("backup_ledger {bucket}")
}
