//! Brings back the tables that a restore has replaced: for an operator's undo, or to roll back a restore whose
//! migrations fail. A restore and its rollback cancel out, so the restore before them can still be undone.

use std::path::Path;

use microcluster_client::{EventKind, RestoreOptions, RestoreReport};
use rusqlite::Connection;

use super::{RestoreError, Restores, Takeover, Versioning, restore_file};
use crate::db::{AsInternal, Consistency, RestoreEpoch};
use crate::error::Chain;
use crate::membership::tables::schema;
use crate::modules::feeds::events::Events;
use crate::node::Node;
use crate::state::State;
use crate::tasks::blocking;

/// The source of a rollback in `core_cluster_restores`.
pub(super) const ROLLBACK: &str = "rollback of a failed restore";

/// Brings back the tables that the cluster's last restore has replaced, if this member has run it.
pub(crate) async fn restore_replaced(
    restores: &Restores,
    state: &State,
    node: &Node,
    options: RestoreOptions,
) -> Result<RestoreReport, RestoreError> {
    let _running = restores.start()?;
    let RestoreOptions { accepts_access, accepts_repeated_numbers, .. } = options;
    match revert(
        restores,
        state,
        node,
        Versioning { accepts_access, accepts_repeated_numbers, ..Versioning::default() },
    )
    .await
    {
        Err(RestoreError::NothingReplaced { .. }) => {
            let events = Events::on(node).newest(u64::MAX).await.unwrap_or_default();
            let last = events.into_iter().rfind(|event| event.kind == EventKind::Restore);
            let hint = last.and_then(|event| event.member).map(|member| whereabouts(node, &member));
            Err(RestoreError::NothingReplaced { hint: hint.unwrap_or_default() })
        }
        restored => restored,
    }
}

/// Reverts the running restore, and keeps the tables of the one before it again.
pub(super) async fn roll_back(restores: &Restores, state: &State, node: &Node) -> Result<(), RestoreError> {
    let versioning =
        Versioning { accepts_access: true, accepts_repeated_numbers: true, is_rollback: true, ..Versioning::default() };
    revert(restores, state, node, versioning).await?;
    let db = node.system_db.clone();
    if let Ok(Err(error)) = blocking("replaced tables", move || db.internal().bring_back_earlier()).await {
        tracing::warn!(error = %Chain(&error), "cannot keep the tables that an earlier restore replaced");
    }
    Ok(())
}

/// Fails if the last restore's migrations fail, and this member can still undo it. Their error hides whether those of
/// another file fail too, so a restore of that file could not be rolled back.
pub(super) async fn protect(node: &Node) -> Result<(), RestoreError> {
    let db = &node.system_db;
    if node.upgrades.is_stuck()
        && db.internal().keeps_replaced()
        && db.read(Consistency::Local, RestoreEpoch::read).await?.awaits_migrations()
    {
        let message = "the migrations of the last restore fail, and this file needs migrations too; first run \
                       `microctl restore --undo`, or correct the restored rows with `microctl sql`";
        return Err(RestoreError::Schema(message.to_owned()));
    }
    Ok(())
}

async fn revert(
    restores: &Restores,
    state: &State,
    node: &Node,
    versioning: Versioning,
) -> Result<RestoreReport, RestoreError> {
    let db = node.system_db.clone();
    let (last, previous) =
        db.read(Consistency::Linearizable, |db| Ok((last_effective_restore(db)?, last_restore(db)?))).await?;
    let versioning = Versioning { previous_restore: Some(previous), ..versioning };
    let fill = move |path: &Path| {
        let before = || Connection::open(path).and_then(|file| last_restore(&file)).map_err(RestoreError::Copy);
        // Another member may have run a restore since this one has kept its tables.
        match db.internal().copy_replaced(path)? && before()? + 1 >= last {
            true => Ok(None),
            false => Err(RestoreError::NothingReplaced { hint: String::new() }),
        }
    };
    restore_file(restores, state, node, Takeover::Dropped, versioning, fill).await
}

/// Says where the replaced tables are, if `member` has run the last restore.
fn whereabouts(node: &Node, member: &str) -> String {
    if node.name.as_str() == member {
        return "; it ran the last restore, but has since discarded them. After a quorum recovery, unpack its \
                db_backup.*.tar.gz, and restore database/state/replaced.db from there; otherwise restore a backup"
            .to_owned();
    }
    let is_member = node.trust.current().members().any(|it| it.name.as_str() == member);
    match is_member {
        true => format!("; the last restore was done by {member}: ask that member, with --target {member}"),
        false => format!("; the last restore was done by {member}, which has left the cluster: restore a backup"),
    }
}

pub(super) fn last_restore(db: &Connection) -> rusqlite::Result<i64> {
    if !schema::has_table(db, "core_cluster_restores")? {
        return Ok(0);
    }
    db.query_row("SELECT ifnull(max(number), 0) FROM core_cluster_restores", (), |row| row.get(0))
}

/// The number of the last restore that is no rollback, and was not rolled back.
fn last_effective_restore(db: &Connection) -> rusqlite::Result<i64> {
    let sql = "SELECT ifnull(max(number), 0) FROM core_cluster_restores r WHERE NOT EXISTS (
                   SELECT 1 FROM core_cluster_restores WHERE number IN (r.number, r.number + 1) AND source = ?1)";
    db.query_row(sql, [ROLLBACK], |row| row.get(0))
}
