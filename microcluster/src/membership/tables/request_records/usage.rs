//! `core_cluster_operation_usage`: the number and the size of each owner's records, which triggers sum up.

use rusqlite::Connection;

use super::RESERVED_BYTES;
use crate::config::OperationLimits;
use crate::db::{self, Statement, SystemTables};

/// By how much a new record would exceed its owner's limits. At least one of the numbers is positive.
#[derive(Clone, Copy, Debug)]
pub struct Excess {
    pub(super) records: i64,
    pub(super) bytes: i64,
}

/// The records of one owner.
#[derive(Debug)]
pub struct Usage {
    pub owner: String,
    pub records: u64,
    /// Includes what the next request reserves, because that counts against the limit too.
    pub bytes: u64,
}

/// When an owner has room for a new record again.
#[derive(Debug, PartialEq, Eq)]
pub enum Relief {
    /// As soon as running requests release what they have reserved.
    AfterRunningRequests,
    /// With the records that expire at this time.
    At(i64),
    /// Only after the retention of records whose requests are still running.
    AfterRetention,
}

/// `None` if the owner has room for another record of `size` bytes.
pub(super) fn excess(
    tables: &SystemTables<'_>,
    owner: &str,
    size: i64,
    limits: OperationLimits,
) -> Result<Option<Excess>, db::Error> {
    let usage = Statement::new("SELECT records, bytes FROM core_cluster_operation_usage WHERE owner = ?1").bind(owner);
    let (records, bytes) = tables.query_row(&usage, |row| <(i64, i64)>::try_from(row))?.unwrap_or_default();
    let signed = |limit| i64::try_from(limit).unwrap_or(i64::MAX);
    let excess = Excess {
        records: records + 1 - signed(limits.records),
        bytes: bytes + size + RESERVED_BYTES - signed(limits.bytes),
    };
    Ok((!excess.is_cleared()).then_some(excess))
}

impl Excess {
    fn is_cleared(self) -> bool {
        self.records <= 0 && self.bytes <= 0
    }

    /// Follows the owner's records in the order of their expiry, which is not that of their IDs once the retention has
    /// changed.
    pub fn relief(mut self, db: &Connection, owner: &str) -> rusqlite::Result<Relief> {
        // From level 24 on, an index has this order, so the scan stops early.
        let sql = "SELECT expires_at, size FROM core_cluster_operations WHERE owner = ?1 ORDER BY expires_at";
        let mut query = db.prepare_cached(sql)?;
        for row in query.query_map([owner], |row| <(Option<i64>, i64)>::try_from(row))? {
            let (expires_at, size) = row?;
            self.records -= i64::from(expires_at.is_some());
            self.bytes -= if expires_at.is_some() { size } else { RESERVED_BYTES };
            if self.is_cleared() {
                return Ok(expires_at.map_or(Relief::AfterRunningRequests, Relief::At));
            }
        }
        Ok(Relief::AfterRetention)
    }
}

/// Up to `count` owners, with those first that are closest to one of the limits.
pub fn highest(db: &Connection, limits: OperationLimits, count: u32) -> rusqlite::Result<Vec<Usage>> {
    let sql = "SELECT owner, records, bytes + ?1 FROM core_cluster_operation_usage \
               ORDER BY max(records / ?2, (bytes + ?1) / ?3) DESC LIMIT ?4";
    #[allow(clippy::cast_precision_loss)]
    let parameters = (RESERVED_BYTES, limits.records as f64, limits.bytes as f64, count);
    let mut query = db.prepare_cached(sql)?;
    let rows = query.query_map(parameters, |row| {
        let (owner, records, bytes): (String, i64, i64) = row.try_into()?;
        Ok(Usage { owner, records: records.cast_unsigned(), bytes: bytes.cast_unsigned() })
    })?;
    rows.collect()
}

impl Usage {
    /// The used share of the limit that is closer. New requests are rejected from about 1 on.
    #[allow(clippy::cast_precision_loss)]
    pub fn ratio(&self, limits: OperationLimits) -> f64 {
        f64::max(self.records as f64 / limits.records as f64, self.bytes as f64 / limits.bytes as f64)
    }

    /// The owner as an admin names it: a user without its ID.
    pub fn name(&self) -> &str {
        self.owner.trim_end_matches(|it: char| it.is_ascii_digit()).strip_suffix('#').unwrap_or(&self.owner)
    }
}

/// The IDs of the records that finished until `ended_until`, and whose owner has this [name](Usage::name). `None` if
/// there is no such owner.
pub fn finished(db: &Connection, name: &str, ended_until: i64) -> rusqlite::Result<Option<Vec<i64>>> {
    const OWNERS: &str =
        "SELECT owner FROM core_cluster_operation_usage WHERE owner = ?1 OR rtrim(owner, '0123456789') = ?1 || '#'";
    if !db.prepare(OWNERS)?.exists([name])? {
        return Ok(None);
    }
    let sql = format!(
        "SELECT id FROM core_cluster_operations WHERE owner IN ({OWNERS}) AND status IS NOT NULL AND ended_at <= ?2"
    );
    db.prepare(&sql)?.query_map((name, ended_until), |row| row.get(0))?.collect::<Result<_, _>>().map(Some)
}

/// Deletes records that [`finished`] has returned.
pub fn delete(ids: &[i64]) -> String {
    let ids: Vec<_> = ids.iter().map(i64::to_string).collect();
    format!("DELETE FROM core_cluster_operations WHERE id IN ({}) AND status IS NOT NULL", ids.join(","))
}
