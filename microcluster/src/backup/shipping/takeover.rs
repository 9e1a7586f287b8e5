//! Finds where a leader goes on in the bucket: in the run of the last leader, or in a new one.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use super::{ShipError, Shipper, Shipping};
use crate::backup::bucket::{Full, Part, Run, timestamp};
use crate::cluster::Node;
use crate::db::Consistency;
use crate::state::State;

/// The object that says to which cluster the prefix belongs.
const OWNER: &str = "cluster.json";
const OWNER_BYTES_MAX: u64 = 4 << 10;
/// Each restore leaves a gap until its full backup. A longer one is reported: S3 was away, or the copy is slow.
const RESTORE_GAP_MAX: Duration = Duration::from_secs(60);

#[derive(Serialize, Deserialize)]
struct Owner {
    cluster: String,
}

/// How the log of this member relates to the newest run.
enum Fit {
    /// The run goes on after this entry.
    Follows(u64),
    /// A restore has ended the run at this time.
    Restored { until_ms: i64 },
    /// The log lacks the next entry of the run, or has another history or key. The run has the state up to this time.
    Broken { until_ms: i64 },
}

impl Shipping {
    /// The work on the run that this leader writes to, and the index of the last entry that needs no shipping.
    pub(super) async fn take_over<'a>(
        &'a self,
        state: &'a State,
        node: &'a Node,
    ) -> Result<(Shipper<'a>, u64), ShipError> {
        self.claim(node).await?;
        let newest = self.bucket.fulls().await?.pop();
        let last_run = newest.as_ref().and_then(|full| full.run);
        let (has_full, ended) = (CancellationToken::new(), CancellationToken::new());
        let mut shipper =
            Shipper { shipping: self, state, node, run: Run::after(last_run), gap: None, has_full, ended };
        if let Some((full, run)) = newest.zip(last_run) {
            match self.fit(node, &full, run).await? {
                Fit::Follows(shipped) => {
                    shipper.has_full.cancel();
                    return Ok((Shipper { run, ..shipper }, shipped));
                }
                Fit::Restored { until_ms } => shipper.gap = Some((timestamp(until_ms / 1000 * 1000), RESTORE_GAP_MAX)),
                Fit::Broken { until_ms } => {
                    let since = timestamp(until_ms / 1000 * 1000);
                    tracing::warn!(%since, "the log in the bucket has a gap; the next full backup ends it");
                    shipper.gap = Some((since, Duration::ZERO));
                }
            }
        }
        let applied = *node.db.changes().borrow();
        Ok((shipper, applied))
    }

    /// Makes the prefix that of this cluster, unless another cluster has it. Otherwise a new and empty cluster with the
    /// settings of a lost one would hide the backups of that one, and delete them after some days.
    async fn claim(&self, node: &Node) -> Result<(), ShipError> {
        let (s3, address) = (&self.bucket.s3, self.bucket.to_string());
        if self.bucket.is_file() {
            return Err(ShipError::OneFile { address });
        }
        let cluster = cluster_id(node).await?;
        let Some(object) = s3.find(OWNER).await? else {
            let owner = serde_json::to_vec(&Owner { cluster }).map_err(std::io::Error::from)?;
            return Ok(s3.write(OWNER, owner.into()).await?);
        };
        match serde_json::from_slice::<Owner>(&s3.read(OWNER, 0..object.bytes.min(OWNER_BYTES_MAX)).await?) {
            Ok(owner) if owner.cluster == cluster => Ok(()),
            _ => Err(ShipError::OtherCluster { address }),
        }
    }

    async fn fit(&self, node: &Node, full: &Full, run: Run) -> Result<Fit, ShipError> {
        let mut parts = self.bucket.parts(run, full.index, i64::MAX).await?;
        if parts.is_empty() {
            // The full backup is ahead of the log.
            parts = self.bucket.parts(run, 0, i64::MAX).await?;
        }
        let last = parts.into_iter().max_by_key(|part| (part.last, part.until_ms));
        let until_ms = last.as_ref().map_or(0, |part| part.until_ms).max(full.made_at_ms);
        self.note_restorable(until_ms);
        let applied = *node.db.changes().borrow();
        let Some(last) = last.filter(|last| last.last.max(full.index) <= applied) else {
            return Ok(Fit::Broken { until_ms });
        };
        let entry = node.db.log_piece(last.last, last.last, 0).await?;
        let digest = entry.map(|entry| Part::digest_of(&entry.last_digest, self.bucket.key_id()));
        Ok(match node.db.log_piece(last.last, applied, 0).await?.filter(|_| digest == Some(last.digest)) {
            None => Fit::Broken { until_ms },
            Some(next) if next.restore_time_ms.is_some() && next.last == last.last => Fit::Restored { until_ms },
            Some(_) => Fit::Follows(last.last),
        })
    }
}

/// A random text that names this cluster. It is a row among the settings, which earlier versions ignore, and which a
/// restore does not copy. Afterwards the local replica has all acknowledged writes.
async fn cluster_id(node: &Node) -> Result<String, ShipError> {
    let select = "SELECT value FROM core_cluster_settings WHERE name = 'backup_id'";
    loop {
        if let Some(id) = node.db.query_row_as(Consistency::Linearizable, select, ()).await? {
            return Ok(id);
        }
        let insert = "INSERT OR IGNORE INTO core_cluster_settings (name, value) VALUES ('backup_id', ?1)";
        node.db.execute(insert, (format!("{:032x}", rand::random::<u128>()),)).await?;
    }
}
