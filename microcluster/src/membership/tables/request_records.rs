//! `core_cluster_operations`: the records of tracked requests, and of writes with an idempotency key.
//!
//! [`RecordState`] says how the columns encode a record's state. In any state, a record is *open* until it has
//! `expires_at`, which means that its handler may still be running. An abandoned record therefore stays, because it is
//! what rejects the handler's later writes.
//!
//! `run` identifies an execution, and `process` the start of the daemon that has it. Both are 0 in the record of a
//! `Once` write. Records with the same `lock_group` share their lock. Times are in seconds.
//!
//! `progress` is JSON of a bounded length, which `size` does not count. It and `cancel_requested_at` exist from
//! [`Level::EXACT_GUARDS`](crate::db::Level::EXACT_GUARDS) on, and a restore does not copy them.

#[cfg(test)]
mod tests;
pub mod usage;

use microcluster_client::{OperationList, OperationProgress, OperationRecord, OperationState, Timestamp};
use rusqlite::{Connection, OptionalExtension, Row};

use super::columns::{new_column, new_parsed, time};
use crate::config::OperationLimits;
use crate::db::{self, Fence, NodeId, Statement, SystemTables, Transaction, Value};

pub const TABLE: &str = "core_cluster_operations";
/// Counted for a record's numbers and index entries.
const FIXED_BYTES: usize = 160;
const RESERVED_BYTES: i64 = OperationLimits::RESPONSE_BYTES_MAX as i64;
const EXPIRED_PER_WRITE: i64 = 500;

/// Selects all columns, because a backup of 0.1.16 lacks some.
macro_rules! select {
    ($filter:literal) => {
        concat!("SELECT * FROM core_cluster_operations WHERE ", $filter)
    };
}

/// A request that is about to get a record.
#[derive(Clone, Debug)]
pub struct NewRecord {
    pub owner: String,
    pub key: Option<String>,
    pub digests: Digests,
    pub caller: String,
    pub request: String,
    pub member: NodeId,
    pub lock: Option<LockClaim>,
    pub process: i64,
    pub run: i64,
    pub now: Timestamp,
    pub limits: OperationLimits,
}

/// Tells a repetition from another request with the same key.
#[derive(Clone, Debug)]
pub struct Digests {
    pub of_bytes: Vec<u8>,
    /// `None` unless the body is JSON, and the cluster has the column.
    pub canonical: Option<Vec<u8>>,
}

/// The lock that a request needs.
#[derive(Clone, Debug)]
pub struct LockClaim {
    pub name: String,
    pub group: i64,
    /// The request's caller holds the lock, so the other holders in the group are no obstacle.
    pub is_shared: bool,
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
    pub digests: Digests,
    pub state: RecordState,
}

/// What is known about a recorded request.
#[derive(Debug)]
pub enum RecordState {
    /// It has neither `status` nor `cause`.
    Running,
    /// It has a `status`.
    Finished(Reply),
    /// It has this `cause`.
    Interrupted(String),
    /// A finished `Once` write with `undone`.
    Undone(Certainty),
}

/// Whether the restored tables lack a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Certainty {
    Certain,
    Possible,
}

/// Why a request gets no new record.
#[derive(Debug)]
pub enum Obstacle {
    Known(KeyRecord),
    Locked { holder: OperationRecord, owner: String },
    Full(usage::Excess),
    Removed,
}

/// The ID and the member of a record that may be inserted.
pub struct Vacancy {
    pub id: u64,
    pub member: String,
    join: i64,
}

/// An open record, as its member compares it with its handlers.
pub struct OpenRecord {
    pub run: i64,
    pub process: i64,
    /// It was cancelled or abandoned.
    pub should_stop: bool,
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
        if let Some(LockClaim { name, group, is_shared }) = &self.lock {
            let sql = select!("expires_at IS NULL AND ended_at IS NULL AND lock = ?1 AND lock_group IS NOT ?2");
            let holders = Statement::new(sql).bind(name).bind(is_shared.then_some(*group));
            let locked = |row: &Row<'_>| Ok(Obstacle::Locked { holder: record(row)?, owner: row.get("owner")? });
            if let Some(locked) = tables.query_row(&holders, locked)? {
                return rejected(locked);
            }
        }
        if let Some(excess) = usage::excess(&tables, &self.owner, self.size(), self.limits)? {
            return rejected(Obstacle::Full(excess));
        }
        // The time keeps an ID from being reused after the newest record is deleted.
        let sql = "SELECT max((SELECT coalesce(max(id), 0) + 1 FROM core_cluster_operations), ?2), name, \
                   coalesce(join_id, id) FROM core_cluster_members WHERE id = ?1";
        let since_epoch = Timestamp::from_unix_seconds(0).and_then(|epoch| self.now.since(epoch)).unwrap_or_default();
        let now_ms = i64::try_from(since_epoch.as_millis()).unwrap_or_default();
        let query = Statement::new(sql).bind(self.member.cast_signed()).bind(now_ms);
        let vacancy = tables.query_row(&query, |row| {
            Ok(Vacancy { id: row.get::<_, i64>(0)?.cast_unsigned(), member: row.get(1)?, join: row.get(2)? })
        })?;
        vacancy.map_or_else(|| rejected(Obstacle::Removed), |vacancy| Ok(Ok(vacancy)))
    }

    /// Inserts the record as the transaction's last write: a finished one with `reply`, or else a running one.
    pub fn insert(&self, tx: &Transaction<'_>, vacancy: Vacancy, reply: Option<&Reply>) -> Result<(), db::Error> {
        let (now, retention) = (self.now.unix_seconds(), self.limits.retention.as_secs().cast_signed());
        let (head, body) = reply.and_then(|reply| reply.content.clone()).unzip();
        let columns: [(&str, Value); 21] = [
            ("id", vacancy.id.cast_signed().into()),
            ("owner", (&self.owner).into()),
            ("key", self.key.as_ref().into()),
            ("digest", self.digests.of_bytes.clone().into()),
            ("canonical_digest", self.digests.canonical.clone().into()),
            ("caller", (&self.caller).into()),
            ("request", (&self.request).into()),
            ("member", vacancy.member.into()),
            ("join_id", vacancy.join.into()),
            ("process", self.process.into()),
            ("run", self.run.into()),
            ("lock", self.lock.as_ref().map(|lock| &lock.name).into()),
            ("lock_group", self.lock.as_ref().map(|lock| lock.group).into()),
            ("retention", retention.into()),
            ("started_at", now.into()),
            ("ended_at", reply.map(|_| now).into()),
            ("expires_at", reply.map(|_| now + retention).into()),
            ("size", (self.size() + reply.map_or(RESERVED_BYTES, Reply::size)).into()),
            ("status", reply.map(|reply| i64::from(reply.status)).into()),
            ("head", head.into()),
            ("body", body.into()),
        ];
        // Name only the columns that have a value. That keeps the log entry short, and an older cluster lacks a column.
        let (names, parameters): (Vec<_>, Vec<_>) =
            columns.into_iter().filter(|(_, value)| !matches!(value, Value::Null)).unzip();
        let sql = format!("INSERT INTO {TABLE} ({}) VALUES ({})", names.join(","), vec!["?"; names.len()].join(","));
        SystemTables(tx).finish_with(Statement { sql, parameters })
    }

    fn size(&self) -> i64 {
        let indexed = self.owner.len() + self.key.as_ref().map_or(0, String::len);
        (FIXED_BYTES + 2 * indexed + self.caller.len() + self.request.len()) as i64
    }
}

impl Digests {
    pub fn is_same_request(&self, other: &Digests) -> bool {
        self.of_bytes == other.of_bytes || self.canonical.is_some() && self.canonical == other.canonical
    }
}

impl RecordState {
    /// Reads the state without the response's content.
    fn of(row: &Row<'_>) -> rusqlite::Result<RecordState> {
        Ok(match (new_column::<String>(row, "undone")?, row.get("status")?, row.get("cause")?) {
            (Some(mark), ..) if mark == Certainty::Certain.mark() => RecordState::Undone(Certainty::Certain),
            (Some(_), ..) => RecordState::Undone(Certainty::Possible),
            (None, Some(status), _) => RecordState::Finished(Reply { status, content: None }),
            (None, None, Some(cause)) => RecordState::Interrupted(cause),
            (None, None, None) => RecordState::Running,
        })
    }
}

impl Certainty {
    /// The value of the column `undone`.
    pub fn mark(self) -> &'static str {
        match self {
            Certainty::Certain => "undone",
            Certainty::Possible => "possibly",
        }
    }
}

impl Reply {
    fn size(&self) -> i64 {
        self.content.as_ref().map_or(0, |(head, body)| head.len() + body.len()) as i64
    }
}

/// Closes the record of `run`, unless it is closed. The first statement changes a row if the record was still running.
pub fn close(run: i64, ending: &Ending, progress: Option<&OperationProgress>) -> Vec<Statement> {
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
    let progress = progress.map(|progress| set_progress(run, progress));
    [end].into_iter().chain(progress).chain([Statement::new(release("run")).bind(run)]).collect()
}

/// Leaves a closed record alone, so that a delayed write cannot replace its last progress.
pub fn set_progress(run: i64, progress: &OperationProgress) -> Statement {
    let sql = format!("UPDATE {TABLE} SET progress = ?2 WHERE expires_at IS NULL AND run = ?1");
    Statement::new(sql).bind(run).bind(serde_json::json!(progress).to_string())
}

/// Closes the records of a member that has left the cluster.
pub fn close_all_of(tx: &Transaction<'_>, join: u64) -> Result<(), db::Error> {
    tx.execute(&interrupt("join_id"), (join.cast_signed(), "its member was removed"))?;
    tx.execute(&release("join_id"), [join.cast_signed()]).map(drop)
}

/// Interrupts a record if it is running, and returns it.
pub fn abandon(tx: &Transaction<'_>, id: i64) -> Result<Option<OperationRecord>, db::Error> {
    tx.execute(&interrupt("id"), (id, "an admin abandoned it"))?;
    tx.query_optional(select!("id = ?1"), [id], record)
}

/// Marks a record as cancelled if it is running, and returns it. With an `owner`, it ignores the records of others.
pub fn cancel(tx: &Transaction<'_>, id: i64, owner: Option<&str>) -> Result<Option<OperationRecord>, db::Error> {
    let sql = "UPDATE core_cluster_operations SET cancel_requested_at = unixepoch() \
               WHERE id = ?1 AND owner = coalesce(?2, owner) AND ended_at IS NULL AND cancel_requested_at IS NULL";
    tx.execute(sql, (id, owner))?;
    tx.query_optional(select!("id = ?1 AND owner = coalesce(?2, owner)"), (id, owner), record)
}

/// Rejects writes once the record is interrupted. Tasks that outlive a finished handler may still write.
pub fn fence(id: u64) -> Fence {
    Fence::new(
        "NOT EXISTS (SELECT 1 FROM core_cluster_operations WHERE id = ?1 AND cause IS NOT NULL)",
        vec![id.cast_signed().into()],
        "the request was abandoned or interrupted, and may no longer write",
    )
}

const OF_KEY: &str = select!("owner = ?1 AND key = ?2");

pub fn of_key(db: &Connection, owner: &str, key: &str) -> rusqlite::Result<Option<KeyRecord>> {
    db.prepare_cached(OF_KEY)?.query_row([owner, key], key_record).optional()
}

/// The open records of a member.
pub fn open_on(db: &Connection, member: NodeId) -> rusqlite::Result<Vec<OpenRecord>> {
    let sql = select!(
        "expires_at IS NULL AND join_id = (SELECT coalesce(join_id, id) FROM core_cluster_members WHERE id = ?1)"
    );
    let open_record = |row: &Row<'_>| {
        let is_abandoned = row.get::<_, Option<i64>>("ended_at")?.is_some();
        let should_stop = is_abandoned || new_column::<i64>(row, "cancel_requested_at")?.is_some();
        Ok(OpenRecord { run: row.get("run")?, process: row.get("process")?, should_stop })
    };
    db.prepare_cached(sql)?.query_map([member.cast_signed()], open_record)?.collect()
}

pub fn list(db: &Connection, owner: Option<&str>, key: Option<&str>, limit: usize) -> rusqlite::Result<OperationList> {
    // Each of these filters can use an index, or stop at the limit.
    let filter = match (owner, key) {
        (Some(_), Some(_)) => "owner = ?1 AND key = ?2",
        (Some(_), None) => "owner = ?1",
        (None, Some(_)) => "owner IN (SELECT owner FROM core_cluster_operation_usage) AND key = ?2",
        (None, None) => "TRUE",
    };
    let mut list = OperationList::default();
    for state in ["expires_at IS NULL AND ended_at IS NULL", "ended_at IS NOT NULL"] {
        let mut query = db.prepare_cached(&format!("{}{state} AND {filter} ORDER BY id DESC LIMIT ?3", select!("")))?;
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
    let time_in = |column| time(row, row.as_ref().column_index(column)?);
    let mut record = OperationRecord::default();
    record.id = row.get::<_, i64>("id")?.cast_unsigned();
    (record.key, record.caller, record.request) = (row.get("key")?, row.get("caller")?, row.get("request")?);
    (record.member, record.lock) = (row.get("member")?, row.get("lock")?);
    (record.status, record.cause) = (row.get("status")?, row.get("cause")?);
    record.started_at = time_in("started_at")?;
    record.state = match RecordState::of(row)? {
        RecordState::Running => OperationState::Running,
        RecordState::Finished(_) => OperationState::Finished,
        RecordState::Interrupted(_) => OperationState::Interrupted,
        RecordState::Undone(Certainty::Certain) => OperationState::Undone,
        RecordState::Undone(Certainty::Possible) => OperationState::PossiblyUndone,
    };
    record.ended_at = (record.state != OperationState::Running).then(|| time_in("ended_at")).transpose()?;
    record.progress = new_parsed(row, "progress", |json| serde_json::from_str(json))?;
    record.cancel_requested_at = new_column(row, "cancel_requested_at")?.and_then(Timestamp::from_unix_seconds);
    Ok(record)
}

fn key_record(row: &Row<'_>) -> rusqlite::Result<KeyRecord> {
    let mut state = RecordState::of(row)?;
    if let RecordState::Finished(reply) = &mut state {
        reply.content = Option::zip(row.get("head")?, row.get("body")?);
    }
    let digests = Digests { of_bytes: row.get("digest")?, canonical: new_column(row, "canonical_digest")? };
    Ok(KeyRecord { record: record(row)?, digests, state })
}
