//! Cluster events: a history of changes to members, leadership, certificates and the schema.
//!
//! Triggers on the system tables (`tables/schema.rs`) write most events, in the transaction that makes the change.
//! `cluster/procedures/events.rs` writes those that do not correspond to a row change.

use std::sync::OnceLock;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use microcluster_client::{ClusterEvent, EventKind};
use rusqlite::Row;

use crate::membership::tables::events::TABLE;
use crate::modules::feeds::{Columns, History, Kept};

/// How much the cluster keeps. By their number alone, because a wrong clock must not delete events.
const KEPT: Kept = Kept { age: Duration::MAX, changes: 10_000, bytes: 4 << 20 };

/// An event, with its form for followers.
#[derive(Debug)]
pub(crate) struct StoredEvent {
    pub event: ClusterEvent,
    sent: OnceLock<Bytes>,
}

/// The history of this member.
pub(crate) fn history() -> History<StoredEvent> {
    let columns = Columns { table: TABLE, number: "number", time: "at", carried: &["kind", "member", "detail"] };
    History::new(columns, KEPT, |row| Ok(StoredEvent { event: read(row)?, sent: OnceLock::new() }))
}

/// Reads an event from a row with all columns.
pub(crate) fn read(row: &Row<'_>) -> rusqlite::Result<ClusterEvent> {
    let at = SystemTime::UNIX_EPOCH + Duration::from_millis(row.get::<_, i64>("at")?.unsigned_abs());
    let kind = EventKind::parse(&row.get::<_, String>("kind")?);
    let mut event = ClusterEvent::new(row.get("number")?, at.into(), kind);
    (event.member, event.detail) = (row.get("member")?, row.get("detail")?);
    Ok(event)
}

impl StoredEvent {
    /// The event as a server-sent event, written once for all followers.
    pub fn sent(&self) -> Bytes {
        let write = || {
            // Numbers and texts always have a JSON form.
            let json = serde_json::to_string(&self.event).unwrap_or_default();
            format!("id: {}\ndata: {json}\n\n", self.event.number).into()
        };
        self.sent.get_or_init(write).clone()
    }
}
