//! Lets a member whose data differs be rebuilt only once with each binary. If it differs again, its code is the cause,
//! and further rebuilds would only cost votes and copies.

use std::os::unix::fs::MetadataExt;

use crate::db::{self, AsInternal};
use crate::node::Node;
use crate::repair::divergence_check;
use crate::repair::permits::Obstacle;
use crate::state::State;
use crate::state_dir::DivergedRebuild;
use crate::tasks::blocking;

/// The note for the rebuild that this member needs; `None` if its disk is the cause.
pub(super) async fn planned_rebuild(state: &State, node: &Node) -> Result<Option<DivergedRebuild>, String> {
    let database = node.system_db.internal();
    let divergence = database.divergence().current().map(|divergence| divergence.reason);
    let has_diverged = divergence.is_some();
    let Some(reason) = divergence.or_else(|| database.corruption().inconsistency()) else { return Ok(None) };
    let mut comparison = divergence_check::stored(node).await.map_err(|error| error.to_string())?;
    let dir = node.dir.clone();
    let files = blocking("earlier rebuilds", move || (dir.diverged_rebuilds(), executable())).await;
    let (earlier, executable) = files.map_err(|lost| lost.to_string())?;
    let planned = DivergedRebuild {
        node_id: node.id,
        index: node.system_db.seen_index(),
        binary: format!("{}; {}; {:?}; {executable}", state.version(), node.versions.level(), db::declared_names()),
        has_diverged,
        reason,
        tables: comparison.members.remove(&node.id).map(|member| member.tables).unwrap_or_default(),
    };
    let is_repeated = earlier.map_err(|error| Obstacle::Disk(error).to_string())?.iter().any(|it| planned.repeats(it));
    let is_ordered = comparison.repair.is_some_and(|repair| node.id <= repair.last_id);
    let has_disk_fault = database.corruption().is_known() && database.corruption().inconsistency().is_none();
    if is_repeated && !is_ordered && !has_disk_fault {
        return Err(Obstacle::SameBinary.to_string());
    }
    Ok(Some(planned))
}

/// Stores the note, just before the rebuild starts.
pub(super) async fn record_rebuild(node: &Node, rebuild: DivergedRebuild) -> Result<(), String> {
    let dir = node.dir.clone();
    let stored = blocking("note of a rebuild", move || dir.add_diverged_rebuild(rebuild)).await;
    stored.map_err(|lost| lost.to_string())?.map_err(|error| Obstacle::Disk(error).to_string())
}

/// Tells builds with the same version apart. Empty if the system does not say which file runs.
fn executable() -> String {
    // The link names the running file even after a package has replaced it.
    let file = std::fs::metadata("/proc/self/exe").or_else(|_| std::env::current_exe()?.metadata());
    file.map(|file| format!("{} bytes, modified at {}", file.len(), file.mtime())).unwrap_or_default()
}
