//! `core_cluster_operations`: the records of tracked requests, and of writes with an idempotency key.
//!
//! A record is running until it has `ended_at`. It then has either a `status`, or the `cause` of its interruption. It
//! is *open* until it has `expires_at`: its handler may be alive, also after an admin has abandoned it, and so the
//! record must stay as that handler's fence.
//!
//! `run` identifies an execution, and `process` the start of the daemon that has it. Records with the same `lock_group`
//! share their lock. Triggers sum up each owner's records in `core_cluster_operation_usage`. Times are in seconds.

use microcluster_client::{OperationList, OperationRecord, OperationState, Timestamp};
use rusqlite::{Connection, OptionalExtension, Row};

use super::columns::time;
use crate::config::OperationLimits;
use crate::db::{self, Fence, NodeId, Statement, SystemTables, Transaction};

pub const TABLE: &str = "core_cluster_operations";
/// Counted for a record's numbers and index entries.
const FIXED_BYTES: usize = 160;
const RESERVED_BYTES: i64 = OperationLimits::RESPONSE_BYTES_MAX as i64;
const EXPIRED_PER_WRITE: i64 = 500;

macro_rules! select {
    ($further:literal, $filter:literal) => {
        concat!(
            "SELECT id, key, caller, request, member, lock, status, cause, started_at, coalesce(ended_at, 0)",
            $further,
            " FROM core_cluster_operations WHERE ",
            $filter
        )
    };
}

/// A request that is about to get a record.
#[derive(Clone, Debug)]
pub struct NewRecord {
    pub owner: String,
    pub key: Option<String>,
    /// Tells a repetition from another request with the same key.
    pub digest: Vec<u8>,
    pub caller: String,
    pub request: String,
    pub member: NodeId,
    /// The name and the group.
    pub lock: Option<(String, i64)>,
    pub process: i64,
    pub run: i64,
    pub now: Timestamp,
    pub limits: OperationLimits,
}

/// A response as it is stored.
#[derive(Clone, Debug)]
pub struct Reply {
    pub status: u16,
    /// The encoded headers, and the body. `None` if only the status is kept.
    pub content: Option<(String, Vec<u8>)>,
}

/// The record of a key.
#[derive(Debug)]
pub struct KeyRecord {
    pub record: OperationRecord,
    pub digest: Vec<u8>,
    pub reply: Option<Reply>,
}

/// Why a request gets no new record.
#[derive(Debug)]
pub enum Obstacle {
    Known(KeyRecord),
    Locked { holder: OperationRecord, owner: String },
    Full,
    Removed,
}

/// The ID and the member of a record that may be inserted.
pub struct Vacancy {
    pub id: u64,
    member: String,
    join: i64,
}

/// How an execution has ended.
#[derive(Clone, Debug)]
pub enum Ending {
    NeverStarted,
    Interrupted(&'static str),
    Responded(Reply),
}

impl NewRecord {
    pub fn admit(&self, tx: &Transaction<'_>) -> Result<Result<Vacancy, Box<Obstacle>>, db::Error> {
        let (tables, rejected) = (SystemTables(tx), |obstacle| Ok(Err(Box::new(obstacle))));
        if let Some(key) = &self.key
            && let Some(known) = tables.query_row(&Statement::new(OF_KEY).bind(&self.owner).bind(key), key_record)?
        {
            return rejected(Obstacle::Known(known));
        }
        if let Some((lock, group)) = &self.lock {
            let sql = select!(", owner", "expires_at IS NULL AND ended_at IS NULL AND lock = ?1 AND lock_group <> ?2");
            let locked = |row: &Row<'_>| Ok(Obstacle::Locked { holder: record(row)?, owner: row.get("owner")? });
            if let Some(locked) = tables.query_row(&Statement::new(sql).bind(lock).bind(*group), locked)? {
                return rejected(locked);
            }
        }
        let usage = Statement::new("SELECT records, bytes FROM core_cluster_operation_usage WHERE owner = ?1");
        let usage = tables.query_row(&usage.bind(&self.owner), |row| <(i64, i64)>::try_from(row))?;
        let (records, bytes) = usage.unwrap_or_default();
        let bytes = bytes + self.size() + RESERVED_BYTES;
        if records.cast_unsigned() >= self.limits.records || bytes.cast_unsigned() > self.limits.bytes {
            return rejected(Obstacle::Full);
        }
        // The time keeps an ID from being reused after all records have expired.
        let sql = "SELECT max((SELECT coalesce(max(id), 0) + 1 FROM core_cluster_operations), ?2), name, \
                   coalesce(join_id, id) FROM core_cluster_members WHERE id = ?1";
        let query = Statement::new(sql).bind(self.member.cast_signed()).bind(self.now.unix_seconds() * 1000);
        let vacancy = tables.query_row(&query, |row| {
            Ok(Vacancy { id: row.get::<_, i64>(0)?.cast_unsigned(), member: row.get(1)?, join: row.get(2)? })
        })?;
        vacancy.map_or_else(|| rejected(Obstacle::Removed), |vacancy| Ok(Ok(vacancy)))
    }

    /// Inserts the record as the transaction's last write: a finished one with `reply`, or else a running one.
    pub fn insert(&self, tx: &Transaction<'_>, vacancy: Vacancy, reply: Option<&Reply>) -> Result<(), db::Error> {
        // Without column names, because each log entry has this text.
        let sql = "INSERT INTO core_cluster_operations VALUES (?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,NULL,?,?,?)";
        let (now, retention) = (self.now.unix_seconds(), self.limits.retention.as_secs().cast_signed());
        let (lock, group) = self.lock.clone().unzip();
        let (head, body) = reply.and_then(|reply| reply.content.clone()).unzip();
        let insert = Statement::new(sql)
            .bind(vacancy.id.cast_signed())
            .bind(&self.owner)
            .bind(self.key.as_ref())
            .bind(&self.digest[..])
            .bind(&self.caller)
            .bind(&self.request)
            .bind(vacancy.member)
            .bind(vacancy.join)
            .bind(self.process)
            .bind(self.run)
            .bind(lock)
            .bind(group)
            .bind(retention)
            .bind(now)
            .bind(reply.map(|_| now))
            .bind(reply.map(|_| now + retention))
            .bind(self.size() + reply.map_or(RESERVED_BYTES, Reply::size))
            .bind(reply.map(|reply| i64::from(reply.status)))
            .bind(head)
            .bind(body);
        SystemTables(tx).finish_with(insert)
    }

    fn size(&self) -> i64 {
        let indexed = self.owner.len() + self.key.as_ref().map_or(0, String::len);
        (FIXED_BYTES + 2 * indexed + self.caller.len() + self.request.len()) as i64
    }
}

impl Reply {
    fn size(&self) -> i64 {
        self.content.as_ref().map_or(0, |(head, body)| head.len() + body.len()) as i64
    }
}

/// Closes the record of `run`, unless it is closed. The first statement changes a row if the record was still running.
pub fn close(run: i64, ending: &Ending) -> Vec<Statement> {
    const RUNNING: &str = "WHERE expires_at IS NULL AND run = ?1 AND ended_at IS NULL";
    let update = |columns| Statement::new(format!("UPDATE {TABLE} SET ended_at = unixepoch(), {columns} {RUNNING}"));
    let end = match ending {
        Ending::NeverStarted => Statement::new(format!("DELETE FROM {TABLE} {RUNNING}")).bind(run),
        Ending::Interrupted(cause) => update("cause = ?2").bind(run).bind(*cause),
        Ending::Responded(reply) => {
            let (head, body) = reply.content.clone().unzip();
            let update = update("status = ?2, size = size + ?3, head = ?4, body = ?5").bind(run);
            update.bind(i64::from(reply.status)).bind(reply.size()).bind(head).bind(body)
        }
    };
    vec![end, Statement::new(release("run")).bind(run)]
}

/// Closes the records of a member that has left the cluster.
pub fn close_all_of(tx: &Transaction<'_>, join: u64) -> Result<(), db::Error> {
    if db::level_in(tx)?.internal < db::Level::TRACKED_REQUESTS {
        return Ok(());
    }
    tx.execute(&interrupt("join_id"), (join.cast_signed(), "its member was removed"))?;
    tx.execute(&release("join_id"), [join.cast_signed()]).map(drop)
}

/// Interrupts a record if it is running, and returns it.
pub fn abandon(tx: &Transaction<'_>, id: i64) -> Result<Option<OperationRecord>, db::Error> {
    tx.execute(&interrupt("id"), (id, "an admin abandoned it"))?;
    tx.query_optional(select!("", "id = ?1"), [id], record)
}

/// Rejects writes once the record is interrupted. Tasks that outlive a finished handler may still write.
pub fn fence(id: u64) -> Fence {
    Fence::new(
        "NOT EXISTS (SELECT 1 FROM core_cluster_operations WHERE id = ?1 AND cause IS NOT NULL)",
        vec![id.cast_signed().into()],
        "the request was abandoned or interrupted, and may no longer write",
    )
}

const OF_KEY: &str = select!(", digest, head, body", "owner = ?1 AND key = ?2");

pub fn of_key(db: &Connection, owner: &str, key: &str) -> rusqlite::Result<Option<KeyRecord>> {
    db.prepare_cached(OF_KEY)?.query_row([owner, key], key_record).optional()
}

/// The run and the process of each open record of a member.
pub fn open_on(db: &Connection, member: NodeId) -> rusqlite::Result<Vec<(i64, i64)>> {
    let sql = "SELECT run, process FROM core_cluster_operations WHERE expires_at IS NULL \
               AND join_id = (SELECT coalesce(join_id, id) FROM core_cluster_members WHERE id = ?1)";
    db.prepare_cached(sql)?.query_map([member.cast_signed()], |row| row.try_into())?.collect()
}

pub fn list(db: &Connection, owner: Option<&str>, key: Option<&str>, limit: usize) -> rusqlite::Result<OperationList> {
    // Each of these filters can use an index, or stop at the limit.
    let filter = match (owner, key) {
        (Some(_), Some(_)) => "owner = ?1 AND key = ?2",
        (Some(_), None) => "id IN (SELECT id FROM core_cluster_operations WHERE owner = ?1)",
        (None, Some(_)) => "owner IN (SELECT owner FROM core_cluster_operation_usage) AND key = ?2",
        (None, None) => "TRUE",
    };
    let mut list = OperationList::default();
    for state in ["expires_at IS NULL AND ended_at IS NULL", "ended_at IS NOT NULL"] {
        let mut query =
            db.prepare_cached(&format!("{}{state} AND {filter} ORDER BY id DESC LIMIT ?3", select!("", "")))?;
        for row in query.query_map((owner, key, (limit + 1 - list.operations.len()) as i64), record)? {
            list.operations.push(row?);
        }
    }
    list.is_truncated = list.operations.len() > limit;
    list.operations.truncate(limit);
    Ok(list)
}

/// Deletes some expired records, and returns whether there may be more. It writes nothing if there are none.
pub fn delete_expired(tx: &Transaction<'_>) -> Result<bool, db::Error> {
    let expired = "SELECT id FROM core_cluster_operations WHERE expires_at < unixepoch() LIMIT ?1";
    if tx.query_optional(expired, [1], |_| Ok(()))?.is_none() {
        return Ok(false);
    }
    let deleted = tx.execute(&format!("DELETE FROM {TABLE} WHERE id IN ({expired})"), [EXPIRED_PER_WRITE])?;
    Ok(deleted.cast_signed() == EXPIRED_PER_WRITE)
}

fn interrupt(column: &str) -> String {
    format!(
        "UPDATE {TABLE} SET ended_at = unixepoch(), cause = ?2 \
         WHERE expires_at IS NULL AND ended_at IS NULL AND {column} = ?1"
    )
}

fn release(column: &str) -> String {
    format!(
        "UPDATE {TABLE} SET expires_at = unixepoch() + retention, size = size - {RESERVED_BYTES} \
         WHERE expires_at IS NULL AND {column} = ?1"
    )
}

fn record(row: &Row<'_>) -> rusqlite::Result<OperationRecord> {
    let mut record = OperationRecord::default();
    (record.id, record.key, record.caller) = (row.get::<_, i64>(0)?.cast_unsigned(), row.get(1)?, row.get(2)?);
    (record.request, record.member, record.lock) = (row.get(3)?, row.get(4)?, row.get(5)?);
    (record.status, record.cause) = (row.get(6)?, row.get(7)?);
    (record.started_at, record.ended_at) = (time(row, 8)?, Some(time(row, 9)?).filter(|at| !at.is_zero()));
    record.state = match (record.status, &record.cause) {
        (Some(_), _) => OperationState::Finished,
        (None, Some(_)) => OperationState::Interrupted,
        (None, None) => OperationState::Running,
    };
    Ok(record)
}

fn key_record(row: &Row<'_>) -> rusqlite::Result<KeyRecord> {
    let (record, content) = (record(row)?, Option::zip(row.get("head")?, row.get("body")?));
    Ok(KeyRecord { reply: record.status.map(|status| Reply { status, content }), digest: row.get("digest")?, record })
}
