//! Records which state the last restore has installed, so that the cluster knows when it has the newest one in S3.

use microcluster_client::{EventKind, RestoreReport, Timestamp};

use crate::db::{self, Consistency};
use crate::membership::tables::settings;
use crate::modules::feeds::events::Events;
use crate::node::Node;

/// A row in the settings of the cluster, which a restore does not copy.
const ROW: &str = "restored_state";

/// Records a restore that has succeeded, and its event.
pub(crate) async fn record_restore(node: &Node, report: &RestoreReport) {
    let made_at = report.backup.as_ref().map(|backup| backup.made_at.to_string()).unwrap_or_default();
    if let Err(error) = node.system_db.execute(settings::PUT, (ROW, made_at)).await {
        tracing::warn!(%error, "cannot record the restore, so `status` may report its writes as missing");
    }
    Events::on(node).record(EventKind::Restore, &node.now().to_string()).await;
}

/// The time of the backup that the last restore has installed. `None` if that was no backup, or an undo.
#[cfg_attr(not(feature = "s3"), allow(dead_code))]
pub(super) async fn restored_state(node: &Node) -> Result<Option<Timestamp>, db::Error> {
    let sql = "SELECT value FROM core_cluster_settings WHERE name = ?1";
    let text: Option<String> = node.system_db.query_row_as(Consistency::Local, sql, (ROW,)).await?;
    Ok(text.and_then(|text| text.parse().ok()))
}
