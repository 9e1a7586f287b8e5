//! The newest joins that were rolled back before the joiner became a member. Its `on_joining` may have written rows, so
//! the members run `post_remove` for it, even if they never saw its row.

use microcluster_client::MemberLocal;
use rusqlite::{Connection, Row};

use super::columns::parsed;
use super::schema;
use crate::db::{self, NodeId, Transaction};

/// How many abandoned joins are kept.
const KEPT_MAX: i64 = 256;

/// One row of the table.
#[derive(Clone, Debug)]
pub(crate) struct AbandonedJoin {
    /// Increases with each row. It follows the cluster time, so that a quorum recovery that loses rows reuses no
    /// number.
    pub number: i64,
    pub join: u64,
    pub identity: MemberLocal,
}

/// All rows, oldest first.
pub(crate) fn all(db: &Connection) -> rusqlite::Result<Vec<AbandonedJoin>> {
    if !schema::has_table(db, "core_cluster_abandoned_joins")? {
        return Ok(Vec::new());
    }
    let sql = "SELECT number, join_id, name, address, certificate FROM core_cluster_abandoned_joins ORDER BY number";
    db.prepare_cached(sql)?.query_map((), from_row)?.collect()
}

/// Records the member `id` if it is pending.
pub(super) fn record(tx: &Transaction<'_>, id: NodeId) -> Result<(), db::Error> {
    let sql = "INSERT INTO core_cluster_abandoned_joins (number, join_id, name, address, certificate) \
               SELECT (SELECT max(coalesce(max(number), 0) + 1, unixepoch() << 10) FROM core_cluster_abandoned_joins), \
               coalesce(join_id, id), name, address, certificate FROM core_cluster_members \
               WHERE id = ?1 AND role = 'PENDING'";
    if tx.execute(sql, [id.cast_signed()])? == 1 {
        let sql = "DELETE FROM core_cluster_abandoned_joins WHERE number IN \
                   (SELECT number FROM core_cluster_abandoned_joins ORDER BY number DESC LIMIT -1 OFFSET ?1)";
        tx.execute(sql, [KEPT_MAX])?;
    }
    Ok(())
}

fn from_row(row: &Row<'_>) -> rusqlite::Result<AbandonedJoin> {
    let identity = MemberLocal::new(parsed(row, 2)?, parsed(row, 3)?, row.get(4)?);
    Ok(AbandonedJoin { number: row.get(0)?, join: row.get::<_, i64>(1)?.cast_unsigned(), identity })
}
