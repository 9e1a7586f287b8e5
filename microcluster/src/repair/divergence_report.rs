//! What a member reports about replicas that differ, and about its earlier rebuilds for that reason.

use microcluster_client::{DivergenceReport, ReplacedReplica};

use crate::db::{self, AsInternal, Consistency};
use crate::error::Error;
use crate::membership::local::LocalMember;
use crate::membership::tables::{settings, skipped_writes};
use crate::repair::divergence_check;
use crate::state_dir::{FileError, StateDir};
use crate::tasks::blocking;

/// The setting with the log index up to which an operator has dismissed the warnings about rebuilds.
const DISMISSED: &str = "rebuilds_dismissed_until";

impl LocalMember {
    pub async fn divergence_report(&self) -> Result<DivergenceReport, Error> {
        let (mut report, nodes) = (DivergenceReport::default(), self.system_db.status().nodes);
        if let Some(divergence) = self.system_db.internal().divergence().current() {
            report.failed_write_index = divergence.failed_write_on(self.id);
            report.reason = Some(divergence.reason);
        }
        report.waits_before_index = self.system_db.internal().waits_before();
        for member in divergence_check::stored(self).await?.differing(|id| nodes.contains_key(&id)) {
            report.differing.insert(member.name.clone(), member.tables.iter().cloned().collect());
        }
        let settings = self.system_db.read(Consistency::Local, settings::all).await?.unwrap_or_default();
        report.skipped = skipped_writes::all(&settings)
            .map_err(|error| Error::internal("cannot list the skipped writes").caused_by(error))?;
        let dismissed = settings.get(DISMISSED).and_then(|index| index.parse().ok()).unwrap_or(0);
        let (dir, id) = (self.dir.clone(), self.id);
        let replaced = blocking("earlier rebuilds", move || replaced_replicas(&dir, id, dismissed)).await?;
        report.replaced =
            replaced.map_err(|error| Error::internal("cannot list the earlier rebuilds").caused_by(error))?;
        Ok(report)
    }

    /// Dismisses the warnings about all members' earlier rebuilds, and about skipped writes.
    pub async fn dismiss_replaced_replicas(&self) -> Result<(), db::Error> {
        self.system_db.linearize().await?;
        self.system_db.execute(skipped_writes::DISMISS, ()).await?;
        self.system_db.execute(settings::PUT, (DISMISSED, self.system_db.seen_index().to_string())).await.map(drop)
    }
}

fn replaced_replicas(dir: &StateDir, own_id: db::NodeId, dismissed: u64) -> Result<Vec<ReplacedReplica>, FileError> {
    let mut all = Vec::new();
    for rebuild in dir.diverged_rebuilds()? {
        if rebuild.has_diverged && rebuild.node_id != own_id && rebuild.index > dismissed {
            let mut replaced = ReplacedReplica::default();
            replaced.reason = rebuild.reason;
            replaced.tables = rebuild.tables.into_iter().collect();
            replaced.path = dir.replaced_database(rebuild.node_id).map(|path| path.display().to_string());
            all.push(replaced);
        }
    }
    Ok(all)
}
